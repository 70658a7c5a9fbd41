//! Reads and changes the replicated records of rollouts and drains.
//!
//! [`Service::change_records`] relies on the request handler to check that the operator has the
//! permission `Need::ChangeCluster`.

use std::time::Duration;

use oxetcd_base::access::Principal;
use oxetcd_base::api::Api;
use oxetcd_base::util::tick::wait_for_tick;
use oxetcd_fleet::rollout::{
    Change, FleetRequest, Gap, Group, HookFacts, HostDrains, HostStep, Obstacle, Overview,
    OwnRecords, QueuePlace, Response, RestartRequest, RolloutQuery, RolloutStep, StepOrigin,
    Verdict, View, to_service_keys,
};
use oxetcd_lifecycle::membership::queue::find_queue_status;
use oxetcd_lifecycle::membership::reports::Reports;
use oxetcd_replication::consensus::watch_leadership;
use oxetcd_store::Store;

use super::bystanders::is_bystander;
use super::coordination::Committed;
pub(crate) use super::record_error::RecordError;
use super::rollout_rights::{
    check_gap, list_visible, may_follow, may_pause, may_read_all, may_read_drains, may_wind_up,
    to_trust,
};
use crate::service::enrolment::names::{OwnHost, fence_copies};
use crate::service::views::output::divert_output;
use crate::service::{Service, unix_time};

/// The longest time from a change of the leader to its check by a long poll for drain changes. The
/// poll ends early if this member then knows of no leader.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(400);

impl Service {
    /// Returns the rollouts whose keys the caller may read. Root also gets the drains. The read is linearizable.
    pub(crate) async fn list_records(&self, caller: &Principal) -> Result<Overview, RecordError> {
        Ok(list_visible(&self.read_latest().await?, caller, &[]))
    }

    /// Lists the rollouts and drains that the caller is allowed to see (see `list_visible`).
    ///
    /// Also asks the hosts of each visible rollout in `query.probe` to confirm that they are up to
    /// date. Does not wait for their confirmations.
    pub(crate) async fn query_records(
        &self,
        caller: &Principal,
        query: &RolloutQuery,
    ) -> Result<Overview, RecordError> {
        let overview = list_visible(&self.read_latest().await?, caller, &query.prefixes);
        if query.probe.is_empty() {
            return Ok(overview);
        }

        for rollout in overview.rollouts {
            if query.probe.contains(&rollout.group) {
                self.change_records(&Change::Probe(rollout.group)).await?;
            }
        }
        Ok(list_visible(
            &self.read_latest().await?,
            caller,
            &query.prefixes,
        ))
    }

    /// Returns a host's drains and rollout turns, using a linearizable read.
    pub(crate) async fn read_own_records(&self, host: &str) -> Result<OwnRecords, RecordError> {
        Ok(self.read_latest().await?.records().own(host))
    }

    /// Returns a host's drains, using a linearizable read. With access control, only root sees
    /// their reasons.
    pub(crate) async fn read_drains(
        &self,
        caller: &Principal,
        host: &str,
    ) -> Result<HostDrains, RecordError> {
        let store = self.read_latest().await?;
        let mut host_drains = HostDrains::from(store.records().own(host));
        if !may_read_drains(&store, caller) {
            host_drains
                .drains
                .iter_mut()
                .for_each(|drain| drain.reason.clear());
        }
        Ok(host_drains)
    }

    /// Catches up with the leader if this member's rollout and drain records are older than
    /// revision `after`. Needs a quorum only in that case.
    ///
    /// Call this before [`Service::wait_for_drains`], so that a lagging member does not return
    /// stale records.
    pub(crate) async fn catch_up_with(&self, after: u64) -> Result<(), RecordError> {
        if after > self.records_revision() {
            self.barrier().await?;
        }
        Ok(())
    }

