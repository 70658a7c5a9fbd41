//! The verdicts, and the rule for a single change.

use std::collections::BTreeSet;

use oxetcd_fleet::history::ByteString;
use oxetcd_fleet::rollout::state::ChangeRecord;
use oxetcd_fleet::rollout::{ChangeOutcome, ChangeProgress, HookStage, Suspect};

use super::job::{ChangeRole, Question};
use super::keys::Reversal;
use super::values::ValueLoss;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeVerdict {
    Waiting(Question),
    /// All hosts run the keys, apart from those that are silent or drained.
    InForce,
    /// Only these hosts are faulty, and nothing shows that the change is to blame.
    InForceExcept(BTreeSet<String>, ChangeFault),
    Failed(ChangeFault),
}

/// The reason why the keys are not in force on all hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeFault {
    /// The change that decides the job has failed, was superseded, has not ended in time, or has left a unit crashed.
    Change(u64),
    /// The hosts have finished, but the change `by` has undone the awaited change.
    Undone {
        id: u64,
        by: u64,
    },
    /// A change that has other keys of the file was taken back, or has not ended in time.
    OtherChange(u64),
    /// Hooks that lack awaited keys have failed, or have not caught up in time.
    Lagging {
        is_overdue: bool,
    },
    /// A halt keeps hosts from applying the present keys.
    Halted,
    /// The hosts have finished, but with other values than the awaited ones.
    Reversed(Vec<Reversal>),
    /// All hosts are silent or drained.
    Unconfirmed,
    LostValue(ByteString, ValueLoss),
    /// Instances stay down.
    Instances,
}

impl ChangeVerdict {
    pub fn into_fault(self) -> Option<ChangeFault> {
        match self {
            Self::InForceExcept(_, fault) | Self::Failed(fault) => Some(fault),
            Self::Waiting(_) | Self::InForce => None,
        }
    }
}

/// Returns the verdict on change `id` by itself.
pub(super) fn judge_change(id: u64, progress: &ChangeProgress) -> ChangeVerdict {
    let failed = ChangeVerdict::Failed(ChangeFault::Change(id));

    match &progress.outcome {
        Some(ChangeOutcome::InProgress) => {
            ChangeVerdict::Waiting(Question::Change(id, ChangeRole::Own))
        }
        Some(ChangeOutcome::Succeeded) if progress.crashed_on.is_empty() => ChangeVerdict::InForce,
        Some(ChangeOutcome::Succeeded) => {
            ChangeVerdict::InForceExcept(progress.crashed_on.clone(), ChangeFault::Change(id))
        }
        Some(ChangeOutcome::Failed { suspects, .. }) => {
            let is_suspect = suspects.contains(&Suspect::Change { id });
            match find_faulty_hosts(progress) {
                Some(hosts) if !is_suspect && !progress.is_undone() => {
                    ChangeVerdict::InForceExcept(hosts, ChangeFault::Change(id))
                }
                Some(_) | None => failed,
            }
        }
        Some(ChangeOutcome::Superseded { .. }) | None => failed,
    }
}

/// Lists the faulty hosts if change `id` is in force on all others. Otherwise the list is empty.
pub fn list_exceptions(id: u64, record: &ChangeRecord) -> Vec<String> {
    // Only a failure has exceptions, so spare the other records the list of all their hooks.
    if !matches!(record.outcome, ChangeOutcome::Failed { .. }) {
        return Vec::new();
    }

    match judge_change(id, &record.to_final_progress()) {
        ChangeVerdict::InForceExcept(hosts, _) => Vec::from_iter(hosts),
        ChangeVerdict::Waiting(_) | ChangeVerdict::InForce | ChangeVerdict::Failed(_) => Vec::new(),
    }
}

/// Returns the hosts that have failed, if some other host has applied the change, and no working host lacks it.
fn find_faulty_hosts(progress: &ChangeProgress) -> Option<BTreeSet<String>> {
    let hooks = || progress.hooks.iter();
    let faulty = hooks().filter(|hook| matches!(hook.stage, HookStage::Failed | HookStage::Unable));
    let faulty = BTreeSet::from_iter(faulty.map(|hook| hook.host.clone()));

    let others = || hooks().filter(|hook| !faulty.contains(&hook.host));
    let is_applied = others().any(|hook| hook.stage == HookStage::Applied);
    let is_held_back =
        others().any(|hook| hook.stage == HookStage::Halted || hook.stage.is_pending());

    if faulty.is_empty() || !is_applied || is_held_back {
        return None;
    }
    Some(faulty)
}
