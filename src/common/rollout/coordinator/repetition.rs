//! A fast path for an idle hook that repeats its report that it is up to date.
//!
//! The coordinator normally examines every host for each report. That would overload the leader of
//! a large fleet after an election, when all hooks repeat their reports at once.

use std::collections::BTreeMap;
use std::time::Duration;

use oxetcd_fleet::rollout::history::ChangeHistory;
use oxetcd_fleet::rollout::state::FleetState;
use oxetcd_fleet::rollout::{Change, FleetRequest, Response, RolloutStep, Verdict};

use super::observations::{Evidence, Observations};
use super::{HookReports, carry_out};

/// Returns an immediate response if `request` merely repeats a hook's `Applied` report, and would
/// leave the rollout records unchanged. Returns `None` if the request needs the normal, slower
/// handling, which examines every host.
pub fn confirm_repetition(
    before: &FleetState,
    history: &dyn ChangeHistory,
    request: &FleetRequest,
) -> Option<Response> {
    let FleetRequest::Change(change) = request else {
        return None;
    };
    let Change::Step {
        host,
        request: report,
        origin,
        ..
    } = &**change
    else {
        return None;
    };

    let mut services = origin.iter().flat_map(|origin| &origin.services);
    let names_unknown_service = services.any(|key| before.instance(host, key).is_none());
    if names_unknown_service || !matches!(report.step, RolloutStep::Applied { .. }) {
        return None;
    }

    // Use empty placeholders for the observed state of hosts and services, because handling an
    // `Applied` report needs only the stored rollout records.
    let observed = Observations {
        now: Duration::ZERO,
        unix_time: 0,
        hosts: &BTreeMap::new(),
        voters: &[],
        list_announcements: &|_| Vec::new(),
        find_failing_follower: &|_| None,
        holds_reboot_lock: &|_| false,
        history,
        hook_reports: &HookReports::default(),
    };
    let mut state = before.clone();
    let answer = carry_out(&mut state, &Evidence::new(&observed, false), request).ok()?;

    let is_repetition = answer.verdict == Verdict::Accepted && state == *before;
    is_repetition.then(|| Response::new(before.revision, Verdict::Accepted))
}
