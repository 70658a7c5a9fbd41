//! Decides the verdict of a job.
//!
//! Each check returns `Ok` if it has passed, and otherwise the verdict. So the first check that
//! lacks an observation, or that fails, decides.

use std::collections::BTreeSet;
use std::time::Duration;

use oxetcd_fleet::rollout::{ChangeOutcome, ChangeProgress, HookStage, Supersession};

use super::change::{ChangeFault, ChangeVerdict, judge_change};
use super::instances::{choose_grace, list_down};
use super::job::{ChangeRole, Goal, Question};
use super::observations::JobObservations;
use super::values::find_lost_value;

/// The time that a failed hook gets to retry. The cluster does not say whether it will.
pub(crate) const RETRY_GRACE: Duration = Duration::from_secs(3);

/// The time that a hook which cannot begin gets to restart or reconnect.
pub(crate) const RESTART_GRACE: Duration = Duration::from_secs(20);

/// The longest wait for the reports with the leftovers of an undo. A host normally reports within two seconds.
const LEFTOVERS_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest wait for the reports that say what an ended change has done to each host.
const EFFECTS_TIMEOUT: Duration = Duration::from_secs(5);

type RuleResult = Result<(), ChangeVerdict>;

impl From<Question> for ChangeVerdict {
    fn from(question: Question) -> Self {
        Self::Waiting(question)
    }
}

impl From<ChangeFault> for ChangeVerdict {
    fn from(fault: ChangeFault) -> Self {
        Self::Failed(fault)
    }
}

/// Returns the verdict that follows from what a job has seen.
pub fn decide(seen: &JobObservations) -> ChangeVerdict {
    let checked = check_keys(seen)
        .and_then(|()| check_effects(seen))
        .and_then(|()| check_instances(seen));
    checked.err().unwrap_or(ChangeVerdict::InForce)
}

/// Returns the change whose outcome decides the job, once that change has ended or is overdue.
pub fn find_decisive_change(seen: &JobObservations) -> Option<u64> {
    let (id, _) = find_decisive(seen).ok()??;
    Some(id)
}

fn check_keys(seen: &JobObservations) -> RuleResult {
    let goal = seen.job.goal;
    if goal == Goal::Instances {
        return Ok(());
    }

    match find_decisive(seen)? {
        Some((id, progress)) => {
            check_change(seen, id, progress)?;
            if goal == Goal::File {
                check_other_changes(seen, id)?;
                check_lagging(seen)?;
            }
        }
        None => check_present_keys(seen)?,
    }

    if goal == Goal::File {
        check_values(seen)?;
    }
    Ok(())
}

/// Returns the job's own change if that has an outcome. It has none if no key differed, or if no
/// hook watches the changed keys. The first earlier change that does not succeed then takes its place.
fn find_decisive(seen: &JobObservations) -> Result<Option<(u64, &ChangeProgress)>, Question> {
    if let Some(own) = seen.job.change {
        let (id, progress) = seen.follow(own, ChangeRole::Own)?;
        if progress.outcome.is_some() || seen.job.goal == Goal::Outcome {
            return Ok(Some((id, progress)));
        }
    }

    let earlier = &seen.job.start.in_progress;
    for &adopted in earlier {
        let (id, progress) = seen.follow(adopted, ChangeRole::Adopted)?;
        match &progress.outcome {
            None | Some(ChangeOutcome::Succeeded) => {}
            // This loop comes to the superseding change too.
            Some(ChangeOutcome::Superseded { by, .. }) if earlier.contains(by) => {}
            Some(_) => return Ok(Some((id, progress))),
        }
    }
    Ok(None)
}

fn check_change(seen: &JobObservations, id: u64, progress: &ChangeProgress) -> RuleResult {
    let leftovers = Question::Leftovers(id);
    let waited = seen.measure_wait(leftovers);
    if progress.awaits_leftovers && waited < LEFTOVERS_TIMEOUT {
        return Err(leftovers.into());
    }
    if progress.awaits_effects && waited < EFFECTS_TIMEOUT {
        return Err(leftovers.into());
    }

    match judge_change(id, progress) {
        ChangeVerdict::InForce => match progress.undone_by {
            Some(by) if seen.job.goal == Goal::Undo => Err(ChangeFault::Undone { id, by }.into()),
            Some(_) | None => Ok(()),
        },
        // The change is overdue.
        ChangeVerdict::Waiting(_) => Err(ChangeFault::Change(id).into()),
        verdict @ (ChangeVerdict::InForceExcept(..) | ChangeVerdict::Failed(_)) => Err(verdict),
    }
}

/// Checks the changes from which the file has the values that the change `own` did not write.
fn check_other_changes(seen: &JobObservations, own: u64) -> RuleResult {
    for &id in &seen.job.start.in_progress {
        if !*seen.overlaps.get(&id).ok_or(Question::Overlap(id))? {
            continue;
        }

        let earlier = seen.find_ended(id, ChangeRole::OtherKeys)?;
        let was_withdrawn = matches!(
            earlier.outcome,
            Some(ChangeOutcome::Superseded {
                by,
                result: Supersession::Reverted | Supersession::NeverPassed,
            }) if by > own
        );
        if earlier.is_in_progress() || earlier.is_undone() || was_withdrawn {
            return Err(ChangeFault::OtherChange(id).into());
        }
    }

    let present = seen.present.as_ref().ok_or(Question::Present)?;
    for id in seen.list_concurrent(present) {
        if seen.find_ended(id, ChangeRole::OtherKeys)?.is_in_progress() {
            return Err(ChangeFault::OtherChange(id).into());
        }
    }
    Ok(())
}

