//! Prints progress lines while a command waits for rollouts, and detects whether the rollouts still advance.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::rollout::{Group, HookStage, ListedHost, ListedRollout, Overview, Phase};
use oxetcd_rollout::verdict::AwaitedKeys;
use oxetcd_system::host::stderr;

use super::blockers::{describe_absent_followers, list_waiting_hooks};
use super::explain::{SilentHosts, describe, name_phase, to_line};
use super::hooks::{HookLine, format_label, merge_lines, name_stage};
use crate::Output;
use crate::frame::session::Session;
use crate::frame::site_names::name_keys_of;
use crate::frame::terminal::live::{LiveLines, has_live_lines, print_above, show_hosts};

/// The time for which a host must be stuck before a warning advises an override. A host looks stuck
/// for a moment if it asks for its turn just before the host that it waits for.
const WARNING_DELAY: Duration = Duration::from_secs(2);

/// The host states seen in earlier polls, kept to print only changes and to detect progress.
#[derive(Default)]
pub(super) struct WaitProgress {
    /// The last printed state and its detail, by hook and host name.
    printed: BTreeMap<(Group, String), (&'static str, Option<String>)>,
    /// All host states and wait reasons seen so far. Only a new entry counts as progress, so that a
    /// host that keeps retrying cannot extend the deadline forever.
    seen: BTreeSet<(Group, String)>,
    /// The warnings about stuck hosts from the last poll, each with the time at which it is due.
    /// A printed warning has no time.
    stuck: BTreeMap<String, Option<Instant>>,
    /// The hooks that were seen in another state than waiting or applied.
    active: BTreeSet<Group>,
}

impl WaitProgress {
    /// Prints changed host states, and warns about newly stuck hosts. Returns whether any rollout has made progress.
    pub(crate) fn print(
        &mut self,
        session: &Session,
        overview: &Overview,
        steps: Vec<HookLine<'_>>,
    ) -> bool {
        let seen_before = self.seen.len();

        let mut by_group: BTreeMap<&Group, Vec<HookLine<'_>>> = BTreeMap::new();
        for step in steps.into_iter().filter(|step| !step.is_routine_load()) {
            by_group.entry(step.group).or_default().push(step);
        }

        // A log gets a line for each event. A terminal instead gets the present states, redrawn in place.
        let is_log = !has_live_lines();
        for (group, steps) in &by_group {
            let lines = self.take_new_steps(steps);
            if is_log {
                let label = format_label(overview, group);
                for line in lines {
                    print_progress(session, &format!("{label}{line}"));
                }
            }
        }
        if !is_log {
            show_states(overview, by_group.values().flatten().copied().collect());
        }

        let mut stuck = BTreeSet::new();
        for rollout in overview
            .rollouts
            .iter()
            .filter(|rollout| by_group.contains_key(&rollout.group))
        {
            let mut warnings = Vec::from_iter(describe_absent_followers(rollout));
            for waiters in list_waiting_hooks(rollout) {
                self.seen.insert((rollout.group.clone(), waiters.reason()));
                if waiters.is_stuck() {
                    warnings.push(waiters.describe(&SilentHosts::default()));
                }
            }

            for warning in warnings {
                let text = name_keys_of(&rollout.group, &warning);
                stuck.insert(format!("{}: {text}", describe(&rollout.group)));
            }
        }
        for warning in self.take_due_warnings(stuck, Instant::now()) {
            print_warning(session, &warning);
        }

        self.seen.len() > seen_before
    }

    /// Returns the warnings in `current` that have lasted for `WARNING_DELAY`, and records them as printed.
    fn take_due_warnings(&mut self, current: BTreeSet<String>, now: Instant) -> Vec<String> {
        self.stuck.retain(|warning, _| current.contains(warning));

        let mut due = Vec::new();
        for warning in current {
            let entry = self.stuck.entry(warning.clone());
            let due_at = entry.or_insert(Some(now + WARNING_DELAY));
            if due_at.is_some_and(|time| time <= now) {
                *due_at = None;
                due.push(warning);
            }
        }
        due
    }

    /// Returns a line such as `[1/3] w2: changing` for each host whose state has changed, and records the state as printed.
    /// The hosts that now wait for another reason share a line, because each turn changes the reason for all of them.
    /// All `steps` must belong to the same hook.
    fn take_new_steps(&mut self, steps: &[HookLine<'_>]) -> Vec<String> {
        let to_id = |step: &HookLine<'_>| (step.group.clone(), step.host.to_owned());
        let to_printed = |step: &HookLine<'_>| (step.state, step.detail.map(String::from));
        let has_begun = |step: &&HookLine<'_>| !step.is_waiting() || step.detail.is_some();
        let (old, mut new): (Vec<&HookLine<'_>>, Vec<&HookLine<'_>>) =
            steps.iter().filter(has_begun).partition(|step| {
                let printed = self.printed.get(&to_id(step));
                printed.is_some_and(|(state, _)| *state == step.state)
            });

        // Print the finished hosts first. This keeps the lines in chronological order, because one
        // host's turn ends before the next begins.
        new.sort_by_key(|step| !step.is_applied());
        let mut finished = old.iter().filter(|step| step.is_applied()).count();
        let total = steps.iter().filter(|step| !step.is_left_out).count();

        // Omit a site's services that only confirm their state, because a site can have many.
        if let Some(step) = new.iter().find(|step| !step.is_applied()) {
            self.active.insert(step.group.clone());
        }
        let is_shown = new
            .iter()
            .any(|step| step.group.to_site().is_none() || self.active.contains(step.group));

        let mut lines = Vec::new();
        for step in new {
            if step.is_applied() {
                finished += 1;
            }
            if is_shown {
                lines.push(format!("[{finished}/{total}] {}", step.describe()));
            }

            self.printed.insert(to_id(step), to_printed(step));
            self.seen
                .insert((step.group.clone(), format!("{}: {}", step.host, step.state)));
        }

        let mut changed = Vec::new();
        for step in old {
            let earlier = self.printed.insert(to_id(step), to_printed(step));
            if earlier != Some(to_printed(step)) {
                changed.push(step);
            }
        }
        for wait in describe_waits(changed) {
            lines.push(format!("[{finished}/{total}] {wait}"));
        }
        lines
    }
}

/// Redraws the states on a terminal. The hosts at work come first, because a small screen cuts the last lines.
fn show_states(overview: &Overview, mut steps: Vec<HookLine<'_>>) {
    steps.sort_by_key(|step| (step.is_applied(), step.is_waiting()));
    let entries = steps.into_iter().map(|step| (step, Vec::new()));
    show_hosts(merge_lines(overview, entries));
}

/// Returns a line such as `w3, w4: waiting (w2 has the turn)` for each reason to wait among the `steps` of one hook.
fn describe_waits<'a>(steps: impl IntoIterator<Item = &'a HookLine<'a>>) -> Vec<String> {
    let mut by_reason: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for step in steps {
        if step.is_waiting() && step.detail.is_some() {
            by_reason.entry(step.detail).or_default().push(step);
        }
    }

