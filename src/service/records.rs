//! Rollouts and drains. The callers of [`Service::change_records`] for an operator need
//! [`Need::ChangeCluster`], which is checked when they are identified.

use std::time::Duration;

use super::bystanders::is_bystander;
use super::names::{OwnHost, fence_copies};
use super::returns::list_services;
use super::rollout_rights::{
    check_gap, list_visible, may_follow, may_read_all, may_read_drains, to_trust,
};
use super::{Refused, Service, unix_time};
use crate::access::{Need, Principal};
use crate::api::Api;
use crate::fleet::rollout::legacy::TurnQueue;
use crate::fleet::rollout::{
    Cause, Change, DrainOrder, Gap, Group, HookFacts, HostDrains, HostStep, OUTPUT_BYTES_MAX,
    Obstacle, Overview, OwnRecords, QueuePlace, REBOOT_LOCK, RebootRequest, Refusal, Response,
    RolloutQuery, RolloutStep, StepOrigin, Verdict, View, to_service_keys,
};
use crate::host::stderr::escape_controls;
use crate::membership::reports::Reports;
use crate::store::Store;
use crate::store::codec::encode_record_change;

/// The longest time between a change of the drains and the response to those who wait for one.
const DRAIN_DELAY: Duration = Duration::from_millis(100);

/// The longest delay of a drain for the latest report of its host. The leader adds the services that it has missed.
const GATHER_TIMEOUT: Duration = Duration::from_millis(200);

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
            services.extend(list_services(reports, &host.name, false));
        }
        let (has_rule, recursive) = (request.hook.is_some(), request.recursive);
        let fenced = fence_copies(&store, reports, &host, (&group, &request)).await?;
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
            Some(verdict) => Response::new(store.records().revision, verdict),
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
    fn add_news(
        &self,
        response: &mut Response,
        host: &str,
        group: Option<&Group>,
        reads_all: bool,
    ) {
        let store = self.applied().store.clone();
        let records = store.records();
        let mut news =
            TurnQueue::new(records, &|below| store.list_announced(below)).news(host, group);
        // The records may have changed since the verdict, and the host's next watch must report that.
        if let Verdict::Wait(obstacle) = &response.verdict
            && !matches!(obstacle, Obstacle::Busy { namesake: true, .. })
        {
            news.place = QueuePlace::behind(obstacle);
        }
        if news.place == QueuePlace::Halted && reads_all {
            let rollout = group.and_then(|group| records.rollouts.get(group));
            let good = rollout.and_then(|rollout| rollout.find_last_good(rollout.hosts.get(host)?));
            news.last_good = good.map(|view| View {
                content: String::new(),
                ..view.clone()
            });
        }
        response.news = Some(news);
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
        let Some(queue) = order
            .queue
            .as_ref()
            .filter(|_| order.cause == Cause::Reboot)
        else {
            let reports = to_trust(&store, caller).is_trusted().then_some(reports);
            return self.drain(host, order, reports).await;
        };
        let mut services = list_services(reports, &host, false);
        services.extend_from_slice(&queue.services);
        let change = Change::Reboot(RebootRequest {
            host: host.clone(),
            reason: order.reason,
            seen: order.seen.unwrap_or_else(|| self.records_revision()),
            is_overdue: queue.is_overdue,
            origin: to_origin(&store, caller, &services),
        });
        let mut response = self.change_records(&change).await?;
        self.add_news(&mut response, &host, None, false);
        Ok(response)
    }

    /// Ends all that a host holds up. Returns whether there was anything.
    pub(crate) async fn release_host(&self, host: &str) -> Result<bool, RecordError> {
        let store = self.read_latest().await?;
        let (host, seen) = (host.to_owned(), store.records().revision);
        let change = Change::ReleaseHost { host, seen };
        self.change_records(&change).await?;
        Ok(store.try_record_change(&change)?.0.revision != seen)
    }

    /// Begins or ends a drain. With `reports`, which have its services, the host counts as drained or out for others.
    pub(crate) async fn drain(
        &self,
        host: String,
        order: DrainOrder,
        reports: Option<&Reports>,
    ) -> Result<Response, RecordError> {
        let reports = reports.filter(|_| self.applied().store.has_rule());
        let is_operator = order.cause == Cause::Operator;
        if let Some(reports) = reports.filter(|_| is_operator && order.reason.is_some()) {
            let _ = tokio::time::timeout(GATHER_TIMEOUT, reports.gather()).await;
        }
        let change = Change::Drain {
            services: reports.map(|reports| list_services(reports, &host, is_operator)),
            host,
            cause: order.cause,
            reason: order.reason,
            seen: order.seen.unwrap_or_else(|| self.records_revision()),
        };
        self.change_records(&change).await
    }

    /// Removes the registrations and drains of a host. Returns whether it had any.
    pub(super) async fn forget_records(&self, host: &str) -> Result<bool, RecordError> {
        let records = self.applied().store.records().clone();
        let own = records.own(host);
        let has_records = !own.rollouts.is_empty()
            || !own.drains.is_empty()
            || records.absences.contains_key(host)
            || records.reboots.contains_key(host);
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
        let store = self.applied().store.clone();
        let revision = store.records().revision;
        let (trial, verdict) = store.try_record_change(change)?;
        drop(store);
        if trial.revision == revision {
            return Ok(Response::new(revision, verdict));
        }
        let written = self.handle.write_encoded(encode_record_change(change));
        // The next attempt finds the reason for a refusal without a write.
        let verdict = (written.await?.result).map_or(Verdict::Outdated, |_| Verdict::Accepted);
        let revision = self.records_revision();
        Ok(Response::new(revision, verdict))
    }

    /// Returns a clone of the store with all that is committed, if it has records.
    async fn read_latest(&self) -> Result<Store, RecordError> {
        self.barrier().await?;
        let store = self.applied().store.clone();
        store.check_records()?;
        Ok(store)
    }
}

fn to_origin(store: &Store, caller: &Principal, services: &[String]) -> StepOrigin {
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
    let output = escape_controls(&hook.output);
    let mut starts = output.len().saturating_sub(OUTPUT_BYTES_MAX)..=output.len();
    hook.output = starts
        .find_map(|at| output.get(at..))
        .unwrap_or_default()
        .to_owned();
    std::mem::take(&mut hook.services)
}
