//! Cleans up after an operator has revoked a host, or run `etcdctl host forget`. Releases the
//! host's rollout turns and reboot lock, and deletes its hook registrations and drains.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tracing::{info, warn};

use oxetcd_base::util::tick::wait_for_tick;
use oxetcd_fleet::report::view::{FleetView, RebootHolder};
use oxetcd_fleet::rollout::{Cause, Change, DrainCommand, Request, RolloutStep};
use oxetcd_replication::consensus::Role;
use oxetcd_store::Store;
use oxetcd_system::host::log_limit::RepeatFilter;

use super::bystanders::is_bystander;
use super::drains::DrainMode;
use super::records::RecordError;
use crate::service::Service;

/// The interval at which the leader removes stale rollout and drain records, such as those of
/// revoked hosts. See `keep_evicting`.
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);

impl Service {
    /// Removes the rollout records, drains and reboot lock of the host with this name or machine id. Returns whether
    /// anything was removed.
    pub(crate) async fn evict(&self, name: &str, view: &FleetView) -> Result<bool, RecordError> {
        if self.is_member_name(name) && self.hosts().get(name).is_some() {
            return self.evict_namesake(name, view).await.map(|()| true);
        }

        let had_records = self.forget_records(name).await?;
        let is_own = |holder: &RebootHolder| {
            holder.machine_id == name || view.name_holder(holder) == Some(name)
        };
        Ok(self.free_reboot_lock(is_own).await? || had_records)
    }

    /// Evicts a worker that has the same name as a member. Only releases the worker's reboot lock,
    /// and ends the drain that its reboot began. The other records under that name belong to the
    /// member, so they stay.
    async fn evict_namesake(&self, name: &str, view: &FleetView) -> Result<(), RecordError> {
        let has_name = |holder: &RebootHolder| holder.host.as_deref() == Some(name);
        self.free_reboot_lock(|holder| holder.is_worker && has_name(holder))
            .await?;

        if !self.list_reboot_holders(view).iter().any(has_name) {
            let end = DrainCommand {
                cause: Cause::Reboot,
                reason: None,
                seen: None,
                queue: None,
            };
            self.drain(name.to_owned(), end, DrainMode::Wait, false)
                .await?;
        }
        Ok(())
    }

    /// Periodically removes the rollout and drain records of revoked hosts, and removes clients
    /// from rollouts. Acts only while this member is the leader. Returns immediately if managed TLS
    /// is off.
    pub(crate) async fn keep_evicting(self: Arc<Self>) {
        let mut failures = RepeatFilter::default();
        while self.registrar.is_some() {
            wait_for_tick(SWEEP_INTERVAL).await;
            if self.applied().raft_status.role != Role::Leader {
                continue;
            }

            match self.sweep().await {
                Err(RecordError::Unavailable(_)) => {}
                Err(error) if failures.is_new(&error.to_string()) => {
                    warn!(%error, "revoked host not evicted");
                }
                Ok(()) | Err(_) => {}
            }
        }
    }

    async fn sweep(&self) -> Result<(), RecordError> {
        let store = self.applied().store.clone();
        let records = store.records();
        let seen = records.revision();
        let mut changes = Vec::new();
        let mut revoked = BTreeSet::new();

        for group in records.list_rollouts() {
            let hooks = records.list_hooks(group);
            let is_halted_only_by_clients = records
                .find_halting_host(group)
                .is_some_and(|host| is_bystander(&store, host))
                && hooks
                    .iter()
                    .all(|(host, hook)| !hook.has_failed || is_bystander(&store, host));
            if is_halted_only_by_clients {
                let group = group.clone();
                changes.push(Change::Resume { group, seen });
            }

            for (host, _) in hooks {
                if is_revoked(&store, host) {
                    // Remove this host's leftover rollout records. A revocation leaves records
                    // behind if it was interrupted, or raced with the host's last request.
                    revoked.insert(host.clone());
                } else if is_bystander(&store, host) {
                    // Remove this client from the rollout. Clients take no turns, but stored records
                    // may predate the enrolment, or that rule.
                    changes.push(Change::Step {
                        group: group.clone(),
                        host: host.clone(),
                        instance: None,
                        origin: None,
                        request: Request {
                            seen,
                            at_once: 1,
                            recursive: false,
                            step: RolloutStep::Leave,
                            hook: None,
                        },
                    });
                }
            }
        }

        let awaited = records.list_awaited_hosts().into_iter();
        revoked.extend(awaited.filter(|host| is_revoked(&store, host)).cloned());
        changes.extend(revoked.into_iter().map(Change::Forget));
        for change in &changes {
            self.change_records(change).await?;
        }

        // Free the reboot lock if a revoked worker holds it. Only workers take the lock under the
        // name with which they enrolled. Any other holder could match a revoked name by
        // coincidence.
        let is_revoked_worker = |holder: &RebootHolder| {
            holder.is_worker
                && holder
                    .host
                    .as_ref()
                    .is_some_and(|name| is_revoked(&store, name))
        };
        let has_freed_lock = self.free_reboot_lock(is_revoked_worker).await?;

        if has_freed_lock || !changes.is_empty() {
            info!(
                records = changes.len(),
                has_freed_lock, "revoked hosts and clients evicted"
            );
        }
        Ok(())
    }
}

fn is_revoked(store: &Store, name: &str) -> bool {
    store.hosts().get(name).is_some_and(|host| host.is_revoked) && !store.has_member_named(name)
}
