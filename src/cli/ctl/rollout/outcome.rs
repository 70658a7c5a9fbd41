//! Formats the result of waiting for rollouts as text and as JSON.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use oxetcd_base::util::plural::counted;
use oxetcd_fleet::rollout::advice::format_host_command;
use oxetcd_fleet::rollout::{HookStage, ListedHost, ListedRollout, Overview, Phase};
use oxetcd_system::host::stderr;

use super::deadline::WaitDeadline;
use super::explain::{self, SilentHosts, describe, indent, name_phase, to_line};
use super::faults::describe_lost_instances;
use super::hooks::{
    DETAILED_FAILURES_MAX, HookLine, detail_hook, format_label, list_hosts_at, list_unregistered,
    name_stage, summarize_hook,
};
use super::status::list_notes;
use super::targets::{WaitTargets, has_halted_by_loss};
use crate::session::Session;
use crate::terminal::live::print_above;
use crate::{Exit, Output};

const UNCONFIRMED: &str = "has not confirmed its files";

/// The reason why waiting for a rollout has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitOutcome {
    /// Every host has applied the change, except hosts that are drained or have stopped reporting.
    Applied,
    /// A host has reported that the change failed.
    ///
    /// `is_proven` is true if the report was authenticated, or if access control is off. Otherwise
    /// the report could be forged, so it must not trigger an automatic undo.
    Halted {
        is_proven: bool,
    },
    /// Some hosts have faults that are not attributed to the change. All other hosts have applied the change.
    FaultyHosts,
    /// A hook has not applied the change, for one of two reasons:
    ///
    /// - The hook cannot begin, for example because its `verify` fails even before the change.
    /// - The hook has failed, and has no rollout to halt.
    FailedHooks,
    /// A later change has undone the awaited change, or has replaced it after a failure.
    Superseded,
    TimedOut,
}

/// The outcome of waiting for rollouts, with their final state and the failure message.
pub(crate) struct WaitReport {
    pub(crate) outcome: WaitOutcome,
    overview: Overview,
    targets: WaitTargets,
    /// The hosts that have stopped reporting. Fetched only if the wait has failed.
    silent: SilentHosts,
    failure: Option<String>,
    /// The cause of each halt, for display after the change has been undone. It omits the usual
    /// advice on ending the halt, which would be out of date by then.
    pub(crate) causes: Vec<String>,
}

impl WaitReport {
    pub(super) fn new(outcome: WaitOutcome, overview: Overview, targets: WaitTargets) -> Self {
        Self {
            outcome,
            overview,
            targets,
            silent: SilentHosts::default(),
            failure: None,
            causes: Vec::new(),
        }
    }

    /// Builds and stores the failure message, with `remarks` at its end. Does nothing if the wait
    /// succeeded.
    ///
    /// Set `has_host_list` if the caller prints the state of every host itself.
    pub(super) async fn explain(
        &mut self,
        session: &Session,
        deadline: &WaitDeadline,
        remarks: Vec<String>,
        has_host_list: bool,
    ) {
        let verdict = match self.outcome {
            WaitOutcome::Applied => return,
            WaitOutcome::Halted { .. } => "the rollout is halted".to_owned(),
            WaitOutcome::FaultyHosts => format!(
                "the rollout is complete except on {}; the change is not blamed",
                self.name_pending_hosts()
            ),
            WaitOutcome::FailedHooks => "not all hooks have applied the keys".to_owned(),
            WaitOutcome::Superseded => "the rollout is superseded".to_owned(),
            WaitOutcome::TimedOut => format!("the rollout is {}", deadline.describe()),
        };

        self.silent = SilentHosts::read(session, &self.overview.rollouts).await;
        let mut lines = vec![verdict];
        for rollout in &self.overview.rollouts {
            if let Some(halt) = &rollout.halt {
                let start = lines.len();
                lines.push(explain::summarize_halt(&rollout.group, halt));
                lines.extend(indent(
                    explain::describe_cause(session, rollout, halt).await,
                ));
                self.causes.extend_from_slice(&lines[start..]);
                lines.extend(indent(explain::list_remedies(rollout, halt)));
            }

            let hosts = rollout.hosts.iter();
            let hosts = hosts.filter(|host| {
                self.is_skipped(rollout, host) || self.targets.is_pending(rollout, host)
            });
            let notes = hosts.filter_map(|host| {
                let remedy = self.advise(rollout, host);
                // If the caller already prints every host's state, mention this host only if there
                // is a command to suggest.
                if has_host_list && remedy.is_empty() {
                    return None;
                }
                Some(self.describe_host(rollout, host) + &remedy)
            });
            let notes = notes.chain(list_notes(rollout, &self.silent));
            lines.extend(notes.map(|note| format!("{}: {note}", describe(&rollout.group))));
        }

        let unfinished = self.targets.list_unfinished_hooks(&self.overview);
        for (position, hook) in unfinished.into_iter().enumerate() {
            lines.push(summarize_hook(hook));
            if position < DETAILED_FAILURES_MAX {
                lines.extend(indent(detail_hook(session, hook, 0).await));
            }
        }

        lines.extend(describe_lost_instances(&self.overview));
        if self.outcome == WaitOutcome::TimedOut {
            lines.extend(self.silent.error.clone());
        }
        lines.extend(remarks);
        self.failure = Some(lines.join("\n"));
    }

