//! Handling of a hook's rollout messages ("steps"): registration, requests for a turn, and reports of success or failure.

use oxetcd_fleet::rollout::change::{
    RECORDS_MAX, ROLLOUTS_OF_HOST_MAX, check_services, check_step,
};
use oxetcd_fleet::rollout::state::{
    Availability, Began, Files, FleetState, HookSettings, Installed, Participant, Priority,
    Rollout, Setback, Ticket, Turn, TurnRequest, Watch,
};
use oxetcd_fleet::rollout::{
    Cause, Condition, Group, HookFacts, Phase, Refusal, Request, RolloutStep, StepTrust, TurnStage,
    Verdict, View,
};

use super::failures::{FailureReport, had_own_crash_loop, record_failure};
use super::observations::Evidence;
use super::primary;
use super::queue::{Answer, admit, is_repair, is_stalled};
use super::redundancy::note_peers;
use super::rules::Rule;

pub(super) struct HostRequest<'a> {
    pub(super) group: &'a Group,
    pub(super) host: &'a str,
    /// The ID of the daemon process that sent the request.
    pub(super) daemon: Option<u64>,
    pub(super) request: &'a Request,
    /// The leader's observations at the time of the request.
    pub(super) evidence: &'a Evidence<'a>,
    /// The sender's authentication level, or `None` if a member is acting on the host's behalf.
    pub(super) trust: Option<StepTrust>,
}

/// Validates and records a hook's rollout request, and grants a turn if one is requested and allowed.
pub(super) fn take_step(state: &mut FleetState, step: &HostRequest<'_>) -> Result<Answer, Refusal> {
    let &HostRequest {
        group,
        host,
        request,
        ..
    } = step;
    validate(state, step)?;

    let before = state.participant(host, group).cloned();
    let last_change = before
        .as_ref()
        .map_or(state.removed, |before| before.revision);
    if !(last_change..=state.revision).contains(&request.seen) {
        return Ok(Answer::outdated());
    }

    let Some(view) = request.step.view() else {
        leave(state, group, host);
        return Ok(Answer::accepted());
    };
    let facts = request.hook.clone().unwrap_or_default();
    if let Some(answer) = follow_stage(state, step, facts.stage) {
        return Ok(answer);
    }
    register(state, step, &facts, view);
    record(state, step, &facts);
    if let Some(rollout) = state.rollouts.get_mut(group) {
        rollout.end_halt_of_replaced_file();
    }

    let mut answer = Answer::accepted();
    if let RolloutStep::Ask { is_overdue, .. } = request.step {
        answer = admit(state, step.evidence, (host, Some(group)), is_overdue);
        if answer.verdict == Verdict::Accepted {
            grant(state, step, view);
            set_first_stage(state, step, &facts);
        }
    }

    let revision = state.next_revision();
    if let Some(participant) = state.participant_mut(host, group) {
        if let Some(turn) = participant.attempt.state.turn_mut() {
            turn.holder = step.daemon;
        }
        if before.as_ref() != Some(participant) {
            participant.revision = revision;
        }
    }
    Ok(answer)
}

/// Answers the requests of a running turn that need no place in the queue: the report that its units
/// have started, and a request for the lock of `before-start` while another host is using that lock.
fn follow_stage(
    state: &mut FleetState,
    step: &HostRequest<'_>,
    stage: Option<TurnStage>,
) -> Option<Answer> {
    let &HostRequest { group, host, .. } = step;
    match stage? {
        TurnStage::Preparing => None,
        TurnStage::Starting => {
            let (name, holder) = find_lock_holder(state, step)?;
            // Let the queue refuse the request if the wait may not end, so that the host returns to service.
            let is_running = state.participant(host, group)?.is_running();
            (is_running && !is_stalled(state, name, holder)).then(|| Answer::locked_by(name))
        }
        TurnStage::Started => {
            set_stage(state, step, TurnStage::Started);
            Some(Answer::accepted())
        }
    }
}

/// Sets the stage of a turn that was just granted or confirmed.
fn set_first_stage(state: &mut FleetState, step: &HostRequest<'_>, facts: &HookFacts) {
    if facts.pace.is_none() {
        return;
    }

    let gets_lock =
        facts.stage == Some(TurnStage::Starting) && find_lock_holder(state, step).is_none();
    let stage = if gets_lock {
        TurnStage::Starting
    } else {
        TurnStage::Preparing
    };
    set_stage(state, step, stage);
}

