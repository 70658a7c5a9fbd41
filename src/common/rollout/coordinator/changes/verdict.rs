//! Decides whether a key change has succeeded or failed across the fleet.
//!
//! If a hook fails and the change may be the cause, the change fails immediately. If the failure is
//! unrelated, the decision waits until all hooks have finished, because the change could still
//! break other hosts.

use std::collections::BTreeSet;
use std::time::Duration;

use oxetcd_fleet::rollout::history::UndoObjection;
use oxetcd_fleet::rollout::presence::SILENCE;
use oxetcd_fleet::rollout::state::{ChangeRecord, CoveredHooks, TrialState};
use oxetcd_fleet::rollout::{
    AutomaticUndo, ChangeOutcome, HookResult, HookStage, Supersession, Suspect,
};

use super::hooks::FleetHooks;
use super::suspects::Incident;
use super::victims::Victim;
use crate::coordinator::focus::Focus;
use crate::coordinator::observations::Evidence;
use crate::coordinator::rules::Rule;
use crate::coordinator::timers::{Timer, Timers};
use crate::coordinator::watch::LOSS_LIMIT;
use crate::verdict::{RESTART_GRACE, RETRY_GRACE};

/// The time after which the coordinator stops waiting for stalled hosts, and decides a key change's
/// outcome. A host is stalled if it sends no reports, or if it has applied the change but its
/// services are not yet healthy.
///
/// The limit leaves a failed service enough time to halt the rollout, so that the outcome can
/// report the halt.
const STALL_LIMIT: Duration = Duration::from_secs(120);

/// The inputs for deciding the outcome of a key change that hooks are still applying.
pub(super) struct Judge<'a> {
    pub(super) id: u64,
    pub(super) change: &'a ChangeRecord,
    pub(super) fleet: FleetHooks<'a>,
    pub(super) evidence: &'a Evidence<'a>,
}

/// The final outcome of a key change. `exceptions` lists the hooks that have not applied the
/// change.
pub(super) struct FinalOutcome {
    pub(super) outcome: ChangeOutcome,
    pub(super) exceptions: Vec<HookResult>,
}

/// A hook failure that could be due to the change being judged, with all of the failure's possible
/// causes.
struct Finding<'a> {
    incident: Incident<'a>,
    suspects: Vec<Suspect>,
    /// The reason why the change is not blamed for this failure, or `None` if it is blamed. The
    /// text is worded to follow "because" in a message.
    excuse: Option<&'static str>,
}

impl<'a> Judge<'a> {
    /// Returns the change's final outcome, or `None` while the change is still in progress.
    pub(super) fn decide(&self, timers: &mut Timers, focus: Focus<'_>) -> Option<FinalOutcome> {
        // A step that is no failure can only end a change as its last one. The next tick looks for failures.
        let is_timed = [Timer::LateReport(self.id), Timer::Victim(self.id)]
            .iter()
            .any(|timer| timers.is_running(timer));
        let is_routine =
            matches!(focus, Focus::Only(_)) && !is_timed && self.change.replacement.is_none();
        if is_routine && self.has_advancing_hook() {
            return None;
        }

        if self.awaits_report() && timers.elapsed(Timer::LateReport(self.id)) < SILENCE {
            return None;
        }

        let mut findings = self.list_findings();
        let mut victims = self.fleet.list_victims(self.change);
        let may_recover = victims.iter().any(|victim| !victim.has_failed_turn)
            && timers.elapsed(Timer::Victim(self.id)) < LOSS_LIMIT;
        if may_recover {
            victims.retain(|victim| victim.has_failed_turn);
        }
        findings.extend(
            victims
                .into_iter()
                .filter_map(|victim| self.examine_victim(victim)),
        );

        let is_blamed = findings.iter().any(|finding| finding.excuse.is_none());
        let is_reverted = self
            .change
            .replacement
            .is_some_and(|later| later.is_reversal);

        // Most decisions end here, so that a step of one host does not rate the whole fleet.
        if !is_blamed && !is_reverted && self.has_advancing_hook() {
            return None;
        }

        let mut results = self.fleet.rate_covered(self.change);
        self.give_up_on_stalled(&mut results, timers);
        // Test for a recovery last, or a crash loop would restart the timers of the other tests forever.
        if !is_blamed && !is_reverted && (!self.has_settled(&results, timers) || may_recover) {
            return None;
        }

        // Report each failed hook with its original error, even if it is now rolling back or has recovered.
        for Finding { incident, .. } in &findings {
            let failed = incident.hook.because(HookStage::Failed, &incident.reason);
            results.retain(|result| (&result.group, &result.host) != (&failed.group, &failed.host));
            results.push(failed);
        }

        let outcome = self.choose_outcome(&results, &findings);
        results.retain(|result| result.stage != HookStage::Applied);
        Some(FinalOutcome {
            outcome,
            exceptions: results,
        })
    }