    /// Waits until any host's drain has changed since revision `after`, for at most `limit`. Then
    /// returns the rollout and drain records of `host`.
    ///
    /// Returns early if this member has no leader, because it could then miss a change.
    pub(crate) async fn wait_for_drains(
        &self,
        host: &str,
        after: u64,
        limit: Duration,
    ) -> OwnRecords {
        let has_ended = || {
            let applied = self.applied();
            let records = applied.store.records();
            // Stop waiting if a drain has changed since revision `after`. Also stop if `after` is
            // in the future, which can happen after a restore from backup.
            let unchanged_revisions = records.drain_revision().max(1)..=records.revision();
            !unchanged_revisions.contains(&after) || applied.raft_status.leader.is_none()
        };

        if !has_ended() {
            let _ = tokio::time::timeout(limit, async {
                // Take a lock, so that only the oldest of the waiting requests polls `has_ended`.
                // The others are not delayed, because any change that ends their wait also ends the
                // oldest request's wait.
                let _poller = self.drain_poller.lock().await;
                let mut records = self.handle.watch_records();
                let mut leadership = watch_leadership(&self.handle);
                while !has_ended() {
                    let leader_check = async {
                        // The handle keeps the channel open.
                        let _ = leadership.changed().await;
                        wait_for_tick(LEADER_CHECK_INTERVAL).await;
                    };
                    tokio::select! {
                        Ok(()) = records.changed() => {}
                        () = leader_check => {}
                    }
                }
            })
            .await;
        }

        self.applied().store.records().own(host)
    }

    /// Authorizes and handles a rollout request from a hook on the caller's own host, such as a
    /// request for a turn or a report of its result.
    pub(crate) async fn take_step(
        &self,
        caller: &Principal,
        reports: &Reports,
        host: OwnHost,
        HostStep { group, mut request }: HostStep,
    ) -> Result<Response, RecordError> {
        let store = self.read_latest().await?;

        let mut keys = vec![group.key.clone()];
        let mut services = Vec::new();
        if let Some(hook) = &mut request.hook {
            services = normalize(hook, &group);
            keys.extend_from_slice(&hook.keys);
        }

        let may_read_keys = keys
            .iter()
            .all(|key| may_follow(&store, caller, group.api, key));
        if !may_read_keys && !may_wind_up(&store, caller, &group, &request.step) {
            return Err(RecordError::Denied);
        }

        let is_failure = matches!(request.step, RolloutStep::Failed { .. });
        if let Some(view) = request.step.view_mut() {
            // Limit the index that the host reports to the store's current index. A halt blocks
            // every version of the keys up to the index that failed, so a failure at a future index
            // would block changes that have not been made yet.
            view.index = view.index.min(match group.api {
                Api::V2 => store.index(),
                Api::V3 => store.keyspace().revision().unsigned_abs(),
            });

            // Refuse the request if the hook might have missed keys for lack of read permission.
            // Its incomplete copy would look like a change of the keys, and could wrongly end a
            // halt. Skip this check for a failure report, so that the failure is still recorded.
            let gap = view.gap.take();
            if !is_failure && let Some(gap) = gap {
                let is_fully_readable = |key: &str| {
                    keys.len() > 1
                        && gap != Gap::Stale
                        && may_read_all(&store, caller, (group.api, key), true)
                };
                for key in keys.iter().filter(|key| !is_fully_readable(key)) {
                    check_gap(&store, group.api, key, gap)?;
                    // A hook that watches several keys reports only one `gap` for all of them.
                    // Assume the worst for each key: that the hook could read neither the key nor
                    // its descendants.
                    if keys.len() > 1 {
                        check_gap(&store, group.api, key, Gap::Key)?;
                        check_gap(&store, group.api, key, Gap::Below)?;
                    }
                }
            }
        }

        if is_bystander(&store, &host.name) {
            return Ok(self
                .bystanders
                .take_step(&store, (group, host.name), &request)?);
        }

        let recursive = request.recursive;
        let fenced = fence_copies(&store, reports, &host, (&group, &request)).await?;

        // Keep command output out of the Raft log, because the output may contain secrets.
        divert_output(&store, caller, reports, &host.name, &group, &mut request);
        let change = Change::Step {
            group: group.clone(),
            host: host.name.clone(),
            instance: host.instance.map(|instance| instance.id),
            request,
            origin: Some(to_origin(&store, caller, &services)),
        };
        let mut response = match fenced {
            Some(verdict) => Response::new(store.records().revision(), verdict),
            None => self.change_records(&change).await?,
        };

        let reads_all = keys
            .iter()
            .all(|key| may_read_all(&store, caller, (group.api, key), recursive));
        self.add_queue_status(&mut response, &host.name, Some(&group), reads_all);
        Ok(response)
    }