fn set_stage(state: &mut FleetState, step: &HostRequest<'_>, stage: TurnStage) {
    let participant = state.participant_mut(step.host, step.group);
    if let Some(turn) = participant.and_then(|participant| participant.attempt.state.turn_mut()) {
        turn.stage = stage;
    }
}

fn find_lock_holder<'a>(
    state: &'a FleetState,
    step: &HostRequest<'a>,
) -> Option<(&'a String, &'a Participant)> {
    let mut others = state.rollouts.get(step.group)?.others(step.host);
    others.find(|(_, other)| other.has_start_lock() && Rule::OneBeforeStart.applies())
}

/// Takes a host whose hook was removed out of its rollout, and removes the rollout if no host is left.
fn leave(state: &mut FleetState, group: &Group, host: &str) {
    if state.participant(host, group).is_none() {
        return;
    }
    unregister(state, group, host);

    // End the halt if the host caused it and had never run the hook successfully. The host itself
    // could have been at fault, and it can no longer retry to end the halt.
    let rollout = &mut state.rollouts[group];
    if rollout
        .active_halt()
        .is_some_and(|halt| halt.host == host && halt.hook.is_new)
    {
        rollout.end_halt();
    }

    if rollout.participants.is_empty() {
        state.rollouts.remove(group);
    }
}

/// Removes the record of a host from its rollout. A halt that the host caused stays in effect, to
/// protect the other hosts.
pub(super) fn unregister(state: &mut FleetState, group: &Group, host: &str) {
    let rollout = &mut state.rollouts[group];
    rollout.participants.remove(host);

    // If a bad hook file caused the halt, end the halt unless a remaining host is still waiting to
    // apply that file.
    rollout.end_halt_of_replaced_file();
    state.removed = state.next_revision();
}

fn validate(state: &FleetState, step: &HostRequest<'_>) -> Result<(), Refusal> {
    check_step(step.group, step.host, step.request)?;
    if let Some(HookFacts {
        affected: Some(names),
        ..
    }) = &step.request.hook
    {
        check_services(names)?;
    }

    if let Some(known) = state.participant(step.host, step.group) {
        if known.hook.trust == StepTrust::Proven && step.trust == Some(StepTrust::Unproven) {
            return Err(Refusal::Unproven(step.host.to_owned()));
        }
    } else if step.request.step != RolloutStep::Leave {
        let total: usize = state
            .rollouts
            .values()
            .map(|rollout| rollout.participants.len())
            .sum();
        if total >= RECORDS_MAX || state.hooks_of(step.host).count() >= ROLLOUTS_OF_HOST_MAX {
            return Err(Refusal::TooMany);
        }
    }
    Ok(())
}

/// Adds the host to the rollout if it is not registered yet, and updates the stored settings of its
/// hook.
fn register(state: &mut FleetState, step: &HostRequest<'_>, facts: &HookFacts, view: &View) {
    let revision = state.next_revision();
    let is_drained = state.has_drain(step.host, Cause::Operator);
    let rollout = state.rollouts.entry(step.group.clone()).or_default();

    let (is_new, is_changing) = match step.request.step {
        RolloutStep::Ask { condition, .. } => (
            condition == Condition::New,
            condition == Condition::Unfinished,
        ),
        RolloutStep::Failed { is_new, .. } => (is_new, !is_new && !facts.has_never_passed),
        RolloutStep::Applied { .. } | RolloutStep::Unable { .. } | RolloutStep::Leave => {
            (false, false)
        }
    };
    let hook = HookSettings {
        at_once: step.request.at_once,
        recursive: step.request.recursive,
        trust: step.trust.unwrap_or_default(),
        file: step.request.hook.as_ref().map(|facts| facts.file.clone()),
        rendered: facts.rendered.clone(),
        keys: facts.keys.clone(),
        source_keys: facts.source_keys.clone(),
        services: facts.affected.clone(),
        min_healthy: facts.min_healthy,
        is_new: is_new || facts.has_never_passed,
        has_command: facts.has_command,
        must_prepare: facts.must_prepare,
        is_edited: facts.is_edited,
        pace: facts.pace,
        limit_seconds: facts.limit_seconds,
    };
    rollout.note_version(step.host, &hook, view);

    let participant = rollout.participants.get_or_insert_with(step.host, || {
        let mut participant = Participant::default();
        participant.attempt.view = view.clone();

        // If a host has no record in the rollout but is already applying a change, assume that
        // it holds a turn. Its record must have been erased by `host forget` or by a restore
        // from backup.
        if is_changing && !is_drained {
            participant.begin(view, Some(Turn::assumed(revision)));
        }
        participant
    });

    participant.hook = hook;
    // Record the number of the latest probe that the hook has acknowledged. A probe asks hosts to
    // reread their hook files and keys.
    //
    // Discard a number above `rollout.probe`, which can be left over from before a restore from
    // backup.
    participant.confirmed = if facts.confirmed <= rollout.probe {
        facts.confirmed
    } else {
        0
    };
    if participant.priority == Priority::Skipped {
        participant.priority = Priority::Normal;
    }
}

