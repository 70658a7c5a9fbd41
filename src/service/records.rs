//! Rollouts and drains. The callers of [`Service::change_records`] for an operator need
//! [`Need::ChangeCluster`], which is checked when they are identified.

use std::time::Duration;

use super::bystanders::is_bystander;
use super::names::{OwnHost, fence_copies};
use super::rights::may_read;
use super::{Refused, Scope, Service};
use crate::access::ranges::{KeyRange, Permission};
use crate::access::{Need, Principal};
use crate::api::Api;
use crate::cluster::ClusterVersion;
use crate::fleet::rollout::{
    Cause, Change, DrainOrder, Gap, Group, HostDrains, HostStep, Overview, OwnRecords, REBOOT_LOCK,
    Refusal, Response, RolloutStep, Verdict,
};
use crate::membership::reports::Reports;
use crate::store::codec::encode_record_change;
use crate::store::{Path, Store};

/// The longest time between a change of the drains and the response to those who wait for one.
const DRAIN_DELAY: Duration = Duration::from_millis(100);

/// The failure of an operation on the records.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecordError {
    #[error("permission denied")]
    Denied,
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("cannot free the reboot lock: {0}; repeat the command")]
    RebootLock(String),
    #[error("cluster unavailable: {0:?}")]
    Unavailable(Refused),
}

impl From<Refused> for RecordError {
    fn from(refused: Refused) -> Self {
        Self::Unavailable(refused)
    }
}

impl Service {
    /// Returns the rollouts whose keys the caller may read, and for root the drains. Linearizable.
    pub(crate) async fn list_records(&self, caller: &Principal) -> Result<Overview, RecordError> {
        let store = self.read_latest().await?;
        let mut overview = store.records().overview();
        (overview.rollouts).retain(|rollout| may_follow(&store, caller, &rollout.group));
        if !may_read_drains(&store, caller) {
            overview.drains.clear();
        }
        Ok(overview)
    }

    /// Returns the records of a host. Linearizable.
    pub(crate) async fn read_own_records(&self, host: &str) -> Result<OwnRecords, RecordError> {
        Ok(self.read_latest().await?.records().own(host))
    }

    /// Returns the drains of a host, with the reasons only for root. Linearizable.
    pub(crate) async fn read_drains(
        &self,
        caller: &Principal,
        host: &str,
    ) -> Result<HostDrains, RecordError> {
        let store = self.read_latest().await?;
        let mut own = HostDrains::from(store.records().own(host));
        if !may_read_drains(&store, caller) {
            own.drains.iter_mut().for_each(|drain| drain.reason.clear());
        }
        Ok(own)
    }

    /// Prepares [`Service::wait_for_drains`]. It needs a quorum only if this member is behind the revision `after`.
    pub(crate) async fn catch_up_with(&self, after: u64) -> Result<(), RecordError> {
        if after > self.records_revision() {
            self.barrier().await?;
        }
        Ok(self.applied().store.check_records()?)
    }

    /// Returns the records of a host once any drain has changed after a revision, or this member has no leader and so would
    /// miss a change, or after `limit`.
    pub(crate) async fn wait_for_drains(
        &self,
        host: &str,
        after: u64,
        limit: Duration,
    ) -> OwnRecords {
        // A revision that is too high is from before a restore.
        let has_ended = || {
            let applied = self.applied();
            let records = applied.store.records();
            !(records.drained.max(1)..=records.revision).contains(&after)
                || applied.raft_status.leader.is_none()
        };
        if !has_ended() {
            let _ = tokio::time::timeout(limit, async {
                // Only the oldest waiter polls. A change that ends a later wait ends its wait too.
                let _poller = self.drain_poller.lock().await;
                while !has_ended() {
                    tokio::time::sleep(DRAIN_DELAY).await;
                }
            })
            .await;
        }
        let records = self.applied().store.records().clone();
        records.own(host)
    }

    /// Carries out a step of the caller's own host.
    pub(crate) async fn take_step(
        &self,
        caller: &Principal,
        reports: &Reports,
        mut host: OwnHost,
        HostStep { group, mut request }: HostStep,
    ) -> Result<Response, RecordError> {
        let store = self.read_latest().await?;
        if !may_follow(&store, caller, &group) {
            return Err(RecordError::Denied);
        }
        let is_failure = matches!(request.step, RolloutStep::Failed { .. });
        if let Some(view) = request.step.view_mut() {
            // A halt at an index in the future would cover all states until then.
            view.index = view.index.min(match group.api {
                Api::V2 => store.index(),
                Api::V3 => store.keyspace().revision().unsigned_abs(),
            });
            if let Some(gap) = view.gap.take().filter(|_| !is_failure) {
                check_gap(&store, &group, gap)?;
            }
        }
        if is_bystander(&store, &host.name) {
            return Ok(self
                .bystanders
                .take_step(&store, (group, host.name), request)?);
        }
        host.instance
            .take_if(|_| store.version() < ClusterVersion::V5);
        if let Some(verdict) = fence_copies(&store, reports, &host, (&group, &request)).await? {
            let revision = store.records().revision;
            return Ok(Response { revision, verdict });
        }
        let change = Change::Step {
            group,
            host: host.name,
            instance: host.instance.map(|own| own.id),
            request,
        };
        self.change_records(&change).await
    }

