//! Decides whether a failure is the fault of the change or of the host. A bad change halts the
//! rollout, whereas a faulty host is skipped ("set aside").

use oxetcd_fleet::rollout::instances::ServicePattern;
use oxetcd_fleet::rollout::state::{
    Availability, Failure, FleetState, Halt, HaltKind, Participant, Priority, RecoveryFailure,
    Redundancy, Rollout, SetAside, Setback, Watch,
};
use oxetcd_fleet::rollout::{Cause, EarlierHealth, Group, HookFacts, Phase, TurnStep, View};

use super::backoff;
use super::observations::Evidence;
use super::redundancy::{Member, list_members};
use super::rules::Rule;

/// The time window for treating failures of a service on two hosts as one outage.
///
/// If a service fails on an updated host, the same failure on a host without the change suggests an
/// external cause. But a host that had already been failing for longer than this window does not
/// count as evidence.
const SIMULTANEOUS_SECONDS: u64 = 30;

pub(super) struct FailureReport<'a> {
    pub(super) group: &'a Group,
    pub(super) host: &'a str,
    pub(super) view: &'a View,
    pub(super) phase: Phase,
    pub(super) reason: &'a str,
    pub(super) facts: &'a HookFacts,
}

/// The numbers of failing and healthy instances of a service, on hosts that the change has not reached.
#[derive(Default)]
pub(super) struct PeerCount {
    /// The number of instances that are failing although they do not have the change. Old failures
    /// are not counted (see `SIMULTANEOUS_SECONDS`).
    pub(super) failing: usize,
    pub(super) passing: usize,
}

/// The party held responsible for a failure, which determines how the rollout proceeds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Blame {
    /// The change is at fault, so the rollout halts.
    Change(HaltKind),
    /// The host is at fault, so the rollout continues without it.
    Host(SetAside),
    /// The failure does not affect the rollout, because the host is drained or new. The host
    /// retries on its own schedule.
    Nobody,
}

impl FailureReport<'_> {
    fn step(&self) -> TurnStep {
        let cause = self.facts.cause.as_ref();
        cause.map_or(TurnStep::Other, |cause| cause.step)
    }
}

/// Records a failed change, and halts the rollout if the change is to blame.
pub(super) fn record_failure(
    state: &mut FleetState,
    evidence: &Evidence<'_>,
    report: &FailureReport<'_>,
) {
    let &FailureReport {
        group,
        host,
        view,
        phase,
        ..
    } = report;
    let before = state.clone();
    let (Some(rollout), Some(old)) = (
        state.rollouts.get_mut(group),
        before.participant(host, group),
    ) else {
        return;
    };

    let now = evidence.observed.unix_time;
    let blame = assign_blame(&before, evidence, rollout, old, report);
    let mut failure = Failure::default();
    if let Some(known) = old.failure()
        && old.has_failed_with(view)
    {
        // The host has reported this failure before, so do not halt the rollout again. An operator
        // may have resumed the rollout since the first report.
        failure = known.clone();
    } else {
        let mut halt = Halt {
            revision: before.next_revision(),
            step: report.facts.failed_step.clone(),
            ..rollout.describe_halt(host, view, report.reason, now)
        };
        if blame == Blame::Change(HaltKind::FailedTurn) {
            let history = evidence.observed.history;
            halt.backoff = Some(backoff::count_failure(group, rollout, old, &halt, history));
        }
        failure.set_aside = act_on_blame(rollout, blame, halt);

        let has_failed_hold = old.hook.pace.is_some() && report.step() == TurnStep::Hold;
        let baseline = report.facts.baseline.unwrap_or_default();
        // The announcement of a service that was already failing is no sign of recovery either.
        let was_announced = old
            .turn()
            .is_some_and(|turn| turn.availability != Availability::Down);
        let has_hidden_fault =
            old.hook.pace.is_some() && was_announced && baseline.health == EarlierHealth::Failing;
        failure.has_relapsed = has_failed_hold || baseline.is_crash_loop() || has_hidden_fault;
    }
    report.reason.clone_into(&mut failure.reason);

    // If a new hook has broken this host's service and has succeeded nowhere else, let this host go
    // first in the rollout. The fix is then tried here before any other host is changed.
    let is_first_victim = old.hook.is_new
        && phase == Phase::Failed
        && (old.has_turn() || old.priority == Priority::Canary)
        && rollout
            .others(host)
            .all(|(_, other)| other.installed.passed.is_none());
    let is_blamed = blame != Blame::Nobody && failure.set_aside.is_none();
    let goes_first = is_blamed && (phase == Phase::RolledBack || is_first_victim);

    let mut participant = old.clone();
    let is_repeated = old.has_failed_with(view) && old.phase() == phase;
    if !is_repeated {
        participant.request = None;
        participant.overridden = None;
        participant.attempt.setback = has_failed_to_prepare(report).then(|| Setback {
            reason: report.reason.to_owned(),
            seconds: now.saturating_sub(old.attempt.began.at),
        });
    }
    if goes_first && old.priority != Priority::Released {
        participant.priority = Priority::Canary;
    } else if !is_blamed || old.hook.is_new || old.priority == Priority::CatchingUp {
        participant.stop_going_first();
    }
    participant.fail(view, phase, failure);
    rollout.participants.insert(host.to_owned(), participant);
}