/// Updates `state` for a hook's rollout message. A success or failure is recorded. A request for a
/// turn is queued, but not yet granted.
fn record(state: &mut FleetState, step: &HostRequest<'_>, facts: &HookFacts) {
    let &HostRequest { group, host, .. } = step;
    match &step.request.step {
        RolloutStep::Applied { view } => record_pass(state, step, view, facts),

        RolloutStep::Ask {
            view,
            condition,
            is_retry,
            ..
        } => {
            if *condition == Condition::Unfinished {
                state.update_hooks(host, Some(group), |participant| {
                    participant.confirm_unfinished(view, facts.is_broken);
                });
            }

            primary::note_request(state, host, group, view);
            let request = TurnRequest {
                ticket: Ticket::new(state.next_revision()),
                wanted: Some(view.clone()),
                is_idle: needs_no_turn(&state.rollouts[group], host, view, *condition),
                is_unfinished: facts.is_broken
                    || *condition == Condition::Unfinished && !facts.has_never_passed,
                is_retry: *is_retry,
                only_reloads: facts.only_reloads,
            };
            enqueue(state, step, request, *condition);
        }

        RolloutStep::Failed {
            view,
            phase,
            reason,
            ..
        } => {
            record_failure(
                state,
                step.evidence,
                &FailureReport {
                    group,
                    host,
                    view,
                    phase: *phase,
                    reason,
                    facts,
                },
            );
        }

        RolloutStep::Unable { view, .. } if facts.awaits_order => {
            state.update_hooks(host, Some(group), |participant| {
                participant.wait(view);
                participant.request = None;
            });
        }
        RolloutStep::Unable { view, reason } => {
            state.update_hooks(host, Some(group), |participant| {
                participant.give_up(view, reason, facts.has_own_fault);
                let is_setback = facts.has_own_fault && facts.pace.is_some();
                participant.attempt.setback = is_setback.then(|| Setback {
                    reason: reason.clone(),
                    seconds: 0,
                });
            });
        }
        RolloutStep::Leave => {}
    }
}

/// Returns whether the request of `host` to apply `view` is for a first install that needs no turn.
fn needs_no_turn(rollout: &Rollout, host: &str, view: &View, condition: Condition) -> bool {
    let participant = &rollout.participants[host];
    match condition {
        Condition::Working => false,
        Condition::New => !rollout.is_ahead_of_fleet(participant, view),
        // A host confirms its permission in the middle of an install, as after `prepare`.
        Condition::Unfinished => {
            let began_without_turn = participant.has_open_attempt()
                && !participant.has_turn()
                && participant.priority == Priority::Normal;
            let last_good = rollout.find_last_good(participant);
            let is_good = rollout.is_known_good(view)
                || last_good.is_some_and(|good| good.has_values_of(view));
            participant.hook.is_new && began_without_turn && is_good
        }
    }
}

fn enqueue(
    state: &mut FleetState,
    step: &HostRequest<'_>,
    mut request: TurnRequest,
    condition: Condition,
) {
    let Some(mut participant) = state.participant(step.host, step.group).cloned() else {
        return;
    };
    let availability = state.availability(step.host, &participant.hook);
    let rollout = state.rollouts.entry(step.group.clone()).or_default();

    if let Some(earlier) = &participant.request {
        request.ticket = earlier.ticket;
    } else if participant.hook.must_prepare
        && participant.is_changing()
        && condition == Condition::Working
    {
        // The hook has started again in its turn, as it does when `prepare` creates an owner. Keep
        // it first, so that no other host prepares before this one has tried the result.
        request.ticket = Ticket::new(0);
    }
    if let Some(wanted) = &request.wanted
        && condition != Condition::Unfinished
    {
        participant.wait(wanted);
    }
    participant.request = Some(request);

    // A host that returns from a drain normally gets its turn before other hosts (`CatchingUp`).
    // Drop that priority if the host cannot apply the current keys now, so that other hosts do not
    // wait for it.
    let is_halted = condition != Condition::Unfinished
        && rollout
            .find_prohibition(step.host, &participant, availability)
            .is_some();
    if participant.priority == Priority::CatchingUp
        && (is_halted || rollout.is_paused_for(&participant) || participant.set_aside().is_some())
    {
        participant.stop_going_first();
    }
    rollout
        .participants
        .insert(step.host.to_owned(), participant);
}

