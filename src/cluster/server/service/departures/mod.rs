//! Forgets the hosts that have left for good: removed members, and ephemeral workers that are gone.
//!
//! - `roll_call`: the decision which hosts are gone, which is pure.
//! - `notes`: the keys that remember dropped members, and the drains of forgotten workers.

mod notes;
mod roll_call;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use tracing::{info, warn};

use oxetcd_base::access::hosts::{HostChange, KeyId};
use oxetcd_base::util::tick::wait_for_tick;
use oxetcd_fleet::rollout::{Cause, DrainCommand};
use oxetcd_lifecycle::membership::reports::Reports;
use oxetcd_replication::consensus::Role;
use oxetcd_store::{Command, Store};
use oxetcd_system::host::log_limit::RepeatFilter;

use self::roll_call::RollCall;
use super::Service;
use super::enrolment::hosts::HostError;
use super::rollouts::drains::DrainMode;

/// The interval at which a member looks for hosts that are gone.
const INTERVAL: Duration = Duration::from_secs(2);

impl Service {
    /// Forgets the hosts that are gone whenever this member leads. Never returns.
    pub(crate) async fn keep_forgetting(self: Arc<Self>, reports: Arc<Reports>) {
        let mut roll_call = RollCall::default();
        let mut failures = RepeatFilter::default();

        loop {
            match self.forget_departed(&mut roll_call, &reports).await {
                Err(HostError::Unavailable(_)) => {}
                Err(error) if failures.is_new(&error.to_string()) => {
                    warn!(%error, "host that is gone not forgotten");
                }
                Ok(()) | Err(_) => {}
            }
            wait_for_tick(INTERVAL).await;
        }
    }

    /// Drains a returning worker again, if it was drained when it was forgotten.
    pub(super) async fn restore_drain(&self, name: &str, key: KeyId) -> Result<(), HostError> {
        let store = self.applied().store.clone();
        let Some((reason, removal)) = notes::find_parked_drain(&store, key) else {
            return Ok(());
        };

        // Keep the note while the drain is still on record, because the leader is about to forget that.
        if find_drain(&store, name).is_none() {
            self.force_drain(name, reason).await?;
            self.write_note(removal).await?;
        }
        Ok(())
    }

    async fn forget_departed(
        &self,
        roll_call: &mut RollCall,
        reports: &Reports,
    ) -> Result<(), HostError> {
        let (store, leads) = {
            let applied = self.applied();
            (
                applied.store.clone(),
                applied.raft_status.role == Role::Leader,
            )
        };
        let (heard, now) = (reports.list_heard(), Instant::now());

        // Followers keep track too, because a member is often removed just before a change of the leader.
        roll_call.observe(&store, &heard, now);
        if !leads || !reports.can_judge_silence() {
            roll_call.suspend();
            return Ok(());
        }

        let gone = roll_call.list_gone(&store, &heard, now);
        drop(store);
        for name in &gone {
            self.forget_gone_host(name, reports).await?;
            roll_call.strike_off(name);
        }

        let store = self.applied().store.clone();
        for (name, removal) in notes::list_dropped_members(&store) {
            if !roll_call.is_missing(&name) {
                self.write_note(removal).await?;
            }
        }
        Ok(())
    }

    /// Removes a host as `etcdctl host forget` does, except that an operator's drain holds if the host returns.
    ///
    /// The host also keeps the reboot lock, or a kernel that does not boot would reach one host after another.
    async fn forget_gone_host(&self, name: &str, reports: &Reports) -> Result<(), HostError> {
        let store = self.applied().store.clone();
        let key = (store.hosts().get(name)).map(|host| host.enrolment.identity.key);
        let drain = find_drain(&store, name);

        // A worker's drain follows its key, because a cloud may give the name to a new host.
        if let (Some(key), Some(reason)) = (key, &drain) {
            for command in notes::park_drain(&store, key, reason) {
                self.write_note(command).await?;
            }
        }
        drop(store);

        if !self.is_member_name(name) {
            self.forget_records(name).await?;
        }
        if key.is_some() {
            let change = HostChange::Forget(name.to_owned());
            self.change_hosts(&change).await?;
        } else if let Some(reason) = drain {
            self.force_drain(name, reason).await?;
        }

        reports.forget(name);
        info!(name, "host gone, and forgotten");
        Ok(())
    }

    async fn force_drain(&self, name: &str, reason: String) -> Result<(), HostError> {
        let command = DrainCommand {
            cause: Cause::Operator,
            reason: Some(reason),
            queue: None,
            seen: None,
        };
        self.drain(name.to_owned(), command, DrainMode::Force, true)
            .await?;
        Ok(())
    }

    async fn write_note(&self, command: Command) -> Result<(), HostError> {
        let written = self.handle.write_v2(command).await?;
        (written.result.map(drop)).map_err(|error| HostError::Overtaken(error.to_string()))
    }
}

fn find_drain(store: &Store, name: &str) -> Option<String> {
    store.records().find_drain(name, Cause::Operator).cloned()
}