/// Handles a service that has stayed down after `host` applied a change. Decides whether the change
/// or the host is to blame, and halts the rollout if it is the change.
pub(super) fn record_lost_service(
    state: &mut FleetState,
    evidence: &Evidence<'_>,
    group: &Group,
    host: &str,
    key: &str,
) {
    let revision = state.next_revision();
    let passed = state
        .participant(host, group)
        .and_then(|participant| participant.installed.passed.clone());
    let (Some(rollout), Some(view)) = (state.rollouts.get_mut(group), passed) else {
        return;
    };

    // Check whether this host applied the last good values, which all other hosts already use. If
    // so, the keys have not changed, so blame a local edit of this host's hook.
    let has_same_values = rollout
        .known_good
        .first()
        .is_some_and(|good| good.has_values_of(&view))
        && rollout
            .others(host)
            .all(|(_, other)| other.has_passed_with(&view));
    // A restart is no return to earlier values, even if an absent host still has other ones.
    let is_restart = rollout.others(host).any(|(_, other)| {
        other.owed_restart().is_some() && other.wanted().is_some() && other.has_passed_with(&view)
    });
    let is_recovery = rollout.is_known_good(&view) && !has_same_values && !is_restart;
    let blame = if Rule::Recovery.applies() && is_recovery {
        // The keys have returned to values that worked before, so the host might be at fault.
        blame_in_recovery(rollout, host, &view)
    } else {
        Blame::Change(HaltKind::LostService)
    };

    let halt = Halt {
        revision,
        ..rollout.describe_loss(host, &view, key, evidence.observed.unix_time)
    };
    act_on_blame(rollout, blame, halt);
}

/// Counts the failing and healthy instances of `key`'s service on other hosts, to detect an outage
/// that is unrelated to the change. `since` is the Unix time at which the instance on `host`
/// failed.
pub(super) fn count_failing_peers(
    state: &FleetState,
    group: &Group,
    (host, key): (&str, &str),
    since: u64,
) -> PeerCount {
    let mut count = PeerCount::default();
    let Some(service) = ServicePattern::of(key, host) else {
        return count;
    };

    let is_peer = |peer: &Member<'_>| {
        peer.host != host
            && peer.key.starts_with(service.directory)
            && ServicePattern::of(peer.key, peer.host) == Some(service)
    };

    for peer in list_members(state).filter(is_peer) {
        // Skip instances that a drain or a hook's change might have affected. Their failure would
        // not show that the outage has an external cause.
        let is_absent = state.is_absent(peer.host);
        let is_untrusted_outsider =
            peer.instance.is_unproven && state.participant(peer.host, group).is_none();
        let is_touched = state
            .hooks_of(peer.host)
            .any(|(_, participant)| may_have_harmed(participant, &peer));
        if is_absent
            || is_untrusted_outsider
            || is_touched
            || fails_with_change(state, group, &peer)
        {
            continue;
        }

        // The former holder of a role fails its check because `host` has the role now.
        let is_demoted = peer.instance.redundancy == Redundancy::Alone
            && state
                .instance(host, key)
                .is_some_and(|own| own.health.is_passing());
        if is_demoted {
            continue;
        }

        if peer
            .instance
            .failing_since
            .is_some_and(|start| start + SIMULTANEOUS_SECONDS >= since)
        {
            count.failing += 1;
        } else if peer.instance.health.is_passing() {
            count.passing += 1;
        }
    }
    count
}

/// Returns whether the service instance `peer` failed after its host applied the change being
/// rolled out.
fn fails_with_change(state: &FleetState, group: &Group, peer: &Member<'_>) -> bool {
    let Some(participant) = state.participant(peer.host, group) else {
        return false;
    };

    // Compare the time of the failure with the start of the change. Do not rely on the rollout's
    // monitoring (`participant.watch`), which ends if the host reboots.
    let began = participant.installed.began;
    began.index > state.rollouts[group].succeeded_index()
        && participant.has_failed_after(began.at, peer.key, peer.instance)
}

