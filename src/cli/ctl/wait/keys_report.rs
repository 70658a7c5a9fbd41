//! Formats the verdict on the present keys as text and as JSON.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use oxetcd_base::util::plural::counted;
use oxetcd_fleet::rollout::advice::format_host_command;
use oxetcd_fleet::rollout::{HookStage, ListedHost, ListedRollout, Phase};
use oxetcd_rollout::verdict::{
    AwaitedKeys, ChangeFault, ChangeVerdict, Reversal, has_halted_by_loss,
};

use super::explain::{self, SilentHosts, describe, indent, name_phase, to_line};
use super::faults::describe_lost_instances;
use super::follow::explain_lagging;
use super::hooks::{HookLine, format_label, format_lines, name_stage, to_wait_json};
use super::keys_poller::KeysPoller;
use super::status::list_notes;
use crate::frame::session::Session;
use crate::{Exit, Output};

const UNCONFIRMED: &str = "has not confirmed its files";

const TIMED_OUT: ChangeVerdict = ChangeVerdict::Failed(ChangeFault::Lagging { is_overdue: true });

/// The verdict on the present keys, with the final state of their hosts.
pub(crate) struct KeysReport {
    pub(crate) verdict: ChangeVerdict,
    pub(crate) keys: AwaitedKeys,
    /// The hosts that have stopped reporting. Fetched only if the wait has failed.
    silent: SilentHosts,
    failure: Option<String>,
}

impl KeysReport {
    pub(super) async fn new(
        session: &Session,
        poller: KeysPoller<'_>,
        verdict: ChangeVerdict,
    ) -> Self {
        let mut report = Self {
            verdict,
            keys: poller.keys,
            silent: SilentHosts::default(),
            failure: None,
        };

        let mut remarks = Vec::from_iter(poller.remark);
        let summary = match &report.verdict {
            ChangeVerdict::InForce => return report,
            ChangeVerdict::InForceExcept(hosts, _) => {
                let names = Vec::from_iter(hosts.iter().map(|host| to_line(host))).join(", ");
                format!("the rollout is complete except on {names}; the change is not blamed")
            }
            ChangeVerdict::Failed(ChangeFault::Halted) => "the rollout is halted".to_owned(),
            ChangeVerdict::Failed(ChangeFault::Lagging { is_overdue: false }) => {
                "not all hooks have applied the keys".to_owned()
            }
            ChangeVerdict::Failed(ChangeFault::Reversed(reversals)) => {
                for Reversal { group, cause, .. } in reversals {
                    remarks.push(format!("{}: {}", describe(group), to_line(cause)));
                }
                "the rollout is superseded".to_owned()
            }
            ChangeVerdict::Failed(ChangeFault::Undone { id, by }) => {
                remarks.push(format!("change {id} was undone by change {by}"));
                "the rollout is superseded".to_owned()
            }
            ChangeVerdict::Failed(_) | ChangeVerdict::Waiting(_) => {
                format!("the rollout is {}", poller.deadline.describe())
            }
        };

        // An apply or an undo prints the state of every host before the error.
        let has_host_list = !poller.hooks.selection.is_named() && session.output != Output::Json;
        report.silent = SilentHosts::read(session, &report.keys.overview.rollouts).await;
        let causes = report.list_causes(session, has_host_list).await;
        report.failure = Some([vec![summary], causes, remarks].concat().join("\n"));
        report
    }

    /// Formats one status line per host and hook. Hooks that take part in a rollout come first.
    pub(crate) fn format_hosts(&self) -> String {
        let mut text = String::new();
        for (rollout, host) in self.keys.list_hosts() {
            let label = format_label(&self.keys.overview, &rollout.group);
            text += &format!("{label}{}\n", self.describe_host(rollout, host));
        }

        let others = self.keys.list_others().map(HookLine::new);
        let others = others.filter(|line| !line.is_routine_load());
        text + &format_lines(&self.keys.overview, others)
    }

    pub(crate) async fn to_json(&self, session: &Session) -> Value {
        let rollouts = self.keys.overview.rollouts.clone();
        let results = self.keys.list_results();
        let mut json = to_wait_json(session, rollouts, &results, self.failure.is_none()).await;
        json["hooks"] = json!(Vec::from_iter(self.keys.list_others()));
        json
    }

    pub(crate) fn to_result(&self) -> Result<(), Exit> {
        match self.failure.as_deref() {
            Some(text) => Err(Exit::incomplete(text)),
            None => Ok(()),
        }
    }