    /// Returns whether the suspects of a halt since the change depend on a report that is late.
    fn awaits_report(&self) -> bool {
        self.change.covered.iter().any(|covered| {
            let Some(rollout) = self.fleet.state.rollouts.get(&covered.group) else {
                return false;
            };
            rollout.halts().any(|halt| {
                let hook = self.fleet.find(&covered.group, &halt.host);
                halt.view.index > self.change.since && hook.awaits_report_of(halt)
            })
        })
    }

    /// Returns whether a hook has yet to finish the change, and is not stalled.
    fn has_advancing_hook(&self) -> bool {
        // Begin at the end, because hooks tend to take their turns in the order of their names.
        self.change.covered.iter().rev().any(|covered| {
            covered.hosts.iter().rev().any(|host| {
                let result = self
                    .fleet
                    .find(&covered.group, host)
                    .rate(self.change.since);
                result.stage.is_pending() && !self.is_stalled(&result)
            })
        })
    }

    fn is_stalled(&self, result: &HookResult) -> bool {
        result.stage == HookStage::Observing
            || result.stage == HookStage::Waiting
                && self.fleet.find(&result.group, &result.host).is_unheard()
    }

    /// Stops waiting for the hooks that have not finished the change, once all of them have been
    /// stalled for `STALL_LIMIT`. There are two kinds of stalled hook:
    ///
    /// - A hook that has applied the change, but whose services are not known to be healthy, is
    ///   marked `Failed`.
    /// - A hook that has not begun the change, and whose host sends no reports, is marked `Silent`.
    fn give_up_on_stalled(&self, results: &mut [HookResult], timers: &mut Timers) {
        let pending = Vec::from_iter(
            results
                .iter_mut()
                .filter(|result| result.stage.is_pending()),
        );
        let are_stalled = pending.iter().all(|result| self.is_stalled(result));
        if !are_stalled || timers.elapsed(Timer::Stalled(self.id)) < STALL_LIMIT {
            return;
        }

        for result in pending {
            result.stage = if result.stage == HookStage::Observing {
                HookStage::Failed
            } else {
                HookStage::Silent
            };
        }
    }

    /// Returns whether the change's outcome can be decided, which requires all hooks to have
    /// finished with the change.
    fn has_settled(&self, results: &[HookResult], timers: &mut Timers) -> bool {
        let has_stage = |stage| results.iter().any(|result| result.stage == stage);
        let may_miss_hook = self.change.lacks_reports
            || self.fleet.reports.is_incomplete && has_stage(HookStage::Silent);
        // Let the grace of an unable hook pass beside the observation of a service, because a crash
        // loop would restart that grace forever.
        let delays_grace = |result: &HookResult| {
            if result.stage == HookStage::Observing {
                !has_stage(HookStage::Unable)
            } else {
                result.stage.is_pending()
            }
        };
        if !self.evidence.has_fresh_reports || may_miss_hook || results.iter().any(delays_grace) {
            return false;
        }

        let grace = self.choose_grace(results);
        timers.elapsed(Timer::Finished(self.id)) >= grace && !has_stage(HookStage::Observing)
    }

    /// Returns the time that the unsuccessful or removed hooks get to retry or restart.
    fn choose_grace(&self, results: &[HookResult]) -> Duration {
        let (unable, others): (Vec<_>, Vec<_>) = results
            .iter()
            .cloned()
            .partition(|result| result.stage == HookStage::Unable);
        let may_recover = |result: &HookResult| {
            let hook = self.fleet.find(&result.group, &result.host);
            !hook.has_lasting_fault(self.change.since)
        };
        let is_any_removed = others.iter().any(|hook| hook.stage == HookStage::Removed);

        if unable.iter().any(may_recover) {
            RESTART_GRACE
        } else if is_any_removed || !have_succeeded(&others) {
            RETRY_GRACE
        } else {
            Duration::ZERO
        }
    }

