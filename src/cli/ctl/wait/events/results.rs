//! The results of the event hooks for one write: their lines, their JSON and their verdict.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use oxetcd_base::util::plural::{counted, join_names};
use oxetcd_fleet::report::events::{EventResult, EventRun, EventState, Withholding};

use crate::Exit;
use crate::frame::session::Session;
use crate::wait::change::report::ChangeReport;
use crate::wait::explain::to_line;

/// A host's name and a hook's name.
type HookId = (String, String);

/// The sentences that end a wait for event hooks.
pub(crate) enum EventVerdict {
    Success(String),
    Failure(String),
}

/// The latest result of each hook on each host.
pub(crate) struct HostResults {
    hooks: BTreeMap<HookId, EventResult>,
    /// The state of each hook that was known before the write.
    before: BTreeMap<HookId, EventState>,
    names_keys: bool,
    /// The reason why the wait has ended before all results were in.
    interruption: Option<String>,
}

impl HostResults {
    pub(super) fn new(before: &[EventResult], key_count: usize) -> Self {
        let hooks = BTreeMap::from_iter(before.iter().map(|hook| (to_id(hook), hook.clone())));
        let states = hooks.iter().map(|(id, hook)| (id.clone(), hook.state));
        Self {
            before: states.collect(),
            hooks,
            names_keys: key_count > 1,
            interruption: None,
        }
    }

    /// Adds a member's response, and returns whether any hook has come to a result.
    pub(super) fn update(&mut self, response: Vec<EventResult>, is_partial: bool) -> bool {
        let pending_before = self.list_pending().count();

        // A hook that was removed meanwhile owes no result.
        if !is_partial {
            let listed = BTreeSet::from_iter(response.iter().map(to_id));
            self.hooks
                .retain(|id, hook| has_result(hook) || listed.contains(id));
        }

        for hook in response {
            let id = to_id(&hook);
            // A host reports a run only for a while, so keep a result that has more to say.
            let is_known = self.hooks.get(&id).is_some_and(|known| {
                has_result(known) && (!has_result(&hook) || hook.runs.len() < known.runs.len())
            });
            // A hook that was installed after the write was never meant to run for it.
            let is_too_new = hook.state == EventState::Unknown && !self.before.contains_key(&id);

            if is_known {
                continue;
            }
            if is_too_new {
                self.hooks.remove(&id);
            } else {
                self.hooks.insert(id, hook);
            }
        }
        self.list_pending().count() < pending_before
    }

    pub(super) fn give_up(&mut self, reason: String) {
        self.interruption = Some(reason);
    }

    pub(super) fn is_complete(&self) -> bool {
        self.list_pending().next().is_none()
    }

    pub(super) fn has_running_hook(&self) -> bool {
        self.list_pending()
            .any(|hook| hook.state == EventState::Running)
    }

    pub(super) fn describe_pending(&self) -> Option<String> {
        let hosts = name_hosts(self.list_pending())?;
        let mut line = format!("waiting for the command on {hosts}");

        if let Some(hosts) = name_hosts(self.list_pending().filter(|hook| hook.reason.is_some())) {
            line += &format!("; a failed earlier change of the key goes first on {hosts}");
        }
        Some(line)
    }

    /// Prints the results, and returns their verdict. There is none if no event hook watches the keys.
    ///
    /// As in the outcome of a change, a host that was silent before the write does not count. If no
    /// state hook has applied the write, at least one host must have run the command.
    pub(crate) fn report(
        mut self,
        session: &Session,
        has_state_hooks: bool,
        report: &mut ChangeReport,
    ) -> Result<Option<EventVerdict>, Exit> {
        if self.before.is_empty() {
            return Ok(None);
        }
        if session.hides_values() {
            for run in self.hooks.values_mut().flat_map(|hook| &mut hook.runs) {
                run.withhold(Withholding::Secret);
            }
        }

        let faults = self.list_faults(has_state_hooks);
        let hooks = Vec::from_iter(self.hooks.values());
        let json = json!({ "complete": faults.is_empty(), "hooks": hooks });
        report.add("events", &self.format_hosts(), json)?;

        if faults.is_empty() {
            return Ok(self.summarize_success().map(EventVerdict::Success));
        }
        Ok(Some(EventVerdict::Failure(faults.join(" "))))
    }

    fn list_pending(&self) -> impl Iterator<Item = &EventResult> {
        self.hooks.values().filter(|hook| hook.state.is_pending())
    }

    fn list_in(&self, state: EventState) -> impl Iterator<Item = &EventResult> {
        self.hooks.values().filter(move |hook| hook.state == state)
    }

    fn is_left_out(&self, hook: &EventResult) -> bool {
        let before = self.before.get(&to_id(hook));
        let was_heard = before.is_some_and(|state| *state != EventState::Silent);
        hook.state == EventState::Silent && !was_heard
    }