    /// Prints the result of `rollout wait`. Returns an error if the wait has failed.
    pub(crate) async fn print(&self, session: &Session) -> Result<(), Exit> {
        let json = self.to_json(session).await;
        if self.failure.is_some() {
            // Ignore print errors. Returning a broken-pipe error would make etcdctl exit with
            // status 0, and so hide the rollout's failure.
            let _ = session.output.print_result("", &json);
            return self.to_result();
        }

        let mut text = String::new();
        for rollout in &self.keys.overview.rollouts {
            let name = describe(&rollout.group);
            let (skipped, applied): (Vec<_>, Vec<_>) = rollout
                .hosts
                .iter()
                .partition(|host| self.keys.rate(rollout, host).is_left_out());
            text += &format!(
                "{name}: applied on {}\n",
                counted(applied.len(), "host", "hosts")
            );
            for host in skipped {
                text += &format!("{name}: {}\n", self.describe_host(rollout, host));
            }
        }

        text += &self.summarize_others();
        session.output.print_report(&text, &json)
    }

    /// Formats the result of a successful wait for the hooks that take no turns.
    fn summarize_others(&self) -> String {
        let mut results = BTreeMap::<_, Vec<_>>::new();
        let others = self.keys.list_others().map(HookLine::new);
        for line in others.filter(|line| !line.is_routine_load()) {
            results.entry(line.group).or_default().push(line);
        }

        let mut text = String::new();
        for (group, lines) in results {
            let name = describe(group);
            let (skipped, applied): (Vec<_>, Vec<_>) =
                lines.into_iter().partition(|line| line.is_left_out);
            text += &format!(
                "{name}: applied on {}\n",
                counted(applied.len(), "host", "hosts")
            );
            for line in skipped {
                text += &format!("{name}: {}\n", line.describe());
            }
        }
        text
    }

    async fn list_causes(&self, session: &Session, has_host_list: bool) -> Vec<String> {
        let mut lines = Vec::new();

        for rollout in &self.keys.overview.rollouts {
            if let Some(halt) = &rollout.halt {
                lines.push(explain::summarize_halt(&rollout.group, halt));
                lines.extend(indent(explain::detail_halt(session, rollout, halt).await));
            }

            let name = describe(&rollout.group);
            for host in &rollout.hosts {
                let remedy = self.advise(rollout, host);
                let is_repetition = has_host_list && remedy.is_empty();
                if self.keys.rate(rollout, host) != HookStage::Applied && !is_repetition {
                    lines.push(format!(
                        "{name}: {}{remedy}",
                        self.describe_host(rollout, host)
                    ));
                }
            }
            for note in list_notes(rollout, &self.silent) {
                lines.push(format!("{name}: {note}"));
            }
        }

        let mut unfinished = Vec::from_iter(self.keys.list_others().cloned());
        unfinished.retain(|hook| self.keys.is_awaited(hook));
        lines.extend(explain_lagging(session, &unfinished).await);

        lines.extend(describe_lost_instances(&self.keys.overview));
        if self.verdict == TIMED_OUT {
            lines.extend(self.silent.error.clone());
        }
        lines
    }

    fn describe_host(&self, rollout: &ListedRollout, host: &ListedHost) -> String {
        let name = to_line(&host.name);
        let stage = self.keys.rate(rollout, host);
        let is_superseded = matches!(
            self.verdict,
            ChangeVerdict::Failed(ChangeFault::Reversed(_) | ChangeFault::Undone { .. })
        );
        if stage == HookStage::Applied && is_superseded {
            return format!("{name}: has a later change");
        }
        if !self.keys.is_pending(rollout, host) {
            return format!("{name}: {}", name_stage(stage));
        }

        let phase = if host.is_held() {
            "held, since this cluster lacks its keys (restore a backup, or run etcdctl hook accept there)"
        } else if host.phase != Phase::Applied || host.waits_for.is_some() {
            name_phase(rollout, host)
        } else if host.has_turn {
            "has not reported since the restore"
        } else if self.keys.is_unconfirmed(rollout, host) {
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
        self.verdict == TIMED_OUT
            && !host.has_turn
            && !host.is_held()
            && self.keys.is_unconfirmed(rollout, host)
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
            self.verdict,
            ChangeVerdict::Failed(ChangeFault::Lagging { .. })
        );
        if !has_given_up || !self.keys.is_pending(rollout, host) || !is_stuck {
            return String::new();
        }

        let (purpose, verb) = if self.silent.has(&host.name) {
            ("if it is gone for good", "forget")
        } else {
            ("to take it out of service and go on", "drain")
        };
        format!(
            "\n  to find the cause: {}\n  {purpose}: {}",
            format_host_command("show", &host.name),
            format_host_command(verb, &host.name)
        )
    }
}