    /// Begins or ends a drain of the caller's own host. Only that of a reboot needs less than root.
    pub(crate) async fn drain_own_host(
        &self,
        caller: &Principal,
        reports: &Reports,
        host: String,
        order: DrainOrder,
    ) -> Result<Response, RecordError> {
        let store = self.read_latest().await?;
        let may = |need, key| store.access().allows(caller, need, key);
        let may_reboot = matches!(caller, Principal::Host(_)) || may(Need::Write, REBOOT_LOCK);
        let is_allowed = order.cause == Cause::Reboot && may_reboot || may(Need::ChangeCluster, "");
        if !is_allowed || !store.hosts().admits(caller) {
            return Err(RecordError::Denied);
        }
        // Copies that share a machine id would all take the reboot lock for their own.
        let is_reboot = order.cause == Cause::Reboot && order.reason.is_some();
        if is_reboot && !store.has_member_named(&host) && reports.is_contested(&host) {
            return Err(Refusal::Copied(host).into());
        }
        self.drain(host, order).await
    }

    /// Begins or ends a drain.
    pub(crate) async fn drain(
        &self,
        host: String,
        order: DrainOrder,
    ) -> Result<Response, RecordError> {
        let change = Change::Drain {
            host,
            cause: order.cause,
            reason: order.reason,
            seen: order.seen.unwrap_or_else(|| self.records_revision()),
        };
        self.change_records(&change).await
    }

    /// Removes the registrations and drains of a host. Returns whether it had any.
    pub(super) async fn forget_records(&self, host: &str) -> Result<bool, RecordError> {
        let own = self.applied().store.records().own(host);
        let has_records = !own.rollouts.is_empty() || !own.drains.is_empty();
        if has_records {
            self.change_records(&Change::Forget(host.to_owned()))
                .await?;
        }
        Ok(has_records)
    }

    /// Returns the revision of the records as this member has applied them.
    pub(crate) fn records_revision(&self) -> u64 {
        self.applied().store.records().revision
    }

    /// Commits a change, after a barrier. One that has no effect on this member's records does not reach the log.
    pub(crate) async fn change_records(&self, change: &Change) -> Result<Response, RecordError> {
        self.applied().store.check_records()?;
        let mut trial = self.applied().store.records().clone();
        let revision = trial.revision;
        let verdict = trial.apply(change)?;
        if trial.revision == revision {
            return Ok(Response { revision, verdict });
        }
        let written = self.handle.write_encoded(encode_record_change(change));
        // The next attempt finds the reason for a refusal without a write.
        let verdict = (written.await?.result).map_or(Verdict::Outdated, |_| Verdict::Accepted);
        let revision = self.records_revision();
        Ok(Response { revision, verdict })
    }

    /// Returns a clone of the store with all that is committed, if it has records.
    async fn read_latest(&self) -> Result<Store, RecordError> {
        self.barrier().await?;
        let store = self.applied().store.clone();
        store.check_records()?;
        Ok(store)
    }
}

fn may_read_drains(store: &Store, caller: &Principal) -> bool {
    !store.access().enabled || store.access().allows(caller, Need::ChangeCluster, "")
}

/// Fails if a host's keys may differ from those of the store for lack of a permission. Its view would pass for a later state, and end a halt.
fn check_gap(store: &Store, group: &Group, gap: Gap) -> Result<(), Refusal> {
    let (key, keyspace) = (&group.key, store.keyspace());
    let below = format!("{}/", key.trim_end_matches('/'));
    let may_differ = match (group.api, gap) {
        (_, Gap::Stale) => true,
        (Api::V2, _) => Path::parse(key).is_ok_and(|key| store.is_directory(&key)),
        (Api::V3, Gap::Key) => keyspace.has_keys(&KeyRange::single(key.clone().into())),
        (Api::V3, Gap::Below) => keyspace.has_keys(&KeyRange::prefix(below.as_bytes())),
    };
    if !may_differ {
        return Ok(());
    }
    let grant = match group.api {
        Api::V2 => format!("{below}*"),
        Api::V3 => format!("the prefix {key}"),
    };
    Err(Refusal::Unreadable(group.label(), grant))
}

/// Returns whether the caller may read the key of a rollout, or the keys below it.
fn may_follow(store: &Store, caller: &Principal, group: &Group) -> bool {
    match group.api {
        Api::V2 => {
            Path::parse(&group.key).is_ok_and(|key| may_read(store, caller, &key, Scope::Directory))
        }
        Api::V3 => store.rights(caller).is_ok_and(|rights| {
            let below = format!("{}/", group.key.trim_end_matches('/'));
            rights.permits_key(Permission::Read, group.key.as_bytes())
                || rights.permits(Permission::Read, &KeyRange::prefix(below.as_bytes()))
        }),
    }
}
