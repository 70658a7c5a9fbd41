//! Holds back a site's change until all hosts have looked for foreign files at its new paths.
//!
//! A hook looks before it waits or asks for a turn, so either of those shows that it has found none.
//! It reports a foreign file as a failure, whose undo thus precedes the first turn. A time limit
//! ends the wait for a host that says nothing.

use std::collections::BTreeSet;

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_fleet::rollout::history::{ChangeHistory, KeyChange};
use oxetcd_fleet::rollout::order::{OrderQuery, OrderWait};
use oxetcd_fleet::rollout::{Group, HookStage};

use super::hooks::FleetHooks;
use super::sites::to_load;

/// The time after a change at which no hook waits any longer.
const WAIT_SECONDS_MAX: u64 = 15;

/// A recent change of a site that gives hosts new files or services.
pub struct Survey<'a> {
    history: &'a dyn ChangeHistory,
    query: &'a OrderQuery,
    site: &'a str,
    change: KeyChange,
    /// The services that get a new file.
    extended: BTreeSet<String>,
    /// The services that hosts gain, each with one such host.
    gains: BTreeSet<(String, String)>,
}

impl<'a> Survey<'a> {
    /// Returns the survey for the change that the sender of `query` is about to apply, if that has
    /// one. This reads no report. `now` is the Unix time in seconds.
    pub fn find(history: &'a dyn ChangeHistory, query: &'a OrderQuery, now: u64) -> Option<Self> {
        if !query.awaits_survey {
            return None;
        }
        let (site, _) = layout::parse_key(query.scope.keys.first()?)?;

        history
            .list_changes(0)
            .take_while(|change| now.abs_diff(change.time) < WAIT_SECONDS_MAX)
            .filter(|change| change.api == Api::V2 && change.undoes.is_none())
            .filter(|change| (query.applied..query.index).contains(&change.since))
            .map(|change| Self::new(history, query, site, change))
            .find(Self::concerns_sender)
    }

    /// Returns why the hook must not ask for a turn yet.
    pub(super) fn find_wait(&self, fleet: FleetHooks<'_>) -> Option<OrderWait> {
        Some(OrderWait {
            is_for_survey: true,
            ..OrderWait::new(self.query.index, self.find_reason(fleet)?)
        })
    }

    fn new(
        history: &'a dyn ChangeHistory,
        query: &'a OrderQuery,
        site: &'a str,
        change: KeyChange,
    ) -> Self {
        let mut extended = BTreeSet::new();
        for (key, value) in &change.keys {
            if value.before.is_none()
                && let Some((_, Some(service))) = layout::parse_key(key)
                && key.starts_with(&layout::file_key(site, service, ""))
            {
                extended.insert(service.to_owned());
            }
        }

        let mut moves = Vec::new();
        if change.keys.contains_key(&layout::assignments_key(site)) {
            moves = history.list_reassignments(change.id);
            moves.retain(|moved| moved.is_gain && moved.site == site);
        }
        let gains = moves.into_iter().map(|moved| (moved.service, moved.host));

        Self {
            history,
            query,
            site,
            change,
            extended,
            gains: gains.collect(),
        }
    }

    fn concerns_sender(&self) -> bool {
        let is_changed = self.query.has_never_passed
            || self.change.concerns_service(self.site, &self.query.hook);
        is_changed && !(self.extended.is_empty() && self.gains.is_empty())
    }

    fn find_reason(&self, fleet: FleetHooks<'_>) -> Option<String> {
        let id = self.change.id;
        let mut later = self.history.list_changes(id);
        if let Some(undo) = later.find(|later| later.undoes == Some(id)) {
            let has_undone_keys = self.query.index <= undo.since;
            return has_undone_keys.then(|| String::from("its keys have changed again"));
        }
        let record = fleet.state.changes.get(&id);
        if record.is_some_and(|record| !record.is_in_progress()) {
            return None;
        }

        let placement = fleet.reports.sites.get(self.site)?;
        let mut arrivals = placement.list().filter(|&(service, host)| {
            self.extended.contains(service) || self.gains.contains(&(service.clone(), host.clone()))
        });
        arrivals
            .any(|(service, host)| self.is_awaited(fleet, service, host))
            .then(|| String::from("the hosts are checking the new paths for files of their own"))
    }

    /// Returns whether `service` on `host` has refused the change, or has yet to look and can do so.
    fn is_awaited(&self, fleet: FleetHooks<'_>, service: &str, host: &str) -> bool {
        let since = self.change.since;
        let group = Group::of_service(self.site, service);
        let load = to_load(self.site, service);
        let hook = fleet.find(&group, host);

        let is_away = [hook, fleet.find(&load, host)].iter().any(|known| {
            let stage = known.rate_files(since).stage;
            [HookStage::Silent, HookStage::Drained, HookStage::Unable].contains(&stage)
        });
        let participant = hook.participant();
        let has_begun = participant.is_some_and(|participant| {
            participant.has_turn() || participant.attempt.began.index > since
        });
        if is_away || has_begun {
            return false;
        }

        let failure = hook.result().failure;
        let has_refused = failure.is_some_and(|failure| failure.index > since);
        let has_sent_step =
            participant.is_some_and(|participant| participant.latest_view().index > since);
        let is_waiting = hook.wait().is_some_and(|wait| wait.index > since);
        has_refused || !has_sent_step && !is_waiting
    }
}