    /// Removes the output of failed hook steps from the JSON result, because a step may have
    /// printed secret values.
    pub(super) fn hide_output(&mut self) {
        explain::hide_output(&mut self.overview.rollouts);
    }

    /// Formats one status line per host and hook. Hooks that take part in a rollout come first.
    pub(crate) fn format_hosts(&self) -> String {
        let mut text = String::new();
        for (rollout, host) in self.list_hosts() {
            let label = format_label(&self.overview, &rollout.group);
            text += &format!("{label}{}\n", self.describe_host(rollout, host));
        }

        for hook in list_unregistered(&self.overview, &self.targets.hooks) {
            let line = HookLine::new(hook);
            if !line.is_routine_load() {
                text += &line.format(&self.overview);
            }
        }
        text
    }

    pub(crate) fn to_json(&self) -> Value {
        let mut pending = Vec::new();
        let mut drained = Vec::new();
        for (rollout, host) in self.list_hosts() {
            if host.is_drained {
                drained.push(&host.name);
            } else if self.targets.is_pending(rollout, host) {
                pending.push(host.name.as_str());
            }
        }
        for hook in self.targets.list_unfinished_hooks(&self.overview) {
            pending.push(&hook.host);
        }

        let mut left_out = list_hosts_at(&self.targets.hooks, HookStage::is_left_out);
        left_out.retain(|host| !pending.contains(host));
        json!({
            "rollouts": self.overview.rollouts,
            "silent": self.silent.names,
            "complete": self.outcome == WaitOutcome::Applied,
            "pending": pending,
            "drained": drained,
            "leftOut": left_out,
            "hooks": list_unregistered(&self.overview, &self.targets.hooks),
        })
    }

    /// Returns whether a rollout that watches one of `keys` has halted. With access control on,
    /// only a halt by an authenticated host counts, because the result can trigger an automatic
    /// undo.
    pub(crate) fn is_halted_at(&self, keys: &[String]) -> bool {
        self.overview.rollouts.iter().any(|rollout| {
            rollout.halt.as_ref().is_some_and(|halt| halt.is_proven)
                && self.targets.is_halted(rollout)
                && keys.iter().any(|key| rollout.overlaps(key))
        })
    }

    /// Returns whether every hook was left out of the wait, for example because its host is
    /// drained. If so, no host has confirmed that the keys work.
    pub(crate) fn has_skipped_all(&self) -> bool {
        let hooks = &self.targets.hooks;
        !hooks.is_empty() && hooks.iter().all(|hook| hook.stage.is_left_out())
    }

    pub(crate) fn to_result(&self) -> Result<(), Exit> {
        match self.failure.as_deref() {
            Some(text) => Err(Exit::incomplete(text)),
            None => Ok(()),
        }
    }

    /// Prints the result of `rollout wait`. Returns an error if the wait has failed.
    pub(super) fn print(&self, output: Output) -> Result<(), Exit> {
        if self.failure.is_some() {
            // Ignore print errors. Returning a broken-pipe error would make etcdctl exit with
            // status 0, and so hide the rollout's failure.
            let _ = output.print_result("", &self.to_json());
            return self.to_result();
        }

        let mut text = String::new();
        for rollout in &self.overview.rollouts {
            let name = describe(&rollout.group);
            let (skipped, applied): (Vec<_>, Vec<_>) = rollout
                .hosts
                .iter()
                .partition(|host| self.is_skipped(rollout, host));
            text += &format!(
                "{name}: applied on {}\n",
                counted(applied.len(), "host", "hosts")
            );
            for host in skipped {
                text += &format!("{name}: {}\n", self.describe_host(rollout, host));
            }

            if let Some(note) = explain::describe_old_agents(rollout) {
                print_above(|| stderr::line(format_args!("etcdctl: warning: {name}: {note}")));
            }
        }

        if !self.overview.has_shared_queue {
            stderr::line(format_args!("etcdctl: warning: {}", explain::OLD_CLUSTER));
        }
        Ok(output.print_result(&text, &self.to_json())?)
    }

