//! Carries out `--undo-on-failure` below cluster version 6, where the leader undoes no change.

use std::time::Duration;

use oxetcd_fleet::history::{PlannedChange, UndoRequest};
use oxetcd_fleet::rollout::ListedRollout;
use oxetcd_rollout::verdict::ChangeFault;

use super::report::ChangeReport;
use super::verb::Verb;
use crate::Exit;
use crate::rollout::explain::{describe_cause, indent, summarize_halt};
use crate::rollout::{AwaitedHooks, KeysReport, WaitDeadline, await_keys};
use crate::session::Session;

/// The change of an apply whose wait has failed.
pub(super) struct UnguardedChange<'a> {
    pub(super) session: &'a Session,
    pub(super) hooks: &'a AwaitedHooks,
    pub(super) id: u64,
    pub(super) plan: &'a PlannedChange,
    pub(super) limit: Option<Duration>,
}

impl UnguardedChange<'_> {
    /// Undoes the change if `verb` asks for that, and the change has halted a rollout. Returns the final error.
    pub(super) async fn conclude(
        &self,
        verb: Verb,
        waited: &KeysReport,
        exit: Exit,
        report: &mut ChangeReport,
    ) -> Exit {
        let id = self.id;
        if let Some(reason) = self.find_objection(verb, waited) {
            return exit.with_note(&format!(
                "change {id} was not undone{reason}; to take it back, run etcdctl undo {id}"
            ));
        }

        // Leave out the advice on ending the halt, which the undo outdates.
        let mut lines = vec![format!("change {id} has failed")];
        for rollout in &waited.keys.overview.rollouts {
            if let Some(halt) = &rollout.halt {
                lines.push(summarize_halt(&rollout.group, halt));
                lines.extend(indent(describe_cause(self.session, rollout, halt).await));
            }
        }

        if let Err(failure) = self.undo(report).await {
            return exit.with_note(failure.reason());
        }
        lines.push(format!("change {id} was undone, which has ended the halt"));
        Exit::incomplete(lines.join("\n"))
    }

    /// Returns the words that follow "was not undone", unless the change must be undone.
    fn find_objection(&self, verb: Verb, waited: &KeysReport) -> Option<&'static str> {
        // The report of a host that has not proven its name could be forged.
        let mut proven = Vec::from_iter(waited.keys.list_halted());
        proven.retain(|rollout| rollout.halt.iter().any(|halt| halt.is_proven));
        let has_changed_key = |rollout: &&ListedRollout| {
            let mut diffs = self.plan.keys.iter();
            diffs.any(|diff| rollout.overlaps(&diff.key.to_text()))
        };

        let undo_on_failure = true;
        if verb != (Verb::Apply { undo_on_failure }) {
            Some("")
        } else if proven.iter().any(has_changed_key) {
            None
        } else if waited.verdict != ChangeFault::Halted.into() {
            Some(", since no rollout is halted")
        } else if proven.is_empty() {
            Some(", since the failed host has not proven its name")
        } else {
            Some(", since the halt is about other keys")
        }
    }

    /// Undoes the change, and waits for the hosts to apply the undo.
    async fn undo(&self, report: &mut ChangeReport) -> Result<(), Exit> {
        let Self { session, id, .. } = *self;
        let explain =
            |state: String, exit: Exit| Exit::incomplete(format!("{state}: {}", exit.reason()));
        let request = UndoRequest {
            id,
            // Set `force`, because the cluster normally refuses an undo that removes all keys of a
            // prefix. Removing them is safe here: change `id` added those keys, and the hosts that
            // never applied the change are still running without them.
            force: true,
            message: "the rollout halted".to_owned(),
        };
        let undone = session.client.undo_change(&request).await;
        let change = undone
            .map_err(|error| explain(format!("the undo of change {id} failed"), error.into()))?;

        let settle = async {
            report.add_change("undo", &change, Some(id))?;
            let deadline = WaitDeadline::new(self.limit);
            let first = self.hooks.fetch_selected(session, &deadline).await?;
            let waited =
                await_keys(session, self.hooks, first, WaitDeadline::new(self.limit)).await?;
            let json = waited.to_json(session).await;
            report.add("undoWait", &waited.format_hosts(), json)?;
            waited.to_result()
        };
        let settled = settle.await;
        settled.map_err(|exit| explain(format!("change {id} was undone, but after that"), exit))
    }
}
