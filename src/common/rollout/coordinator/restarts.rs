//! Begins restarts, and decides their outcomes.
//!
//! Each host that is registered at the time of the request *owes* the restart until it reports that
//! restart's ID. Such a host asks for an ordinary turn, so all rules of turns apply.

use oxetcd_fleet::rollout::advice::format_resume;
use oxetcd_fleet::rollout::change::check_restart;
use oxetcd_fleet::rollout::state::{FleetState, Rollout};
use oxetcd_fleet::rollout::{
    AutomaticUndo, ChangeOutcome, Group, HostRestart, Refusal, Restart, RestartRequest,
};

use super::focus::Focus;
use super::listing::find_service_fault;

/// The number of restarts of one rollout whose outcomes are kept.
const RESTARTS_MAX: usize = 16;

/// Asks all present hosts of a rollout to run their hook's command.
pub(super) fn begin(state: &mut FleetState, request: &RestartRequest) -> Result<(), Refusal> {
    check_restart(request)?;
    let RestartRequest { group, id } = request;
    if state.find_restart(id).is_some() {
        return Ok(());
    }

    let revision = state.next_revision();
    let rollout = state.rollouts.get_mut(group).ok_or(Refusal::Unknown)?;
    if let Some(objection) = find_objection(group, rollout) {
        return Err(Refusal::CannotRestart(objection));
    }

    let restart = Restart {
        id: id.clone(),
        outcome: ChangeOutcome::InProgress,
    };
    rollout.restarts.insert(0, restart);
    rollout.restarts.truncate(RESTARTS_MAX);
    rollout.participants.update_all(|participant| {
        participant.allow_retry();
        participant.restart = Some(HostRestart {
            id: id.clone(),
            is_done: false,
        });
    });

    // Treat the restart as an untried change, because it may load a new program or library.
    rollout.narrow();
    rollout.proven_files.clear();
    rollout.probe = revision;
    Ok(())
}

/// Updates the outcomes of the restarts that have not ended.
pub(super) fn observe(state: &mut FleetState, focus: Focus<'_>) {
    let before = state.clone();

    for (group, rollout) in focus.list_rollouts(&before) {
        let Some(latest) = rollout.restarts.first() else {
            continue;
        };
        if latest.outcome == ChangeOutcome::Succeeded {
            continue;
        }

        // A failed restart can still succeed, because it continues when its halt ends.
        let outcome = judge(&before, rollout);
        if outcome == ChangeOutcome::InProgress || outcome == latest.outcome {
            continue;
        }

        // The latest restart also does the work of the unfinished ones before it.
        for restart in &mut state.rollouts[group].restarts {
            if restart.id == latest.id || restart.outcome == ChangeOutcome::InProgress {
                restart.outcome = outcome.clone();
            }
        }
    }
}

fn find_objection(group: &Group, rollout: &Rollout) -> Option<String> {
    let name_hosts = |has_command: Option<bool>| {
        let hosts = rollout.participants.iter();
        let matching = hosts.filter(|(_, participant)| participant.hook.has_command == has_command);
        Vec::from_iter(matching.map(|(host, _)| host.as_str())).join(", ")
    };

    let old = name_hosts(None);
    if !old.is_empty() {
        return Some(format!(
            "the hook service on {old} has not said whether it has a `command`; upgrade it and restart etcd-hooks, or run etcdctl host forget for a host that is gone"
        ));
    }

    let without_command = name_hosts(Some(false));
    if !without_command.is_empty() {
        return Some(format!("the hook has no `command` on {without_command}"));
    }

    let halt = rollout.active_halt()?;
    Some(format!(
        "the rollout is halted by a failure on {}; undo the change that etcdctl rollout status names, or remove the cause and run {}",
        halt.host,
        format_resume(group)
    ))
}

fn judge(state: &FleetState, rollout: &Rollout) -> ChangeOutcome {
    let mut has_failed = rollout.active_halt().is_some();
    let mut is_pending = false;
    let mut has_hosts = false;

    for (host, participant) in &rollout.participants {
        let Some(restart) = &participant.restart else {
            continue;
        };
        has_hosts = true;

        if !restart.is_done {
            let failure = participant.failure();
            has_failed |=
                failure.is_some_and(|failure| failure.set_aside.is_some() && !failure.may_retry);
            is_pending = true;
        } else if let Some(fault) = find_service_fault(state, host, participant) {
            has_failed |= fault.is_final;
            is_pending = true;
        }
    }

    if has_failed || !has_hosts {
        ChangeOutcome::Failed {
            suspects: Vec::new(),
            undo: AutomaticUndo::NotRequested,
        }
    } else if is_pending {
        ChangeOutcome::InProgress
    } else {
        ChangeOutcome::Succeeded
    }
}
