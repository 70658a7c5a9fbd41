//! Holds back a balancer's edit while the only host of one of its backends applies a change.
//!
//! Such a backend is down while it restarts, which would fail the balancer's health check.
//! The backend may need the balancer's turn, so the balancer waits only for a backend that can
//! proceed. Time limits end the wait if the backend has an obstacle that no report shows.

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_fleet::rollout::history::KeyChange;
use oxetcd_fleet::rollout::order::OrderWait;
use oxetcd_fleet::rollout::placement::Placement;
use oxetcd_fleet::rollout::state::Priority;
use oxetcd_fleet::rollout::{Group, HookStage};

use super::hooks::KnownHook;
use super::order::OrderRequest;
use crate::coordinator::Queue;

/// The time after a change within which the backend must begin its turn.
const START_SECONDS_MAX: u64 = 30;

/// The time after a change at which the balancer stops waiting for the backend's turn to end.
const WAIT_SECONDS_MAX: u64 = 600;

impl OrderRequest<'_> {
    /// Returns why a site's balancer must not ask for a turn yet. `now` is the Unix time in seconds.
    pub(crate) fn find_sole_backend_wait(&self, turns: &Queue<'_>, now: u64) -> Option<OrderWait> {
        let query = self.query;
        let (site, _) = layout::parse_key(query.scope.keys.first()?)?;
        let placement = self.fleet.reports.sites.get(site)?;
        if !query.can_await_backends {
            return None;
        }

        for (service, host) in placement.list() {
            let prefix = layout::instances_prefix(site, service);
            if placement.services[service].len() > 1 || !query.order.backends.contains(&prefix) {
                continue;
            }

            let group = Group::of_service(site, service);
            let backend = self.fleet.find(&group, host);
            let recent = self
                .history
                .list_changes(0)
                .take_while(|change| now.abs_diff(change.time) < WAIT_SECONDS_MAX);
            if can_proceed(&backend, turns)
                && let Some(change) = find_last_change(recent, site, service)
                && change.since < query.index
                && is_applying(&backend, &change, now)
                && self.can_delay_edit(site, placement)
            {
                let reason = format!("its backend {service} is changing on its only host {host}");
                return Some(OrderWait::new(query.index, reason));
            }
        }
        None
    }

    /// Returns whether the balancer has an edit to apply, and no backend depends on its turn.
    fn can_delay_edit(&self, site: &str, placement: &Placement) -> bool {
        let query = self.query;
        let group = Group::of_service(site, &query.hook);
        let Some(participant) = self.fleet.state.participant(self.host, &group) else {
            return false;
        };
        let Some(edit) = find_last_change(self.history.list_changes(0), site, &query.hook) else {
            return false;
        };

        let has_edit = query.is_edited || query.applied <= edit.since;
        let has_asked = participant.has_turn() || participant.wanted().is_some();
        // After a drain, a host counts as out until all its hooks have caught up.
        let is_catching_up = participant.priority == Priority::CatchingUp;

        // A new host may follow only from its first turn on, which may come after this host's turn.
        let mut hosts = placement.services.get(&query.hook).into_iter().flatten();
        let has_new_host = hosts.any(|host| {
            let peer = self.fleet.find(&group, host);
            peer.applied_index() == 0 && peer.rate(edit.since).stage.is_pending()
        });
        has_edit && !has_asked && !is_catching_up && !has_new_host
    }
}

/// Returns the last change of `service` among `changes`, which begin with the newest.
fn find_last_change(
    mut changes: impl Iterator<Item = KeyChange>,
    site: &str,
    service: &str,
) -> Option<KeyChange> {
    changes.find(|change| change.api == Api::V2 && change.concerns_service(site, service))
}

/// Returns whether `backend` has passed before, and has no known obstacle.
fn can_proceed(backend: &KnownHook<'_>, turns: &Queue<'_>) -> bool {
    let (Some(participant), Some(order)) = (backend.participant(), backend.order()) else {
        return false;
    };
    // A balancer is only reloaded. Skipping it also keeps balancers from waiting for each other.
    if !order.backends.is_empty() || backend.applied_index() == 0 {
        return false;
    }

    let KnownHook { fleet, host, .. } = *backend;
    let is_away = backend.is_silent() || fleet.state.is_drained(host);
    let mut instances = fleet.state.affected_instances(host, &participant.hook);
    let has_failing_follower = instances.any(|(_, instance)| instance.failing_follower.is_some());
    if is_away || has_failing_follower {
        return false;
    }
    if participant.has_turn() {
        return true;
    }

    // A leaving service may have the backend's port, and may be waiting for the balancer's edit.
    let may_await_port = backend.report().is_some_and(|report| {
        let mut groups = report.hooks.keys();
        groups.any(|group| fleet.find(group, host).is_leaving())
    });
    let is_blocked = turns.find_obstacle(host, Some(backend.group)).is_some();
    let is_waiting = order.wait.as_ref().is_some_and(|wait| !wait.is_for_survey);
    !is_blocked && !may_await_port && !is_waiting
}

/// Returns whether `backend` has yet to finish `change`, and is within the time limits.
fn is_applying(backend: &KnownHook<'_>, change: &KeyChange, now: u64) -> bool {
    let age = now.abs_diff(change.time);
    let stage = backend.rate_files(change.since).stage;
    if stage == HookStage::Waiting {
        age < START_SECONDS_MAX
    } else {
        stage.is_pending() && age < WAIT_SECONDS_MAX
    }
}