    fn list_faults(&self, has_state_hooks: bool) -> Vec<String> {
        let mut faults = Vec::new();
        if let Some(hosts) = name_hosts(self.list_in(EventState::Failed)) {
            faults.push(format!("The command failed on {hosts}."));
        }

        let hooks = self.hooks.values();
        let missing = hooks.filter(|hook| !has_result(hook) && !self.is_left_out(hook));
        if let Some(hosts) = name_hosts(missing) {
            faults.push(format!("There is no result from {hosts}."));
        }
        faults.extend(self.interruption.as_deref().map(to_line));

        if faults.is_empty() && !has_state_hooks && !self.hooks.values().any(has_result) {
            faults.push("No host has run the command.".to_owned());
        }
        faults
    }

    fn summarize_success(&self) -> Option<String> {
        let succeeded = list_hosts(self.list_in(EventState::Succeeded)).len();
        let all = list_hosts(self.hooks.values()).len();

        let hosts = match succeeded {
            0 => return None,
            1 if all == 1 => "1 host".to_owned(),
            _ if succeeded == all => format!("all {all} hosts"),
            _ => format!("{succeeded} of {}", counted(all, "host", "hosts")),
        };
        Some(format!("The command succeeded on {hosts}."))
    }

    /// Returns a line for each run with its output below it, and one for each hook without a run.
    fn format_hosts(&self) -> String {
        let names = BTreeSet::from_iter(self.hooks.values().map(|hook| &hook.hook));
        let mut lines = Vec::new();

        for hook in self.hooks.values() {
            let mut label = hook.host.clone();
            if names.len() > 1 {
                label += &format!(" (hook {})", hook.hook);
            }

            for run in &hook.runs {
                let result = describe_run(run);
                lines.push(if self.names_keys {
                    format!("{label}: {}: {result}", run.key)
                } else {
                    format!("{label}: {result}")
                });
                lines.extend(run.output.lines().map(|line| format!("  | {line}")));
            }
            if hook.runs.is_empty() || !has_result(hook) {
                lines.push(format!("{label}: {}", describe_state(hook)));
            }
        }

        let runs = self.hooks.values().flat_map(|hook| &hook.runs);
        let reasons = runs.filter_map(|run| run.withheld).map(explain_withholding);
        lines.extend(BTreeSet::from_iter(reasons).into_iter().map(str::to_owned));

        // Keep tabs, which align the output of many commands.
        let to_safe = |line: &String| Vec::from_iter(line.split('\t').map(to_line)).join("\t");
        lines.iter().map(|line| to_safe(line) + "\n").collect()
    }
}

fn to_id(hook: &EventResult) -> HookId {
    (hook.host.clone(), hook.hook.clone())
}

fn has_result(hook: &EventResult) -> bool {
    matches!(hook.state, EventState::Succeeded | EventState::Failed)
}

fn list_hosts<'a>(hooks: impl Iterator<Item = &'a EventResult>) -> BTreeSet<&'a str> {
    hooks.map(|hook| hook.host.as_str()).collect()
}

/// Names the hosts of `hooks`, if there are any.
fn name_hosts<'a>(hooks: impl Iterator<Item = &'a EventResult>) -> Option<String> {
    let hosts = list_hosts(hooks);
    if hosts.is_empty() {
        return None;
    }
    Some(to_line(&join_names(hosts)))
}

fn describe_run(run: &EventRun) -> String {
    let mut text = match &run.failure {
        Some(failure) => format!("failed ({failure})"),
        None => "exit 0".to_owned(),
    };

    if run.first_index < run.index {
        text += ", in one run for several changes of the key";
    }
    if run.will_retry {
        text += "; the host will try again";
    }
    text
}

fn describe_state(hook: &EventResult) -> String {
    let reason = hook.reason.as_deref().unwrap_or_default();
    match hook.state {
        EventState::Succeeded => "exit 0; its output is only in the host's journal".to_owned(),
        EventState::Failed => "failed".to_owned(),
        EventState::Running => "running".to_owned(),
        EventState::Starting | EventState::Waiting if reason.is_empty() => "not run yet".to_owned(),
        EventState::Starting | EventState::Waiting => format!("not run yet ({reason})"),
        EventState::Unable => {
            format!("not run yet ({reason}); the hook catches up when it works again")
        }
        EventState::Silent => "silent; the hook catches up when the host is back".to_owned(),
        EventState::Unknown => {
            "unknown, because the hook has restarted or skipped the change; see its journal"
                .to_owned()
        }
    }
}

fn explain_withholding(reason: Withholding) -> &'static str {
    match reason {
        Withholding::Permission => {
            "The output needs permission: root can read it and, with `show-output: readers`, so can those who may read all keys of the hook."
        }
        Withholding::Secret => "The output is hidden, like the values.",
        Withholding::OnHost => "Some output is only in the journal of its host.",
    }
}