/// Returns whether the participant's hook may have broken the service instance `peer`.
fn may_have_harmed(participant: &Participant, peer: &Member<'_>) -> bool {
    let has_key = |keys: &[String]| keys.iter().any(|other| other == peer.key);
    let is_in_turn = participant
        .turn()
        .is_some_and(|turn| has_key(&turn.working));
    let is_observed = match participant.watch() {
        Some(Watch::Observing { keys } | Watch::Lost { keys, .. }) => has_key(keys),
        Some(Watch::Down { was_working, .. }) => *was_working,
        Some(Watch::Returning) | None => false,
    };
    let has_failed_turn =
        participant.failure().is_some() && participant.set_aside() != Some(SetAside::WasDown);

    // The hook could also be the cause if the instance started failing after the hook's change
    // began. This includes an instance that was down before the turn, recovered, and failed again.
    let has_failed_anew = (participant.has_turn() || participant.failure().is_some())
        && participant.has_failed_after(participant.attempt.began.at, peer.key, peer.instance);

    is_in_turn || is_observed || has_failed_turn || has_failed_anew
}

fn assign_blame(
    state: &FleetState,
    evidence: &Evidence<'_>,
    rollout: &Rollout,
    participant: &Participant,
    report: &FailureReport<'_>,
) -> Blame {
    let &FailureReport {
        host, view, phase, ..
    } = report;
    if state.has_drain(host, Cause::Operator) {
        return Blame::Nobody;
    }

    // All hosts got these keys before the hook took turns, so a halt would protect none of them.
    if view.predates_turns() {
        return Blame::Host(SetAside::WasDown);
    }

    let runs_elsewhere = rollout
        .others(host)
        .any(|(_, other)| other.has_passed_with(view));
    if participant.hook.is_new && runs_elsewhere {
        // The hook has never succeeded on this host, but the same values work on other hosts, so do
        // not blame the values.
        let has_live_service = participant
            .turn()
            .is_some_and(|turn| !turn.working.is_empty());
        let rolls_back = matches!(phase, Phase::RollingBack | Phase::RolledBack);
        return if has_live_service && rolls_back {
            // Continue without this host, because each retry would restart its working service.
            Blame::Host(SetAside::KnownGood)
        } else {
            // Blame neither the values nor the host, so that the host can retry on its own
            // schedule.
            Blame::Nobody
        };
    }

    // A host that was already broken cannot refute the steps that have succeeded on another host.
    if phase == Phase::Rejected
        && participant.hook.pace.is_some()
        && rollout.has_started(participant, view)
    {
        let turn = participant.turn();
        if turn.is_some_and(|turn| turn.is_repair) {
            return Blame::Host(SetAside::WasDown);
        }
        if participant.attempt.setback.is_some() && has_failed_to_prepare(report) {
            return Blame::Host(SetAside::KnownGood);
        }
    }

    // Check whether the failure is due to an outage that is unrelated to the change. Skip this if
    // rendering or a `check` failed, because an outage cannot cause those failures.
    if let Some(turn) = participant.turn()
        && phase != Phase::Rejected
    {
        let was_down = match report.facts.baseline.unwrap_or_default().health {
            EarlierHealth::Passing => false,
            EarlierHealth::Failing => true,
            EarlierHealth::Unknown => turn.availability == Availability::Down,
        };
        // A crash loop explains why a service ends, but not why it never becomes healthy.
        let keeps_crashing = matches!(report.step(), TurnStep::Hold | TurnStep::Return)
            && had_own_crash_loop(state, evidence, (host, report.group), report.facts);
        let is_excused =
            was_down || keeps_crashing || fails_only_from_other_hooks(state, participant, report);
        if is_excused && Rule::DownHostsFirst.applies() {
            return Blame::Host(SetAside::WasDown);
        }

        let fails_everywhere = |key: &String| {
            let own_failure = state
                .instance(host, key)
                .and_then(|instance| instance.failing_since);
            let peers = count_failing_peers(
                state,
                report.group,
                (host, key),
                own_failure.unwrap_or(evidence.observed.unix_time),
            );
            peers.failing > 0 && peers.passing == 0
        };
        let is_halting_host = rollout.active_halt().is_some_and(|halt| halt.host == host);
        let failed_in_turn = state
            .affected_instances(host, &participant.hook)
            .filter(|(_, instance)| instance.failing_since > Some(participant.attempt.began.at))
            .map(|(key, _)| key);
        if !is_halting_host
            && turn
                .working
                .iter()
                .chain(failed_in_turn)
                .any(fails_everywhere)
        {
            return Blame::Host(SetAside::SharedFailure);
        }
    }

    let has_passed = participant.installed.passed.is_some() && !participant.hook.is_new;
    let has_proven_hook = has_passed && !participant.is_edit(view);
    // A restart may load a new program, so the values' earlier success does not excuse its failure.
    let is_recovery = rollout.is_known_good(view) && participant.owed_restart().is_none();
    if Rule::Recovery.applies() && is_recovery && has_proven_hook {
        blame_in_recovery(rollout, host, view)
    } else if phase == Phase::Rejected {
        Blame::Change(HaltKind::Rejection)
    } else {
        Blame::Change(HaltKind::FailedTurn)
    }
}