    /// Adds the queue status of a hook or reboot to `response`.
    ///
    /// `reads_all` means that the caller is allowed to read all of the hook's keys. Only then does
    /// the status say which version of the keys last worked.
    pub(super) fn add_queue_status(
        &self,
        response: &mut Response,
        host: &str,
        group: Option<&Group>,
        reads_all: bool,
    ) {
        let store = self.applied().store.clone();
        let records = store.records();

        // Keep `place` consistent with a `Wait` verdict, even if the queue has advanced since the
        // verdict was made. If `place` is outdated as a result, the host's next long poll corrects
        // it at once.
        let mut place = None;
        if let Verdict::Wait(obstacle) = &response.verdict
            && !matches!(obstacle, Obstacle::Busy { namesake: true, .. })
        {
            place = Some(QueuePlace::behind(obstacle));
        }
        let mut queue_status = find_queue_status(&store, host, group, place);

        if reads_all && let Some(group) = group {
            let good = records.find_last_good(group, host);
            queue_status.last_good = good.map(|view| View {
                content: String::new(),
                ..view.clone()
            });
            queue_status.proven = records.find_proven(group).map(|view| view.state.clone());
        }
        response.queue_status = Some(queue_status);
    }

    /// Revokes the turns and the queued reboot of `host`, so that other hosts stop waiting for it.
    /// Returns whether the records changed.
    pub(crate) async fn release_host(&self, host: &str) -> Result<bool, RecordError> {
        let store = self.read_latest().await?;
        let change = Change::ReleaseHost {
            host: host.to_owned(),
            seen: store.records().revision(),
        };
        Ok(self.commit_change(&change).await?.has_changed)
    }

    /// Lets a waiting host apply its change or reboot now, even if that takes a service down.
    pub(crate) async fn override_wait(
        &self,
        host: &str,
        group: Option<Group>,
    ) -> Result<Response, RecordError> {
        let request = FleetRequest::Override {
            host: host.to_owned(),
            group,
        };
        Ok(self.coordinate(&request).await?.response)
    }

    /// Pauses or unpauses a rollout. The caller needs write access to the rollout's key, and only
    /// root can end a pause of root.
    pub(crate) async fn set_pause(
        &self,
        caller: &Principal,
        group: Group,
        is_paused: bool,
    ) -> Result<Response, RecordError> {
        let store = self.read_latest().await?;
        if !may_pause(&store, caller, &group) {
            return Err(RecordError::Denied);
        }

        let request = FleetRequest::Pause {
            group,
            is_paused,
            is_root: may_read_drains(&store, caller),
        };
        Ok(self.coordinate(&request).await?.response)
    }

    /// Begins a restart. The caller needs write access to the rollout's key, as for a pause.
    pub(crate) async fn restart(
        &self,
        caller: &Principal,
        request: RestartRequest,
    ) -> Result<Response, RecordError> {
        let store = self.read_latest().await?;
        if !may_pause(&store, caller, &request.group) {
            return Err(RecordError::Denied);
        }

        Ok(self
            .coordinate(&FleetRequest::Restart(request))
            .await?
            .response)
    }

    /// Removes a host's hook registrations, drains and service instances. Returns whether anything was removed.
    pub(in crate::service) async fn forget_records(&self, host: &str) -> Result<bool, RecordError> {
        let has_records = self.applied().store.records().has_host(host);
        if has_records {
            self.change_records(&Change::Forget(host.to_owned()))
                .await?;
        }
        Ok(has_records)
    }

    pub(crate) fn records_revision(&self) -> u64 {
        self.applied().store.records().revision()
    }

    /// Commits a change to the rollout and drain records. A change without effect is not written to
    /// the log. The caller must first wait for a read barrier, so that this member's records are
    /// current.
    pub(crate) async fn change_records(&self, change: &Change) -> Result<Response, RecordError> {
        Ok(self.commit_change(change).await?.response)
    }

    async fn commit_change(&self, change: &Change) -> Result<Committed, RecordError> {
        self.coordinate(&FleetRequest::Change(Box::new(change.clone())))
            .await
    }

    /// Returns a copy of the store that includes all writes committed before this call.
    pub(in crate::service) async fn read_latest(&self) -> Result<Store, RecordError> {
        self.barrier().await?;
        Ok(self.applied().store.clone())
    }
}

pub(super) fn to_origin(store: &Store, caller: &Principal, services: &[String]) -> StepOrigin {
    StepOrigin {
        time: unix_time(),
        trust: to_trust(store, caller),
        services: to_service_keys(&[services]),
    }
}

/// Prepares `hook` for the Raft log, by deduplicating its watched keys and capping its list of
/// template keys.
///
/// Also takes `hook.services` and returns it, for the caller to store in `StepOrigin`.
fn normalize(hook: &mut HookFacts, group: &Group) -> Vec<String> {
    hook.keys.retain(|key| *key != group.key);
    hook.keys.sort();
    hook.keys.dedup();
    crate::service::views::templates::bound_source_keys(&mut hook.source_keys);
    std::mem::take(&mut hook.services)
}
