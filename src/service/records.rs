//! Rollouts and drains. The callers of [`Service::change_records`] for an operator need
//! `Need::ChangeCluster`, which is checked when they are identified.

use std::time::Duration;

use super::bystanders::is_bystander;
use super::coordination::Committed;
use super::names::{OwnHost, fence_copies};
use super::output::divert_output;
pub(crate) use super::record_error::RecordError;
use super::rollout_rights::{
    check_gap, list_visible, may_follow, may_pause, may_read_all, may_read_drains, to_trust,
};
use super::{Service, unix_time};
use crate::access::Principal;
use crate::api::Api;
use crate::fleet::rollout::{
    Change, FleetRequest, Gap, Group, HookFacts, HostDrains, HostStep, Obstacle, Overview,
    OwnRecords, QueuePlace, Refusal, Response, RolloutQuery, RolloutStep, StepOrigin, Verdict,
    View, to_service_keys,
};
use crate::membership::reports::Reports;
use crate::store::Store;
use crate::store::codec::encode_record_change;

/// The longest time between the loss of the leader and the response to those who wait for a change of the drains.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(500);

impl Service {
    /// Returns the rollouts whose keys the caller may read, and for root the drains. Linearizable.
    pub(crate) async fn list_records(&self, caller: &Principal) -> Result<Overview, RecordError> {
        Ok(list_visible(&self.read_latest().await?, caller, &[]))
    }

    /// Returns also the rollouts that overlap some prefixes, after asking the hosts of some to confirm their files.
    pub(crate) async fn query_records(
        &self,
        caller: &Principal,
        query: &RolloutQuery,
    ) -> Result<Overview, RecordError> {
        let overview = list_visible(&self.read_latest().await?, caller, &query.prefixes);
        if !overview.has_rule {
            return Err(Refusal::OldVersion.into());
        }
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

    /// Returns the records of a host. Linearizable.
    pub(crate) async fn read_own_records(&self, host: &str) -> Result<OwnRecords, RecordError> {
        let store = self.read_latest().await?;
        Ok(OwnRecords {
            has_rule: store.has_rule(),
            ..store.records().own(host)
        })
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
            !(records.drain_revision().max(1)..=records.revision()).contains(&after)
                || applied.raft_status.leader.is_none()
        };
        if !has_ended() {
            let _ = tokio::time::timeout(limit, async {
                // Only the oldest waiter polls. A change that ends a later wait ends its wait too.
                let _poller = self.drain_poller.lock().await;
                let mut records = self.handle.watch_records();
                while !has_ended() {
                    tokio::select! {
                        Ok(()) = records.changed() => {}
                        () = tokio::time::sleep(LEADER_CHECK_INTERVAL) => {}
                    }
                }
            })
            .await;
        }
        let store = self.applied().store.clone();
        OwnRecords {
            has_rule: store.has_rule(),
            ..store.records().own(host)
        }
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
        let (mut keys, mut services) = (vec![group.key.clone()], Vec::new());
        if let Some(hook) = &mut request.hook {
            services = normalize(hook, &group);
            keys.extend_from_slice(&hook.keys);
        }
        if !keys
            .iter()
            .all(|key| may_follow(&store, caller, group.api, key))
        {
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
                let is_whole = |key: &str| {
                    keys.len() > 1
                        && gap != Gap::Stale
                        && may_read_all(&store, caller, (group.api, key), true)
                };
                for key in keys.iter().filter(|key| !is_whole(key)) {
                    check_gap(&store, group.api, key, gap)?;
                    // The host reports the gap of only one of its keys.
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
                .take_step(&store, (group, host.name), request)?);
        }
        if !store.has_rule() {
            (host.instance, request.hook) = (None, None);
        }
        if is_failure || matches!(request.step, RolloutStep::Ask { .. }) {
            services.extend(self.list_reported_services(reports, &host.name, false));
        }
        let (has_rule, recursive) = (request.hook.is_some(), request.recursive);
        let fenced = fence_copies(&store, reports, &host, (&group, &request)).await?;

        // Keep command output out of the log, because it may contain secrets.
        divert_output(&store, caller, reports, &host.name, &group, &mut request);
        let change = Change::Step {
            group: group.clone(),
            host: host.name.clone(),
            instance: host.instance.map(|own| own.id),
            request,
            origin: store
                .has_rule()
                .then(|| to_origin(&store, caller, &services)),
        };
        let mut response = match fenced {
            Some(verdict) => Response::new(store.records().revision(), verdict),
            None => self.change_records(&change).await?,
        };
        if has_rule {
            let reads_all = keys
                .iter()
                .all(|key| may_read_all(&store, caller, (group.api, key), recursive));
            self.add_news(&mut response, &host.name, Some(&group), reads_all);
        } else if let Verdict::Wait(obstacle) = response.verdict {
            response.verdict = Verdict::Wait(obstacle.into_released(&host.name));
        }
        Ok(response)
    }