/// Lets a host begin the change that it has requested. The host gets a turn, unless it has no
/// running service to disrupt.
fn grant(state: &mut FleetState, step: &HostRequest<'_>, view: &View) {
    let &HostRequest { group, host, .. } = step;
    let Some(mut participant) = state.participant(host, group).cloned() else {
        return;
    };

    // Keep the existing turn for an interrupted or retried change, because it lists the instances
    // that were working before the first attempt.
    let continues_turn = participant.has_open_attempt() || participant.has_failed_with(view);
    let is_edit = participant.is_edit(view);
    let turn = if participant.is_idle() {
        None
    } else if participant.has_turn() && continues_turn {
        participant.turn().map(|turn| Turn {
            is_edit,
            ..turn.clone()
        })
    } else {
        note_peers(state, step.evidence, host);
        let affected = state.affected_instances(host, &participant.hook);
        let is_repair = is_repair(state, &state.rollouts[group], host, &participant);
        Some(Turn {
            revision: state.next_revision(),
            holder: step.daemon,
            is_edit,
            availability: if is_repair {
                Availability::Down
            } else {
                rate_before_turn(state, step, &participant)
            },
            working: affected
                .filter(|(_, instance)| instance.health.may_be_working())
                .map(|(key, _)| key.clone())
                .collect(),
            stage: TurnStage::default(),
            is_repair,
            is_primary: state.has_primary(host, &participant.hook),
        })
    };

    participant.begin(view, turn);
    participant.attempt.began.at = step.evidence.observed.unix_time;
    // Bump the revision on every grant, so that any request that the host sent before this grant is
    // rejected as outdated.
    participant.revision = state.next_revision();

    let rollout = state.rollouts.entry(group.clone()).or_default();
    if participant.installed.files == Files::Intact {
        participant.installed.rollback_index =
            rollout.find_proven().map_or(0, |proven| proven.index);
    }
    rollout.participants.insert(host.to_owned(), participant);
    rollout.start();
    if rollout
        .recovery_failure
        .as_ref()
        .is_some_and(|first| view.index > first.view.index && !view.has_values_of(&first.view))
    {
        rollout.recovery_failure = None;
    }
}

/// Returns the availability of the host's services before its turn. The result tells the host
/// whether its baseline needs a run of `verify`.
fn rate_before_turn(
    state: &FleetState,
    step: &HostRequest<'_>,
    participant: &Participant,
) -> Availability {
    let &HostRequest { group, host, .. } = step;
    let has_own_fault = participant.is_broken() && participant.set_aside().is_some();
    let has_instance = state
        .affected_instances(host, &participant.hook)
        .next()
        .is_some();

    // Without an announced service, the hook's last attempt is the only sign of health. Count the
    // host as down if it has not recovered from a failure for which no change was blamed.
    if has_own_fault && !has_instance {
        return Availability::Down;
    }

    // After `host forget`, only `verify` can show that a service is down. Ask for that test, so
    // that such a host does not halt the values that the fleet runs.
    let is_unknown = participant.has_unknown_success() && !has_instance;
    let wants_good_values = participant
        .wanted()
        .is_some_and(|wanted| state.rollouts[group].is_known_good(wanted));
    if is_unknown && wants_good_values && participant.hook.is_edited != Some(true) {
        return Availability::Degraded;
    }

    // Report `Degraded` for a service that is up but failed recently, because it could be
    // crash-looping. The hook then runs `verify` before the change, so that an existing fault is
    // not blamed on the change.
    let availability = state.availability(host, &participant.hook);
    let has_just_recovered = participant.is_losing_service() || participant.has_failed_repair();
    if availability == Availability::Up && has_just_recovered {
        return Availability::Degraded;
    }
    availability
}

/// Lists the passed turns of a host that have brought it a change which still awaits its outcome.
fn list_unjudged_turns(state: &FleetState, group: &Group, installed: &Installed) -> Vec<Began> {
    let mut turns: Vec<Began> = state
        .list_changes_in_progress()
        .filter(|(_, change)| change.covers(group))
        .filter_map(|(_, change)| installed.find_turn_after(change.since))
        .collect();
    turns.dedup();
    turns
}

