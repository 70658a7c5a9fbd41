//! Formats the progress of a change that `etcdctl` is waiting for, as text and as JSON.

use serde_json::{Value, json};

use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::report::phrases::{tells_of_denied_read, tells_of_foreign_file};
use oxetcd_fleet::rollout::advice::format_host_command;
use oxetcd_fleet::rollout::{
    AutomaticUndo, ChangeOutcome, ChangeProgress, Group, HookResult, HookStage, ListedHalt,
    ListedRollout, Overview, Phase, Supersession, Suspect,
};

use super::deadline::WaitDeadline;
use super::explain::{self, SilentHosts, describe, name_phase, to_line};
use super::faults::describe_lost_instances;
use super::hooks::{
    DETAILED_FAILURES_MAX, HookLine, RETIRED, detail_hook, find_participant, find_rollout,
    format_lines, list_hosts_at, merge_lines, name_stage, to_wait_json,
};
use super::status::list_notes;
use super::suspects::{describe_suspects, read_change};
use crate::frame::session::Session;
use crate::frame::site_names::find_service;

/// The state of an awaited change at the last poll: the progress of its hooks, and the related rollouts.
pub(crate) struct FollowedChange {
    pub(crate) id: u64,
    pub(crate) progress: ChangeProgress,
    pub(crate) overview: Overview,
    /// The error of the last poll, if the wait timed out without a response from the cluster.
    pub(super) last_error: Option<String>,
    /// The lines that have explained failures during the wait.
    pub(super) printed_causes: Vec<String>,
}

impl FollowedChange {
    pub(crate) fn new(id: u64) -> Self {
        Self {
            id,
            progress: ChangeProgress {
                outcome: Some(ChangeOutcome::InProgress),
                ..ChangeProgress::default()
            },
            overview: Overview::default(),
            last_error: None,
            printed_causes: Vec::new(),
        }
    }

    pub(crate) fn has_succeeded(&self) -> bool {
        self.progress.outcome == Some(ChangeOutcome::Succeeded)
            && self.progress.crashed_on.is_empty()
    }

    pub(crate) fn is_undone_by_cluster(&self) -> bool {
        let outcome = self.progress.outcome.as_ref();
        outcome.is_some_and(ChangeOutcome::is_undone_automatically)
    }

    /// Returns whether it is too early to know which hooks the change affects.
    pub(super) fn awaits_confirmation(&self) -> bool {
        // Look for a host that was asked to reread its keys, and has not confirmed doing so.
        let is_unconfirmed = |rollout: &ListedRollout| {
            rollout
                .hosts
                .iter()
                .any(|host| !host.is_drained && host.confirmed < rollout.probe)
        };
        self.progress.hooks.is_empty() || self.overview.rollouts.iter().any(is_unconfirmed)
    }