    /// Adds the news for a hook or a reboot, with the last good state if the caller may read all keys.
    pub(super) fn add_news(
        &self,
        response: &mut Response,
        host: &str,
        group: Option<&Group>,
        reads_all: bool,
    ) {
        let store = self.applied().store.clone();
        let records = store.records();
        let mut news = records
            .to_queue(&|below| store.list_announced(below))
            .news(host, group);
        // The records may have changed since the verdict, and the host's next watch must report that.
        if let Verdict::Wait(obstacle) = &response.verdict
            && !matches!(obstacle, Obstacle::Busy { namesake: true, .. })
        {
            news.place = QueuePlace::behind(obstacle);
        }
        if news.place == QueuePlace::Halted && reads_all {
            let good = group.and_then(|group| records.find_last_good(group, host));
            news.last_good = good.map(|view| View {
                content: String::new(),
                ..view.clone()
            });
        }
        if reads_all && let Some(group) = group {
            news.proven = records.find_proven(group).map(|view| view.state.clone());
        }
        response.news = Some(news);
    }

    /// Ends all that a host holds up. Returns whether there was anything.
    pub(crate) async fn release_host(&self, host: &str) -> Result<bool, RecordError> {
        let store = self.read_latest().await?;
        let (host, seen) = (host.to_owned(), store.records().revision());
        let change = Change::ReleaseHost { host, seen };
        Ok(self.commit_change(&change).await?.has_changed)
    }

    /// Lets a host make the change or the reboot that it waits for, whatever that takes down.
    pub(crate) async fn override_wait(
        &self,
        host: &str,
        group: Option<Group>,
    ) -> Result<Response, RecordError> {
        if !self.applied().store.has_coordinator() {
            return Err(RecordError::NoCoordinator);
        }

        let request = FleetRequest::Override {
            host: host.to_owned(),
            group,
        };
        Ok(self.coordinate(&request).await?.response)
    }

    /// Begins or ends the pause of a rollout.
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
        if !store.has_coordinator() {
            return Err(RecordError::NoCoordinator);
        }

        let request = FleetRequest::Pause { group, is_paused };
        Ok(self.coordinate(&request).await?.response)
    }

    /// Removes the registrations, drains and instances of a host. Returns whether it had any.
    pub(super) async fn forget_records(&self, host: &str) -> Result<bool, RecordError> {
        let has_records = self.applied().store.records().has_host(host);
        if has_records {
            self.change_records(&Change::Forget(host.to_owned()))
                .await?;
        }
        Ok(has_records)
    }

    /// Returns the revision of the records as this member has applied them.
    pub(crate) fn records_revision(&self) -> u64 {
        self.applied().store.records().revision()
    }

    /// Commits a change, after a barrier. One that has no effect does not reach the log.
    pub(crate) async fn change_records(&self, change: &Change) -> Result<Response, RecordError> {
        Ok(self.commit_change(change).await?.response)
    }

    async fn commit_change(&self, change: &Change) -> Result<Committed, RecordError> {
        if let Some(committed) = self.commit_legacy_change(change).await? {
            return Ok(committed);
        }
        self.coordinate(&FleetRequest::Change(Box::new(change.clone())))
            .await
    }

    /// Writes the change itself to the log. Returns none if the cluster has a coordinator, or has got one meanwhile.
    async fn commit_legacy_change(
        &self,
        change: &Change,
    ) -> Result<Option<Committed>, RecordError> {
        let store = self.applied().store.clone();
        if store.has_coordinator() {
            return Ok(None);
        }

        let revision = store.records().revision();
        let (trial, verdict) = store.try_record_change(change)?;
        drop(store);
        if trial.revision == revision {
            return Ok(Some(Committed {
                response: Response::new(revision, verdict),
                has_changed: false,
            }));
        }

        let written = self.handle.write_encoded(encode_record_change(change));
        let verdict = match written.await?.result {
            Ok(_) => Verdict::Accepted,
            Err(_) if self.applied().store.has_coordinator() => return Ok(None),
            // The next attempt finds the reason for a refusal without a write.
            Err(_) => Verdict::Outdated,
        };
        Ok(Some(Committed {
            response: Response::new(self.records_revision(), verdict),
            has_changed: true,
        }))
    }

    /// Returns a clone of the store with all that is committed, if it has records.
    pub(super) async fn read_latest(&self) -> Result<Store, RecordError> {
        self.barrier().await?;
        let store = self.applied().store.clone();
        store.check_records()?;
        Ok(store)
    }
}

pub(super) fn to_origin(store: &Store, caller: &Principal, services: &[String]) -> StepOrigin {
    StepOrigin {
        time: unix_time(),
        trust: to_trust(store, caller),
        services: to_service_keys(&[services]),
    }
}

/// Gives the facts of a hook the form that the log has, and takes its services.
fn normalize(hook: &mut HookFacts, group: &Group) -> Vec<String> {
    hook.keys.retain(|key| *key != group.key);
    hook.keys.sort();
    hook.keys.dedup();
    super::templates::bound_source_keys(&mut hook.source_keys);
    std::mem::take(&mut hook.services)
}