    let mut lines = Vec::new();
    for waiters in by_reason.into_values() {
        let hosts = join_names(waiters.iter().map(|step| step.host));
        let shared = HookLine {
            host: &hosts,
            ..*waiters[0]
        };
        lines.push(shared.describe());
    }
    lines
}

/// Opens a terminal's live lines, unless the output is JSON.
pub(crate) fn open_live_lines(session: &Session) -> Option<LiveLines> {
    if session.output == Output::Json {
        return None;
    }
    LiveLines::open()
}

/// Prints a line to stderr. Prints nothing with JSON output, because scripts then parse all of stderr as the error.
pub(crate) fn print_progress(session: &Session, line: &str) {
    if session.output != Output::Json {
        print_above(|| stderr::line(line));
    }
}

/// Prints a warning as one line of progress.
pub(crate) fn print_warning(session: &Session, text: &str) {
    print_progress(session, &to_line(&format!("etcdctl: warning: {text}")));
}

/// Lists the current status line of each hook on each host. For hooks that take part in a rollout,
/// omits drained hosts.
pub(super) fn list_steps(keys: &AwaitedKeys) -> Vec<HookLine<'_>> {
    keys.list_hosts()
        .filter(|(_, host)| !host.is_drained)
        .map(|(rollout, host)| find_step(keys, rollout, host))
        .chain(keys.list_others().map(HookLine::new))
        .collect()
}

/// Returns a host's status line while `etcdctl` waits for a rollout.
fn find_step<'a>(
    keys: &AwaitedKeys,
    rollout: &'a ListedRollout,
    host: &'a ListedHost,
) -> HookLine<'a> {
    let mut step = HookLine {
        group: &rollout.group,
        host: &host.name,
        state: name_stage(HookStage::Waiting),
        detail: None,
        is_left_out: keys.rate(rollout, host).is_left_out(),
    };
    let is_running = matches!(host.phase, Phase::Changing | Phase::RollingBack);

    if step.is_left_out {
        step.state = name_stage(HookStage::Silent);
    } else if keys.is_unconfirmed(rollout, host) && !is_running {
        // Show "waiting" until the host confirms that it has reread its keys. Its recorded state
        // could still belong to an earlier change.
        return step;
    } else if !keys.is_pending(rollout, host) {
        step.state = name_stage(HookStage::Applied);
    } else if host.phase != Phase::Applied || host.waits_for.is_some() {
        step.state = name_phase(rollout, host);
        step.detail = host.reason.as_deref().or(host.wait_reason.as_deref());
    } else if let Some(fault) = &host.service_fault {
        step.state = name_phase(rollout, host);
        step.detail = Some(&fault.reason);
    }
    step
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_reason_to_wait_is_printed_once_for_all_its_hosts() {
        let group = Group::of_service("live", "shop");
        let mut progress = WaitProgress::default();
        let mut poll = |detail| {
            let steps = ["w3", "w4"].map(|host| HookLine {
                group: &group,
                host,
                state: name_stage(HookStage::Waiting),
                detail,
                is_left_out: false,
            });
            progress.take_new_steps(&steps)
        };

        assert_eq!(poll(Some("w1 is the canary")).len(), 2);
        assert_eq!(
            poll(Some("w2 has the turn")),
            ["[0/2] w3, w4: waiting (w2 has the turn)"]
        );
        assert!(poll(None).is_empty());
        assert!(poll(Some("w2 has the turn")).is_empty());
        assert_eq!(progress.seen.len(), 2, "a new line extends no deadline");
    }

    #[test]
    fn only_a_lasting_warning_is_printed_and_only_once() {
        let start = Instant::now();
        let mut progress = WaitProgress::default();
        let mut poll = |seconds, warnings: &str| {
            let current = warnings.split(' ').map(String::from).collect();
            let now = start + Duration::from_secs(seconds);
            progress.take_due_warnings(current, now).join(" ")
        };

        assert_eq!(poll(0, "brief lasting"), "");
        assert_eq!(poll(1, "lasting"), "");
        assert_eq!(poll(2, "brief lasting"), "lasting");
        assert_eq!(poll(9, "lasting"), "");
    }
}