    fn list_steps(&self) -> Vec<HookLine<'_>> {
        self.progress
            .hooks
            .iter()
            .map(|hook| self.to_step(hook))
            .collect()
    }

    /// Lists the hook states to print as progress lines. `previous` holds the results of the
    /// preceding poll, which are used to confirm a failure before it is shown.
    pub(super) fn list_live_steps(&self, previous: &[HookResult]) -> Vec<HookLine<'_>> {
        let mut steps = self.list_steps();
        if !self.progress.is_in_progress() {
            return steps;
        }

        // Avoid showing problems that may be left over from an earlier change:
        //
        // - Show a halted hook as "waiting", because the current change may still end the halt.
        // - Show a failed hook as "waiting" until two consecutive polls report the same failure.
        // - Show a site's service as "waiting" while it lacks the rights that the change grants.
        for (step, hook) in steps.iter_mut().zip(&self.progress.hooks) {
            let is_new_failure = hook.stage.is_failure() && !previous.contains(hook);
            let awaits_rights = find_service(&hook.group).is_some()
                && step.detail.is_some_and(tells_of_denied_read);
            if is_new_failure || awaits_rights || step.state == name_stage(HookStage::Halted) {
                step.state = name_stage(HookStage::Waiting);
                step.detail = None;
            }
        }
        steps
    }

    /// Formats the state of each hook on each host.
    pub(crate) fn format_hosts(&self) -> String {
        format_lines(&self.overview, self.list_final_steps())
    }

    /// Lists the states to print after the wait. Hooks that take part in a rollout come first.
    fn list_final_steps(&self) -> Vec<HookLine<'_>> {
        let mut lines = self.list_steps();
        lines.retain(|line| !line.is_routine_load());

        for rollout in &self.overview.rollouts {
            // A site can have many services that the change does not touch.
            if self.covers(&rollout.group) || rollout.group.to_site().is_some() {
                continue;
            }
            lines.extend(rollout.hosts.iter().map(|host| HookLine {
                group: &rollout.group,
                host: &host.name,
                state: if host.is_drained {
                    name_stage(HookStage::Drained)
                } else {
                    name_phase(rollout, host)
                },
                detail: host.reason.as_deref(),
                is_left_out: true,
            }));
        }

        lines.sort_by_key(|line| {
            let lacks_rollout = find_rollout(&self.overview, line.group).is_none();
            (lacks_rollout, line.group, line.host)
        });
        lines
    }

    pub(crate) async fn to_json(&self, session: &Session) -> Value {
        let hooks = &self.progress.hooks;
        let mut rollouts = self.overview.rollouts.clone();

        // An automatic undo ends the rollout's halt. Show that halt in the JSON output anyway,
        // because scripts read the cause of a failure from `halt`.
        if self.is_undone_by_cluster() {
            for rollout in &mut rollouts {
                let mut rollout_hooks = hooks.iter().filter(|hook| hook.group == rollout.group);
                if let Some(halt) = rollout_hooks.find_map(|hook| self.find_halt(hook)) {
                    rollout.halt = Some(halt.clone());
                }
            }
        }

        let mut json = to_wait_json(session, rollouts, hooks, self.has_succeeded()).await;
        json["change"] = json!(self.id);
        json["outcome"] = json!(self.progress.outcome);
        json["undoneBy"] = json!(self.progress.undone_by);
        json
    }

    /// Returns the details of a change that has not succeeded: the states of the hosts, with the
    /// causes of their failures. Also suggests remedies if the change is still in effect.
    pub(crate) async fn explain(&self, session: &Session, deadline: &WaitDeadline) -> Vec<String> {
        let mut lines = self.describe_hosts(session).await;
        if self.progress.is_in_progress() {
            lines.push(format!("the rollout is {}", deadline.describe()));
        }

        // The verdict already names the change itself.
        if self.suspects() != [Suspect::Change { id: self.id }] {
            let suspects = describe_suspects(session, self.suspects()).await;
            lines.extend(suspects.iter().map(|line| to_line(line)));
        }

        if self.is_in_effect() {
            lines.extend(self.list_remedies());
        }
        if self.progress.is_rolling_back {
            lines.push("a host was still rolling back when the time was over".to_owned());
        }
        if let Some(error) = &self.last_error {
            lines.push(format!("the last request failed: {error}"));
        }

        lines.extend(self.describe_replacement());
        lines
    }

    /// Returns whether the change is neither undone nor superseded. Only then does the current
    /// state of the rollouts describe this change.
    pub(crate) fn is_in_effect(&self) -> bool {
        !self.is_superseded() && !self.progress.is_undone()
    }

    fn is_undo_declined(&self) -> bool {
        matches!(
            self.progress.outcome,
            Some(ChangeOutcome::Failed {
                undo: AutomaticUndo::Declined { .. },
                ..
            })
        )
    }

    fn is_superseded(&self) -> bool {
        matches!(
            self.progress.outcome,
            Some(ChangeOutcome::Superseded { .. })
        )
    }

    fn suspects(&self) -> &[Suspect] {
        match &self.progress.outcome {
            Some(ChangeOutcome::Failed { suspects, .. }) => suspects,
            Some(_) | None => &[],
        }
    }

    fn is_suspect(&self) -> bool {
        self.suspects().contains(&Suspect::Change { id: self.id })
    }

    fn covers(&self, group: &Group) -> bool {
        self.progress.hooks.iter().any(|hook| hook.group == *group)
    }

    fn list_rollouts(&self) -> impl Iterator<Item = &ListedRollout> {
        self.overview
            .rollouts
            .iter()
            .filter(|rollout| self.covers(&rollout.group))
    }

    /// Returns the halt that a hook's failure has caused.
    fn find_halt(&self, hook: &HookResult) -> Option<&ListedHalt> {
        let rollout = find_rollout(&self.overview, &hook.group)?;
        let is_of_hook = |halt: &&ListedHalt| {
            halt.host == hook.host && Some(&halt.reason) == hook.reason.as_ref()
        };

        // Also search the ended halt if this change was undone or superseded, which can end the
        // halt that it caused. While the change is still in effect, an ended halt belongs to an
        // earlier change.
        if self.is_in_effect() {
            rollout.halt.iter().find(is_of_hook)
        } else {
            rollout
                .halt
                .iter()
                .chain(&rollout.ended_halt)
                .find(is_of_hook)
        }
    }

    /// Builds a hook's status line. If the hook has failed or is waiting in a rollout, shows the
    /// host's rollout phase and any reason for the wait.
    fn to_step<'a>(&'a self, hook: &'a HookResult) -> HookLine<'a> {
        let mut step = HookLine::new(hook);
        if self.is_retired(hook) {
            step.state = RETIRED;
            step.is_left_out = false;
        }

        if self.is_superseded() && hook.stage == HookStage::Applied {
            let is_reverted = matches!(
                self.progress.outcome,
                Some(ChangeOutcome::Superseded {
                    result: Supersession::Reverted,
                    ..
                })
            );
            step.state = if is_reverted {
                "superseded"
            } else {
                "has a later change"
            };
        }

        if self.is_undone_by_cluster() && hook.stage == HookStage::Applied {
            step.detail = step.detail.or(Some("before the undo"));
        }

        if self.is_in_effect()
            && let Some(rollout) = find_rollout(&self.overview, &hook.group)
            && let Some(host) = find_participant(&self.overview, hook)
        {
            let has_fault = host.phase.is_failure() || host.service_fault.is_some();
            if hook.stage == HookStage::Failed && has_fault {
                step.state = name_phase(rollout, host);
            } else if hook.stage == HookStage::Waiting && host.phase == Phase::Waiting {
                step.state = name_phase(rollout, host);
                step.detail = step.detail.or(host.wait_reason.as_deref());
            }
        }
        step
    }

    /// Returns whether the hook is a site's service that this change has retired on its host.
    fn is_retired(&self, hook: &HookResult) -> bool {
        if hook.stage != HookStage::Removed || hook.group.to_site().is_none() {
            return false;
        }

        // The hook is gone, so the host's source of hooks has the result.
        self.progress.hooks.iter().any(|source| {
            source.host == hook.host
                && source.changed == Some(true)
                && find_service(&source.group) == find_service(&hook.group)
        })
    }

    /// Says what has become of a change that has not succeeded, in words that follow "change 14".
    pub(crate) fn summarize(&self) -> String {
        let faulty = list_hosts_at(&self.progress.hooks, HookStage::is_failure);
        let names = to_line(&join_names(faulty.iter().copied()));
        let is_halted = self.list_rollouts().any(|rollout| rollout.halt.is_some());

        if self.progress.is_in_progress() {
            "is still in progress".to_owned()
        } else if self.is_superseded() {
            "is superseded".to_owned()
        } else if self.progress.outcome == Some(ChangeOutcome::Succeeded) {
            format!("is applied, but a unit has crashed on {names}")
        } else if self.progress.is_undone() {
            "failed and was undone".to_owned()
        } else if is_halted {
            "failed, and the rollout is halted".to_owned()
        } else if self.is_suspect() {
            "failed".to_owned()
        } else if faulty.is_empty() {
            "failed, because no host has applied it".to_owned()
        } else {
            format!("failed on {names}, but the change is not blamed")
        }
    }

    /// Lists the states of all hosts. It begins with the hooks that have failed or, if the wait has
    /// timed out, that are delaying the change, and explains those.
    async fn describe_hosts(&self, session: &Session) -> Vec<String> {
        let is_cause = |hook: &&HookResult| {
            let is_queued =
                find_participant(&self.overview, hook).is_some_and(|host| host.waits_for.is_some());
            let is_late = self.progress.is_in_progress() && hook.stage.is_pending() && !is_queued;
            is_late
                || matches!(
                    hook.stage,
                    HookStage::Failed | HookStage::RollingBack | HookStage::Unable
                )
        };

        // By default, show failures of any age, because a hook might have been failing since before
        // this change.
        let mut min_index = 0;
        if self.is_suspect() || self.is_superseded() {
            // This change is the suspected cause, or has been superseded. Failures that predate it
            // are then irrelevant, so hide their details.
            min_index = read_change(session, self.id)
                .await
                .map_or(0, |change| change.index);
        }

        let mut others = self.list_final_steps();
        for hook in self
            .progress
            .hooks
            .iter()
            .filter(|hook| self.is_overtaken(hook))
        {
            others.retain(|line| *line.group != hook.group || line.host != hook.host);
        }

        let mut entries = Vec::new();
        for (position, hook) in self.progress.hooks.iter().filter(is_cause).enumerate() {
            // The reason for a refused file is too long for the line of its host.
            let refusal = hook
                .reason
                .as_deref()
                .filter(|text| tells_of_foreign_file(text));
            let mut notes = Vec::from_iter(refusal.map(to_line));
            if position < DETAILED_FAILURES_MAX {
                let details = self.detail_cause(session, hook, min_index).await;
                notes.extend(self.omit_printed(details));
            }

            others.retain(|line| *line.group != hook.group || line.host != hook.host);
            entries.push((self.to_step(hook), notes));
        }

        entries.extend(others.into_iter().map(|line| (line, Vec::new())));
        merge_lines(&self.overview, entries)
    }

    /// Returns whether the undo has reached a hook without turns before its result for the change was
    /// known. The verdict then says what its host runs.
    fn is_overtaken(&self, hook: &HookResult) -> bool {
        let is_unfinished = matches!(hook.stage, HookStage::Waiting | HookStage::Changing);
        self.is_undone_by_cluster() && hook.phase.is_none() && is_unfinished
    }

    /// Removes the lines of a failure that were printed during the wait. A failed rollback or a
    /// late journal can add others.
    fn omit_printed(&self, mut details: Vec<String>) -> Vec<String> {
        let has_output = |lines: &[String]| lines.iter().any(|line| line.starts_with('|'));
        let had_output = has_output(&details);
        details.retain(|line| !self.printed_causes.contains(line));

        if had_output && !has_output(&details) {
            return vec!["its output is above".to_owned()];
        }
        details
    }

    async fn detail_cause(
        &self,
        session: &Session,
        hook: &HookResult,
        min_index: u64,
    ) -> Vec<String> {
        if self.progress.outcome == Some(ChangeOutcome::Succeeded) {
            let show = format_host_command("show", &hook.host);
            return vec![to_line(&format!("to find the cause: {show}"))];
        }

        if let Some(halt) = self.find_halt(hook) {
            let has_output = halt.output.is_some() || halt.is_output_withheld;
            let has_lost_service = halt.step.as_deref() == Some(ListedHalt::OBSERVATION);
            if !has_output && !has_lost_service {
                // The halt record lacks the failed command's output, so fetch the output from the
                // host's status report. That report can arrive after the halt was recorded.
                return omit_step(hook, detail_hook(session, hook, halt.index).await);
            }

            if hook.group.to_site().is_some() {
                return explain::describe_step(session, &hook.group, halt);
            }
            let output = explain::describe_output(session, &hook.group, halt);
            return output.iter().map(|line| to_line(line)).collect();
        }

        // Add no details if the hook succeeded but its service is down. The notes that are printed
        // for the whole rollout already describe the outage.
        let is_only_down = find_participant(&self.overview, hook)
            .is_some_and(|host| host.service_fault.is_some() && !host.phase.is_failure());
        if is_only_down {
            return Vec::new();
        }
        omit_step(hook, detail_hook(session, hook, min_index).await)
    }

    /// Describes what currently blocks this change's rollouts, with the commands that unblock them.
    fn list_remedies(&self) -> Vec<String> {
        let mut lines = Vec::new();

        for rollout in self.list_rollouts() {
            if let Some(halt) = &rollout.halt {
                let is_described = self
                    .progress
                    .hooks
                    .iter()
                    .any(|hook| self.find_halt(hook) == Some(halt));
                if !is_described {
                    lines.push(explain::summarize_halt(&rollout.group, halt));
                }

                // Whatever has prevented the automatic undo may also apply to a manual one.
                if self.is_undo_declined() {
                    lines.extend(explain::list_repairs(rollout, halt));
                } else {
                    lines.extend(explain::list_remedies(rollout, halt));
                }
            }

            for note in list_notes(rollout, &SilentHosts::default()) {
                lines.push(format!("{}: {note}", describe(&rollout.group)));
            }
        }

        lines.extend(describe_lost_instances(&self.overview));
        lines
    }

    /// Returns a message if a later change has superseded this change, or if a user has undone this
    /// change.
    fn describe_replacement(&self) -> Option<String> {
        let id = self.id;
        if let Some(undo) = self.progress.undone_by
            && !self.is_undone_by_cluster()
        {
            return Some(format!("change {id} was undone by change {undo}"));
        }

        let Some(ChangeOutcome::Superseded { by, result }) = self.progress.outcome else {
            return None;
        };
        Some(match result {
            Supersession::Reverted => format!("change {by} has reverted a value of change {id}"),
            Supersession::NeverPassed => {
                format!("change {id} did not pass before change {by} replaced its values")
            }
            Supersession::LaterFailed => format!(
                "change {by} has replaced values of change {id}, and a hook has failed since"
            ),
            Supersession::LaterApplied => format!("change {by} has replaced values of change {id}"),
        })
    }
}

/// Removes the first of the `details` of a hand-written hook's failure, if that line adds only its time to the reason.
fn omit_step(hook: &HookResult, mut details: Vec<String>) -> Vec<String> {
    if let (Some(first), Some(reason)) = (details.first(), &hook.reason)
        && first.starts_with("at ")
        && first.ends_with(reason.as_str())
        && hook.group.to_site().is_none()
    {
        details.remove(0);
    }
    details
}
