//! Tells a waiting client what the event hooks have done with its write, from the reports of their hosts.
//!
//! Every member has all reports, so no leader is involved, and a wait can move to another member.

use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::Permission;
use oxetcd_base::api::Api;
use oxetcd_fleet::change_details::{EventEnd, EventStatus};
use oxetcd_fleet::report::events::{
    EventProgress, EventQuery, EventResult, EventResults, EventRun, EventState, Withholding,
    WriteSpan,
};
use oxetcd_fleet::report::table::HeardReport;
use oxetcd_fleet::report::{DEAD, Item, NOT_RUNNING};
use oxetcd_fleet::rollout::KeyScope;
use oxetcd_lifecycle::membership::reports::Reports;
use oxetcd_store::{Store, WholeChange};

use super::output_rights::{OutputReader, OutputSource, to_group};
use crate::service::Service;
use crate::service::rollouts::rollout_rights::{
    may_follow, may_read_value, may_use_key, select_trusted,
};

/// The longest time for which a request is held. The client then shows its progress, and asks again.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The timeout for collecting the reports of the other members.
const GATHER_TIMEOUT: Duration = Duration::from_millis(300);

/// The reports at one moment, and the query that is asked of them.
struct Survey<'a> {
    store: &'a Store,
    reader: OutputReader<'a>,
    query: &'a EventQuery,
    heard: Vec<HeardReport>,
    can_judge_silence: bool,
}

/// One hook on one host.
struct HostHook<'a> {
    heard: &'a HeardReport,
    sender: Principal,
    item: &'a Item,
}

impl Service {
    /// Returns the results of the event hooks as soon as all have one, or else after `WAIT_MAX`.
    /// A query without a write is held only while a hook is starting.
    pub(crate) async fn await_events(
        &self,
        reader: OutputReader<'_>,
        reports: &Reports,
        mut query: EventQuery,
    ) -> EventResults {
        let deadline = Instant::now() + WAIT_MAX;
        let mut changes = reports.subscribe();

        // A lost notice would only delay a result, but it could hide a new hook altogether.
        if query.write.is_none() {
            let _ = timeout(GATHER_TIMEOUT, reports.gather()).await;
        }

        let store = self.applied().store.clone();
        let (api, caller) = (query.api, reader.caller);
        query
            .keys
            .retain(|key| may_read_value(&store, caller, api, key));
        query
            .prefixes
            .retain(|prefix| may_follow(&store, caller, api, prefix));

        let mut results = loop {
            let survey = Survey::new(&store, reader, &query, reports);
            let lacks_reports = reports.may_lack_hosts(&store);
            let is_incomplete = lacks_reports && query.write.is_some();

            if !(is_incomplete || survey.has_awaited_hook()) || Instant::now() >= deadline {
                break EventResults {
                    hooks: survey.list_results(),
                    has_hooks: survey.has_hooks(),
                    lacks_reports,
                    index: store.position_in(api),
                };
            }
            let _ = timeout_at(deadline, changes.changed()).await;
        };

        if let Some(write) = query.write
            && !results.hooks.is_empty()
        {
            let change = Box::pin(self.find_awaited_change(api, write.index)).await;
            withhold_unawaited(&mut results.hooks, change.as_ref());

            if let Some(change) = change {
                // Take the keys from the change, so that a caller cannot record the result for a part of them.
                query.keys.clone_from(&change.keys);
                query.write = Some(WriteSpan {
                    after: change.since,
                    index: write.index,
                });
                let statuses = Survey::new(&store, reader, &query, reports).list_statuses();
                Box::pin(self.record_statuses(&change, statuses)).await;
            }
        }
        results
    }

    /// Returns the change that has ended at `index`, unless that was a plain write.
    async fn find_awaited_change(&self, api: Api, index: u64) -> Option<WholeChange> {
        // A host can learn of the write before this member has applied it.
        let is_behind = self.applied().store.position_in(api) < index;
        if is_behind {
            let _ = timeout(WAIT_MAX, self.read_latest()).await;
        }

        let search = self.search(move |store| Ok(store.find_whole_change(api, index)));
        search.await.ok().flatten()
    }

    /// Adds the hosts' results to the record of `change`. The client gets its response even without a leader.
    async fn record_statuses(&self, change: &WholeChange, statuses: Vec<EventStatus>) {
        if let Some(entry) = change.encode_statuses(statuses) {
            let _ = timeout(WAIT_MAX, self.handle.write_encoded(entry)).await;
        }
    }
}

/// Withholds the output of the successful runs for plain writes, for which nobody has waited. A host
/// reports these too, and a reader could otherwise collect them.
///
/// The output for a repeated value stays, because a wait repeats a value with a plain write.
fn withhold_unawaited(hooks: &mut [EventResult], awaited: Option<&WholeChange>) {
    for run in hooks.iter_mut().flat_map(|hook| &mut hook.runs) {
        let is_unawaited = awaited.is_none_or(|change| run.index <= change.since);
        if is_unawaited && run.failure.is_none() && !run.is_repetition {
            run.withhold(Withholding::OnHost);
        }
    }
}

impl<'a> Survey<'a> {
    fn new(
        store: &'a Store,
        reader: OutputReader<'a>,
        query: &'a EventQuery,
        reports: &Reports,
    ) -> Self {
        Self {
            store,
            reader,
            query,
            heard: reports.list_heard(),
            can_judge_silence: reports.can_judge_silence(),
        }
    }