/// Returns whether `host` reports a crash loop from before its turn, and is itself at fault. That
/// requires values that have succeeded, and another host on which the service runs steadily.
pub(super) fn had_own_crash_loop(
    state: &FleetState,
    evidence: &Evidence<'_>,
    (host, group): (&str, &Group),
    facts: &HookFacts,
) -> bool {
    let rollout = &state.rollouts[group];
    let has_succeeded =
        |view: &View| view.index <= rollout.succeeded_index() || rollout.is_known_good(view);
    let is_steady = |(name, other): (&String, &Participant)| {
        let mut announcers = state
            .affected_instances(name, &other.hook)
            .filter(|(_, instance)| instance.health.is_passing() || other.is_running())
            .filter_map(|(key, _)| evidence.find_announcer(name, key));
        other.failure().is_none() && announcers.any(|announcer| !announcer.is_recovering)
    };

    let passed = &rollout.participants[host].installed.passed;
    facts.baseline.unwrap_or_default().is_crash_loop()
        && passed.iter().all(has_succeeded)
        && rollout.others(host).any(is_steady)
}

fn has_failed_to_prepare(report: &FailureReport<'_>) -> bool {
    report.facts.pace.is_some()
        && report.phase == Phase::Rejected
        && (TurnStep::Packages..=TurnStep::Prepare).contains(&report.step())
}

/// Returns whether other hooks on the same host are the sole cause of this turn's failure. Two
/// conditions must hold:
///
/// - The turn failed while waiting for services to come back.
/// - Every missing service was taken down by another hook's failed change.
fn fails_only_from_other_hooks(
    state: &FleetState,
    participant: &Participant,
    report: &FailureReport<'_>,
) -> bool {
    let is_kept_down = |key: &String| {
        state.hooks_of(report.host).any(|(group, other)| {
            group != report.group && other.is_broken() && other.attempt.disrupted.contains(key)
        })
    };
    let mut missing = state
        .affected_instances(report.host, &participant.hook)
        .filter(|(_, instance)| !instance.health.is_passing())
        .peekable();

    report.step() == TurnStep::Return
        && missing.peek().is_some()
        && missing.all(|(key, _)| is_kept_down(key) && !participant.attempt.disrupted.contains(key))
}

/// Decides what to blame when a host fails with values that worked earlier. The first such failure
/// is blamed on the host. If a second host fails with the same values, the values are blamed.
fn blame_in_recovery(rollout: &Rollout, host: &str, view: &View) -> Blame {
    let is_second = rollout
        .recovery_failure
        .as_ref()
        .is_some_and(|first| first.host != host && first.view.has_values_of(view));
    if is_second {
        Blame::Change(HaltKind::FailedRecovery)
    } else {
        Blame::Host(SetAside::KnownGood)
    }
}

/// Halts the rollout if the change is to blame. If the host is to blame, returns the reason why the
/// rollout continues without that host.
fn act_on_blame(rollout: &mut Rollout, blame: Blame, halt: Halt) -> Option<SetAside> {
    match blame {
        Blame::Change(cause) => {
            let failed = halt.hook.identify_files(&halt.view);
            rollout.proven_files.retain(|files| *files != failed);
            rollout.begin_halt(Halt { cause, ..halt });
            None
        }
        Blame::Host(cause) => {
            if cause == SetAside::KnownGood && halt.hook.is_new {
                rollout.halt_first_files(halt);
            } else if cause == SetAside::KnownGood {
                rollout.recovery_failure = Some(RecoveryFailure {
                    host: halt.host,
                    view: halt.view,
                });
            }
            if cause != SetAside::WasDown {
                rollout.narrow();
            }
            Some(cause)
        }
        Blame::Nobody => None,
    }
}