/// Records that a host has successfully applied the keys in `view`. If this completes a change that
/// the host had begun, starts monitoring its services for later failures.
fn record_pass(state: &mut FleetState, step: &HostRequest<'_>, view: &View, facts: &HookFacts) {
    let &HostRequest { group, host, .. } = step;
    let Some(before) = state.participant(host, group).cloned() else {
        return;
    };
    let availability = state.availability(host, &before.hook);
    let mut participant = before.clone();
    participant.pass(view);
    participant.note_restart(facts.restarted.as_ref());
    let owes_restart = participant.owed_restart().is_some();

    let has_changed = before.has_open_attempt() && before.attempt.view.content == view.content;
    let turn = before.turn();
    let had_own_fault = turn.is_some_and(|turn| turn.is_repair)
        || had_own_crash_loop(state, step.evidence, (host, group), facts);
    let had_halted_values = state.rollouts[group]
        .halts()
        .any(|halt| before.has_passed_with(&halt.view));
    // The previous values took a service down, and the new values render the same files.
    let inherits_halted_files = had_halted_values && !before.has_passed_with(view);
    // The halt for a rejected change covers older values too, so it leaves no record of their failure.
    let may_hide_loss = before.phase() == Phase::Rejected && !had_halted_values;
    let was_edit = turn.is_some_and(|turn| turn.is_edit);

    let installed = &mut participant.installed;
    if has_changed {
        installed.unjudged = list_unjudged_turns(state, group, installed);
        installed.began = before.attempt.began;
        installed.watch = None;
        installed.former_roles.clear();
        installed.was_repaired = had_own_fault;
        participant.attempt.setback = None;

        // `participant.pass` has just marked the current hook file as successfully applied. Undo
        // that if the file was edited during the turn, because the edit is still untested.
        if before.has_edited_file() && turn.is_some() && !was_edit {
            installed.file.clone_from(&before.installed.file);
        }
    } else if let Some(Watch::Down {
        key,
        was_working: true,
    }) = &before.installed.watch
        && (inherits_halted_files || may_hide_loss)
    {
        // Treat the service as newly failed, so that the rollout halts for the values in `view`
        // unless the service recovers.
        installed.watch = Some(Watch::Lost {
            keys: vec![key.clone()],
            lost: key.clone(),
            is_shared: false,
        });
    }

    // Monitor the host after each turn. Even one that replaced no file may have disturbed a service.
    if before.has_open_attempt() && installed.watch.is_none() {
        installed.watch = begin_watch(state, host, &before);
    }

    let rollout = state.rollouts.entry(group.clone()).or_default();
    // A first install of the last good values says nothing about the change that is rolling out, or
    // that has been proven meanwhile.
    let is_outdated = rollout
        .find_proven()
        .is_some_and(|good| view.index < good.index);
    let is_first_install = turn.is_none() && before.installed.passed.is_none();
    let has_joined = is_first_install && (rollout.is_proven(view) || is_outdated);
    rollout.participants.insert(host.to_owned(), participant);
    rollout.reconsider_halt(host, &before, view);

    // A change is first tried on one host at a time. Allow up to `at-once` hosts only after this
    // host has applied the change and all of its services are up, which shows that the change
    // works.
    //
    // A site's host that has only run its checks shows nothing about the restarts of the others, and
    // neither does a repaired host, whose later failure would not halt the change.
    let is_evidence = has_changed && !had_own_fault && (facts.has_held || facts.pace.is_none());
    if is_evidence && availability == Availability::Up && !owes_restart && !has_joined {
        rollout.widen(view, was_edit);
        if facts.has_held {
            rollout.remember_proven_files(before.hook.identify_files(view));
        }
        if rollout
            .recovery_failure
            .as_ref()
            .is_some_and(|first| first.host == host)
        {
            rollout.recovery_failure = None;
        }
    }
}

fn begin_watch(state: &FleetState, host: &str, participant: &Participant) -> Option<Watch> {
    let turn = participant.turn();
    let keys: Vec<String> = state
        .affected_instances(host, &participant.hook)
        .filter(|(key, instance)| {
            instance.health.is_announced() || turn.is_some_and(|turn| turn.working.contains(key))
        })
        .map(|(key, _)| key.clone())
        .collect();

    if !keys.is_empty() {
        Rule::ObserveUpdated
            .applies()
            .then_some(Watch::Observing { keys })
    } else if state.availability(host, &participant.hook) == Availability::Down {
        Some(Watch::Returning)
    } else {
        None
    }
}