    fn list_hooks(&self) -> impl Iterator<Item = HostHook<'_>> {
        select_trusted(self.store, &self.heard).flat_map(|(heard, sender)| {
            let items = heard.report.items.hooks.iter();
            items.map(move |item| HostHook {
                heard,
                sender: sender.clone(),
                item,
            })
        })
    }

    fn has_awaited_hook(&self) -> bool {
        let mut states = self.list_hooks().filter_map(|hook| self.judge(&hook));
        match self.query.write {
            Some(_) => states.any(EventState::is_pending),
            None => states.any(|state| state == EventState::Starting),
        }
    }

    fn has_hooks(&self) -> bool {
        let api = self.query.api;
        self.list_hooks().any(|hook| {
            let Some(EventProgress { scope, .. }) = &hook.item.events else {
                return false;
            };

            let mut prefixes = self.query.prefixes.iter();
            prefixes.any(|prefix| scope.overlaps(api, prefix))
                || self.list_keys(&hook, scope).next().is_some()
        })
    }

    fn list_results(&self) -> Vec<EventResult> {
        let to_result = |hook: HostHook<'_>| {
            let state = self.judge(&hook)?;
            let reason = if state.is_pending() {
                self.find_earlier_failure(&hook)
            } else if state == EventState::Unable {
                find_inability(hook.item)
            } else {
                None
            };

            Some(EventResult {
                host: hook.heard.report.name.clone(),
                hook: hook.item.name.clone(),
                state,
                reason,
                runs: self.list_runs(&hook),
            })
        };
        self.list_hooks().filter_map(to_result).collect()
    }

    /// Lists the results as the history keeps them, without the hooks that were installed after the write.
    fn list_statuses(&self) -> Vec<EventStatus> {
        let mut results = self.list_results();
        results.retain(|hook| hook.state != EventState::Unknown);

        let to_status = |hook: EventResult| EventStatus {
            result: if hook.state == EventState::Succeeded {
                EventEnd::Succeeded
            } else if hook.state == EventState::Failed {
                EventEnd::Failed
            } else {
                EventEnd::NoResult
            },
            failure: (hook.runs.into_iter().find_map(|run| run.failure)).unwrap_or_default(),
            host: hook.host,
            hook: hook.hook,
        };
        results.into_iter().map(to_status).collect()
    }

    /// Lists the written keys that reach a hook: those in its `scope` that its host may read.
    fn list_keys<'s>(
        &'s self,
        hook: &'s HostHook<'_>,
        scope: &'s KeyScope,
    ) -> impl Iterator<Item = &'s str> + Clone {
        let (store, sender, api) = (self.store, &hook.sender, self.query.api);
        let keys = self.query.keys.iter().map(String::as_str);
        keys.filter(move |key| {
            scope.watches(api, key) && may_use_key(store, sender, Permission::Read, api, key)
        })
    }

    /// Returns the state of a hook, or `None` unless it is an event hook that the write reaches.
    fn judge(&self, hook: &HostHook<'_>) -> Option<EventState> {
        let events = hook.item.events.as_ref()?;
        let keys = self.list_keys(hook, &events.scope);
        keys.clone().next()?;

        // A result counts even if the hook or its host has stopped since.
        let handled = hook.item.index.unwrap_or(0);
        if let Some(write) = self.query.write
            && let Some(result) = events.recent.judge(keys, write, handled)
        {
            return Some(result);
        }

        // A member that was cut off has missed heartbeats, so it cannot tell yet who is silent.
        let may_be_heard = self.query.write.is_some() && !self.can_judge_silence;
        Some(if hook.heard.is_silent() && !may_be_heard {
            EventState::Silent
        } else if find_inability(hook.item).is_some() {
            EventState::Unable
        } else if hook.item.index.is_none() {
            EventState::Starting
        } else if events.is_running {
            EventState::Running
        } else {
            EventState::Waiting
        })
    }

    /// Returns the failure of an earlier change of a written key, whose retries go before the write.
    fn find_earlier_failure(&self, hook: &HostHook<'_>) -> Option<String> {
        let events = hook.item.events.as_ref()?;
        let is_own = |run: &&EventRun| {
            self.list_keys(hook, &events.scope)
                .any(|key| key == run.key)
        };

        let failure = events
            .recent
            .list_retried()
            .find(is_own)?
            .failure
            .as_ref()?;
        Some(format!(
            "an earlier change of the key has failed: {failure}"
        ))
    }

    /// Lists a hook's runs for the write, with their output only if the caller may read that.
    fn list_runs(&self, hook: &HostHook<'_>) -> Vec<EventRun> {
        let (Some(events), Some(write)) = (&hook.item.events, self.query.write) else {
            return Vec::new();
        };

        let scope = &events.scope;
        let is_own = |run: &&EventRun| self.list_keys(hook, scope).any(|key| key == run.key);
        let mut runs = Vec::from_iter(events.recent.list(write).filter(is_own).cloned());

        let source = OutputSource {
            group: &to_group(&hook.item.name, scope.api, &scope.keys),
            keys: &scope.keys,
            is_for_readers: events.is_for_readers,
        };
        if !self.reader.gets_failure(self.store, &source) {
            for run in &mut runs {
                run.withhold(Withholding::Permission);
            }
        }
        runs
    }
}

/// Returns why an event hook cannot run its command, if it cannot.
fn find_inability(item: &Item) -> Option<String> {
    if [DEAD, NOT_RUNNING].contains(&item.state.as_str()) {
        return Some(item.state.clone());
    }
    item.events.as_ref()?.inability.clone()
}