/// Checks that each hook which has lacked a value of the file has caught up once.
fn check_lagging(seen: &JobObservations) -> RuleResult {
    if seen.list_lagging().is_empty() {
        return Ok(());
    }
    Err(judge_lag(seen, Question::Lagging))
}

/// Returns the verdict while hooks lack awaited values. `question` asks for their progress.
fn judge_lag(seen: &JobObservations, question: Question) -> ChangeVerdict {
    let stages = || seen.lagging_results().iter().map(|hook| hook.stage);
    let have_failed = stages().next().is_some() && stages().all(HookStage::is_failure);
    let grace = if stages().any(|stage| stage == HookStage::Unable) {
        RESTART_GRACE
    } else {
        RETRY_GRACE
    };

    let is_lasting = seen
        .lag
        .as_ref()
        .is_some_and(|lag| seen.measure_since(lag.pending_at) >= grace);
    if have_failed && is_lasting || seen.is_overdue(question) {
        let is_overdue = !have_failed;
        return ChangeFault::Lagging { is_overdue }.into();
    }
    question.into()
}

/// Checks that the hosts confirm the present keys, for a job that has no outcome to go by.
fn check_present_keys(seen: &JobObservations) -> RuleResult {
    if seen.job.allows_no_hooks {
        let present = seen.present.as_ref().ok_or(Question::Present)?;
        if present.hooks.is_empty() && !present.lacks_reports {
            return Ok(());
        }
    }

    let may_blame_other_job = seen.job.goal == Goal::File && !seen.is_overdue(Question::OtherJobs);
    let has_skipped_all = seen.keys.as_ref().is_some_and(|keys| keys.has_skipped_all);
    match judge_keys(seen) {
        ChangeVerdict::Waiting(question) => Err(question.into()),
        ChangeVerdict::InForce if has_skipped_all && seen.job.goal != Goal::Rollouts => {
            Err(ChangeFault::Unconfirmed.into())
        }
        ChangeVerdict::InForce => Ok(()),
        _ if may_blame_other_job => Err(Question::OtherJobs.into()),
        verdict @ (ChangeVerdict::InForceExcept(..) | ChangeVerdict::Failed(_)) => Err(verdict),
    }
}

/// Returns the verdict on the present keys by themselves.
pub fn judge_keys(seen: &JobObservations) -> ChangeVerdict {
    let Some(keys) = &seen.keys else {
        return judge_lag(seen, Question::Keys);
    };
    if keys.is_halted && (!keys.awaits_failed_host || seen.is_overdue(Question::Keys)) {
        return ChangeFault::Halted.into();
    }

    let unfinished = seen.lagging_results().iter();
    let hosts = BTreeSet::from_iter(unfinished.map(|hook| hook.host.clone()));
    let failure = ChangeFault::Lagging { is_overdue: false };
    if !hosts.is_empty() || keys.may_miss_hook {
        let verdict = judge_lag(seen, Question::Keys);
        if verdict != failure.clone().into() || !keys.has_only_faulty_hosts {
            return verdict;
        }
    }

    // The rollouts are complete, but that may be because the keys were taken back.
    match (&seen.reversals, seen.undo) {
        (None, _) => Question::Reversals.into(),
        (Some(reversals), _) if !reversals.is_empty() => {
            ChangeFault::Reversed(reversals.clone()).into()
        }
        _ if !hosts.is_empty() => ChangeVerdict::InForceExcept(hosts, failure),
        (_, Some((id, by))) => ChangeFault::Undone { id, by }.into(),
        (_, None) => ChangeVerdict::InForce,
    }
}

/// Checks that no value of the file was undone during the job, or replaced by a failed change.
fn check_values(seen: &JobObservations) -> RuleResult {
    let (differing, later) = seen.values.as_ref().ok_or(Question::Values)?;
    match find_lost_value(differing, later) {
        Some((key, loss)) => Err(ChangeFault::LostValue(key.clone(), loss).into()),
        None => Ok(()),
    }
}

fn check_effects(seen: &JobObservations) -> RuleResult {
    if !seen.job.lists_effects || seen.list_behind().is_empty() {
        return Ok(());
    }

    let effects = seen.effects.as_ref().ok_or(Question::Effects)?;
    let are_known = effects.iter().all(|hook| hook.changed.is_some());
    if !are_known && seen.measure_wait(Question::Effects) < EFFECTS_TIMEOUT {
        return Err(Question::Effects.into());
    }
    Ok(())
}

fn check_instances(seen: &JobObservations) -> RuleResult {
    if seen.job.instances.is_none() {
        return Ok(());
    }

    let question = Question::Instances;
    let view = seen.instances.as_ref().ok_or(question)?;
    if seen.measure_wait(question) < choose_grace(view, seen.is_overdue(question)) {
        return Err(question.into());
    }

    let down = list_down(view).into_iter();
    let hosts = BTreeSet::from_iter(down.map(|(_, host)| host.to_owned()));
    if hosts.is_empty() {
        return Ok(());
    }
    Err(ChangeVerdict::InForceExcept(hosts, ChangeFault::Instances))
}