    fn choose_outcome(&self, results: &[HookResult], findings: &[Finding<'_>]) -> ChangeOutcome {
        let has_succeeded = have_succeeded(results);
        let Some(later) = self.change.replacement else {
            return if has_succeeded {
                ChangeOutcome::Succeeded
            } else {
                self.describe_failure(results, findings)
            };
        };

        // Report a failure if this change alone is blamed for breaking a hook, even though `later`
        // has overwritten some of its keys. The exception is a revert by `later`, which is handled
        // below.
        if !later.is_reversal && self.is_sole_suspect(findings) {
            return self.describe_failure(results, findings);
        }

        let has_own_values = |result: &HookResult| {
            let applied = self.fleet.find(&result.group, &result.host).applied_index();
            result.stage.is_left_out() || self.change.has_values_at(applied)
        };
        let has_failed_itself = findings
            .iter()
            .any(|finding| self.change.has_values_at(finding.incident.index));
        let was_abandoned = self
            .change
            .covered
            .iter()
            .any(|covered| covered.trial == TrialState::Abandoned);

        let result = if has_succeeded && results.iter().all(has_own_values) {
            return ChangeOutcome::Succeeded;
        } else if later.is_reversal {
            Supersession::Reverted
        } else if has_failed_itself || was_abandoned {
            Supersession::NeverPassed
        } else if has_succeeded {
            Supersession::LaterApplied
        } else {
            Supersession::LaterFailed
        };
        ChangeOutcome::Superseded {
            by: later.id,
            result,
        }
    }

    fn describe_failure(&self, results: &[HookResult], findings: &[Finding<'_>]) -> ChangeOutcome {
        let own = Suspect::Change { id: self.id };
        let is_sole_suspect = self.is_sole_suspect(findings);

        let suspects = if is_sole_suspect {
            BTreeSet::from([own])
        } else {
            findings
                .iter()
                .flat_map(|finding| finding.suspects.clone())
                .collect()
        };

        let objection = if self.change.was_restored {
            Some("the cluster was restored while it was in progress")
        } else if self
            .evidence
            .observed
            .history
            .find_change(self.id)
            .is_none()
        {
            Some("later changes have displaced it from the history")
        } else if self.change.replacement.is_some() {
            Some("a later change has replaced some of its values")
        } else if is_sole_suspect {
            None
        } else if findings.iter().any(|finding| finding.excuse.is_none()) {
            Some("it is not the only suspect")
        } else if let Some(finding) = findings.first() {
            finding.excuse
        } else if results.iter().any(|result| self.is_failed_removal(result)) {
            Some("only the removal of its old files has failed")
        } else if self.has_unobserved_loss() {
            Some("nothing shows that it has caused the loss of the service")
        } else if results.iter().all(|result| result.stage.is_left_out()) {
            Some("no host has tried it")
        } else {
            Some("it is not to blame for the faults of these hosts")
        };

        ChangeOutcome::Failed {
            suspects: Vec::from_iter(suspects),
            undo: self.decide_undo(objection),
        }
    }

    fn is_sole_suspect(&self, findings: &[Finding<'_>]) -> bool {
        findings.iter().any(|finding| {
            finding.excuse.is_none() && finding.suspects == [Suspect::Change { id: self.id }]
        })
    }

    /// Returns whether a hook has passed with the change, and then failed its deferred removals.
    fn is_failed_removal(&self, result: &HookResult) -> bool {
        let hook = self.fleet.find(&result.group, &result.host);
        hook.order().is_some_and(|order| order.owes_removals)
            && result.stage == HookStage::Failed
            && hook.applied_index() > self.change.since
            && hook.result().failure.is_some()
    }

    fn has_unobserved_loss(&self) -> bool {
        self.change.list_hooks().any(|(group, host)| {
            self.fleet
                .find(group, host)
                .find_unobserved_loss(self.change.since)
                .is_some()
        })
    }

    fn decide_undo(&self, objection: Option<&'static str>) -> AutomaticUndo {
        if !self.change.undo_on_failure {
            return AutomaticUndo::NotRequested;
        }

        let permission = match objection {
            Some(reason) => Err(UndoObjection(reason)),
            None => self.evidence.observed.history.check_undo(self.id),
        };
        match permission {
            Ok(()) => AutomaticUndo::Done,
            Err(UndoObjection(reason)) => AutomaticUndo::Declined {
                reason: reason.to_owned(),
            },
        }
    }

    fn list_findings(&self) -> Vec<Finding<'a>> {
        let mut findings = Vec::new();

        for covered in &self.change.covered {
            for incident in self.list_incidents(covered) {
                if (incident.baseline..incident.index).contains(&self.change.since) {
                    findings.extend(self.examine(covered, incident));
                }
            }
        }
        findings
    }

    fn list_incidents(&self, covered: &'a CoveredHooks) -> Vec<Incident<'a>> {
        let group = &covered.group;
        let mut incidents: Vec<_> = covered
            .hosts
            .iter()
            .filter(|host| !self.fleet.state.is_drained(host))
            .map(|host| self.fleet.find(group, host))
            .filter_map(|hook| {
                Incident::of_report(hook)
                    .or_else(|| Incident::of_load(hook, self.change.since))
                    .or_else(|| Incident::of_first_run(hook, self.change))
            })
            .collect();

        // Include halts that have ended, because they can be the only record of a failure. For
        // example, a halt ends at once if the keys changed again before the failure was reported.
        if let Some(rollout) = self.fleet.state.rollouts.get(group) {
            incidents.extend(
                rollout
                    .halts()
                    .map(|halt| Incident::of_halt(self.fleet, group, rollout, halt)),
            );
        }
        incidents
    }

    /// Blames this change for a victim, along with any other cause that the victim's own keys suggest.
    fn examine_victim(&self, victim: Victim<'a>) -> Option<Finding<'a>> {
        let incident = Incident::of_victim(victim, self.change);
        if !incident.is_trusted {
            return None;
        }

        let inquiry = incident.inquire(self.fleet.state, self.evidence.observed.history);
        let mut suspects = BTreeSet::from_iter(inquiry.suspects);
        suspects.insert(Suspect::Change { id: self.id });
        Some(Finding {
            incident,
            suspects: Vec::from_iter(suspects),
            excuse: None,
        })
    }

    /// Returns whether the hook's keys at `index` include a change that was later undone. A late
    /// report can mention its failure even after the undo has succeeded.
    fn was_undone(&self, covered: &CoveredHooks, index: u64) -> bool {
        if !Rule::NewerResult.applies() {
            return false;
        }

        let changes = &self.fleet.state.changes;
        changes.values().any(|change| {
            let undo = change.undone_by.and_then(|id| changes.get(&id));
            change.covers(&covered.group)
                && change.since < index
                && undo.is_some_and(|undo| index <= undo.since && undo.undone_by.is_none())
        })
    }

    /// Lists the possible causes of a hook's failure, and decides whether to blame this change.
    ///
    /// Returns `None` if the failure is obsolete: the hook was applying a change that has since
    /// been undone, so the hook will run again.
    fn examine(&self, covered: &CoveredHooks, incident: Incident<'a>) -> Option<Finding<'a>> {
        let inquiry = incident.inquire(self.fleet.state, self.evidence.observed.history);
        if inquiry.has_undone_change_at(incident.index) {
            return None;
        }

        let host = incident.hook.host;
        let was_failing = covered
            .earlier_failures
            .get(host)
            .is_some_and(|index| !inquiry.is_outdated(*index) && !self.was_undone(covered, *index));
        let mut suspects = inquiry.suspects;

        let excuse = if was_failing {
            suspects.retain(|suspect| !matches!(suspect, Suspect::Change { id } if *id >= self.id));
            Some("the hook was failing before the change")
        } else if !covered.hosts.contains(host) {
            Some("the failed hook is not one of those that watched its keys")
        } else if !incident.is_trusted && incident.hook.is_leaving() {
            Some("the failed host no longer has the service")
        } else if !incident.is_trusted {
            Some(
                "the failed host has not proven its name, or its role may not read the hook's keys",
            )
        } else {
            None
        };
        Some(Finding {
            incident,
            suspects,
            excuse,
        })
    }
}

/// Returns whether at least one hook applied the change, and every other hook either applied it or is exempt (e.g. drained).
fn have_succeeded(results: &[HookResult]) -> bool {
    let mut counted = results
        .iter()
        .filter(|result| !result.stage.is_left_out())
        .peekable();
    counted.peek().is_some() && counted.all(|result| result.stage == HookStage::Applied)
}
