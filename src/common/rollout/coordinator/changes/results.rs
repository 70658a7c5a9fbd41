//! Merges a hook's rollout steps and its host's report into one result.
//!
//! A hook with `rollout` sends each result twice. Its steps are replicated in order. Its host's
//! report takes another route, so it can be older or newer than the last step.
//!
//! Both carry the same number, `seen`: the revision of the rollout records in the last response
//! that the hook has received. The cluster issues that number, so the order survives a new leader,
//! a restart or replacement of the hook, and the loss of the hook's state.

use oxetcd_fleet::rollout::HookProgress;
use oxetcd_fleet::rollout::progress::HookFailure;
use oxetcd_fleet::rollout::state::{Participant, ParticipantState};

use crate::coordinator::rules::Rule;

/// The newest known result of one hook on one host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct HostResult<'a> {
    /// The store index of the keys that the hook last applied, or 0 if it has applied none.
    pub(super) applied: u64,
    /// The store index of the keys that the hook is applying.
    pub(super) attempt: Option<u64>,
    /// The hook's failed attempts since its last success.
    pub(super) failure: Option<HookFailure>,
    /// The problem that keeps the hook from attempting any change, according to the report. A hook
    /// that is not running sends no step.
    pub(super) inability: Option<&'a str>,
}

/// Merges the record of a hook's steps with the progress in its host's report, so that an older
/// result never overrides a newer one. `revision` is the current revision of the rollout records.
pub(super) fn merge<'a>(
    steps: Option<&Participant>,
    report: Option<&'a HookProgress>,
    revision: u64,
) -> HostResult<'a> {
    let reported = report.map_or_else(HostResult::default, |progress| HostResult {
        applied: progress.applied,
        attempt: progress.attempt,
        failure: progress.failure.clone(),
        inability: progress.inability.as_deref(),
    });
    let Some(participant) = steps else {
        return reported;
    };

    // A reported failure can add to the steps, because the record drops a failure as soon as the
    // host waits for other values.
    let reported_failure = reported
        .failure
        .and_then(|failure| keep_since_success(failure, participant, revision));
    let failure = match (find_recorded_failure(participant), reported_failure) {
        (Some(recorded), Some(reported)) => Some(HookFailure {
            first_index: recorded.first_index.min(reported.first_index),
            index: recorded.index.max(reported.index),
            ..recorded
        }),
        (recorded, reported) => recorded.or(reported),
    };

    let is_changing = participant.has_open_attempt();
    HostResult {
        // Take a success only from the steps, because its step starts the observation of the
        // host's services.
        applied: participant.installed.index.unwrap_or(0),
        attempt: is_changing.then_some(participant.attempt.view.index),
        failure,
        inability: reported.inability,
    }
}

fn find_recorded_failure(participant: &Participant) -> Option<HookFailure> {
    let attempt = &participant.attempt;
    Some(HookFailure {
        first_index: attempt.view.index,
        index: attempt.view.index,
        reason: participant.failure()?.reason.clone(),
        is_rolling_back: matches!(attempt.state, ParticipantState::RollingBack { .. }),
        seen: Some(participant.revision),
    })
}

/// Returns the part of a reported failure that is newer than the last success in the steps.
fn keep_since_success(
    mut failure: HookFailure,
    participant: &Participant,
    revision: u64,
) -> Option<HookFailure> {
    if !Rule::NewerResult.applies() {
        return Some(failure);
    }
    let applied = participant.installed.index.unwrap_or(0);

    // A number from before a restore lies outside this range.
    let follows_last_step = failure
        .seen
        .map(|seen| (participant.revision..=revision).contains(&seen));
    let is_newer = match (follows_last_step, &participant.attempt.state) {
        (Some(false), ParticipantState::Applied) => false,
        // Keys that have passed can fail later, for example after an edit of the hook file.
        (Some(true), _) | (_, ParticipantState::Unable { .. }) => failure.index >= applied,
        // Only the keys show the order. If they are the same, a new failure arrives as a step.
        (Some(false) | None, _) => failure.index > applied,
    };

    if failure.first_index < applied {
        failure.first_index = failure.index;
    }
    is_newer.then_some(failure)
}