    pub(super) fn list_hosts(&self) -> Vec<(&ListedRollout, &ListedHost)> {
        let rollouts = self.overview.rollouts.iter();
        rollouts
            .flat_map(|rollout| rollout.hosts.iter().map(move |host| (rollout, host)))
            .collect()
    }

    fn name_pending_hosts(&self) -> String {
        let names: BTreeSet<String> = self
            .list_hosts()
            .into_iter()
            .filter(|(rollout, host)| self.targets.is_pending(rollout, host))
            .map(|(_, host)| to_line(&host.name))
            .collect();
        Vec::from_iter(names).join(", ")
    }

    fn is_skipped(&self, rollout: &ListedRollout, host: &ListedHost) -> bool {
        host.is_drained || self.targets.is_left_out(rollout, host)
    }

    fn describe_host(&self, rollout: &ListedRollout, host: &ListedHost) -> String {
        let name = to_line(&host.name);
        if !self.targets.is_pending(rollout, host) {
            let state = if host.is_drained {
                name_stage(HookStage::Drained)
            } else if self.targets.is_left_out(rollout, host) {
                name_stage(HookStage::Silent)
            } else if self.outcome == WaitOutcome::Superseded {
                "has a later change"
            } else {
                "applied"
            };
            return format!("{name}: {state}");
        }

        let phase = if host.is_held() {
            "held, since this cluster lacks its keys (restore a backup, or run etcdctl hook accept there)"
        } else if host.phase != Phase::Applied || host.waits_for.is_some() {
            name_phase(rollout, host)
        } else if host.has_turn {
            "has not reported since the restore"
        } else if self.targets.is_unconfirmed(rollout, host) {
            UNCONFIRMED
        } else if host.service_fault.is_some() {
            name_phase(rollout, host)
        } else if has_halted_by_loss(rollout, host) {
            "lost a service after the change"
        } else if host.state.is_empty() {
            "cannot be checked without permission for all keys of the hook"
        } else {
            "has not asked for a turn"
        };

        let notes = [
            self.silent.has(&host.name).then_some("silent"),
            Some(phase),
            (host.phase != Phase::Applied && self.is_unresponsive(rollout, host))
                .then_some(UNCONFIRMED),
            host.has_turn.then_some("has the turn"),
            host.set_aside.as_ref().map(|_| "set aside"),
        ];
        let notes = Vec::from_iter(notes.into_iter().flatten()).join(", ");
        let reason = (host.reason.as_deref()).map(|text| format!(" ({})", to_line(text)));
        format!("{name}: {notes}{}", reason.unwrap_or_default())
    }

    /// Returns whether the wait timed out before `host` confirmed that it had reread its keys. The
    /// phase shown for such a host could be stale.
    ///
    /// Returns false if the host has a rollout turn, or if its hook is paused.
    fn is_unresponsive(&self, rollout: &ListedRollout, host: &ListedHost) -> bool {
        self.outcome == WaitOutcome::TimedOut
            && !host.has_turn
            && !host.is_held()
            && self.targets.is_unconfirmed(rollout, host)
    }

    /// Suggests commands for diagnosing or skipping `host`, if the host is stuck and etcdctl has
    /// given up waiting. Returns an empty string in all other cases.
    fn advise(&self, rollout: &ListedRollout, host: &ListedHost) -> String {
        let has_no_known_cause = host.waits_for.is_none()
            && !host.has_turn
            && !host.is_held()
            && host.set_aside.is_none()
            && host.service_fault.is_none()
            && rollout.halt.is_none();
        let is_stuck = self.silent.has(&host.name)
            || self.is_unresponsive(rollout, host)
            || has_no_known_cause;
        let has_given_up = matches!(
            self.outcome,
            WaitOutcome::TimedOut | WaitOutcome::FailedHooks
        );
        if !has_given_up || self.is_skipped(rollout, host) || !is_stuck {
            return String::new();
        }

        let (purpose, verb) = if self.overview.has_shared_queue && !self.silent.has(&host.name) {
            ("to take it out of service and go on", "drain")
        } else {
            ("if it is gone for good", "forget")
        };
        format!(
            "\n  to find the cause: {}\n  {purpose}: {}",
            format_host_command("show", &host.name),
            format_host_command(verb, &host.name)
        )
    }
}
