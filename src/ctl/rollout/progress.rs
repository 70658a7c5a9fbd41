//! The lines that a wait prints while it lasts, and whether the rollouts still advance.

use std::collections::{BTreeMap, BTreeSet};

use super::blockers::list_waiting_hooks;
use super::explain::{SilentHosts, describe, name_phase, to_line};
use super::targets::WaitTargets;
use crate::fleet::rollout::advice::format_host_command;
use crate::fleet::rollout::state::Health;
use crate::fleet::rollout::{Group, ListedHost, ListedRollout, Overview, Phase};

const APPLIED: &str = "applied";

/// The steps that a wait has seen.
#[derive(Default)]
pub(super) struct WaitProgress {
    /// The name of the last printed step of each host.
    printed: BTreeMap<(Group, String), &'static str>,
    /// The steps and the reasons for waiting so far. A repetition is no progress, because a failing host retries forever.
    seen: BTreeSet<(Group, String)>,
    /// The warnings about the waits that were stuck at the last poll.
    stuck: BTreeSet<String>,
}

/// The changes between two polls.
pub(super) struct ProgressUpdate {
    /// The new steps, and the waits that have become stuck.
    pub(super) lines: Vec<String>,
    pub(super) has_advanced: bool,
}

/// The current step of one host in a rollout.
struct HostStep<'a> {
    host: &'a str,
    name: &'static str,
    detail: Option<&'a str>,
}

impl WaitProgress {
    /// Compares the result of a poll with the earlier ones.
    pub(super) fn update(&mut self, targets: &WaitTargets, overview: &Overview) -> ProgressUpdate {
        let mut lines = Vec::new();
        let seen_before = self.seen.len();
        let mut stuck = BTreeSet::new();

        for rollout in &overview.rollouts {
            let name = describe(&rollout.group);
            for line in self.take_new_steps(targets, rollout) {
                if overview.rollouts.len() > 1 {
                    lines.push(format!("{name}: {line}"));
                } else {
                    lines.push(line);
                }
            }

            for host in &rollout.hosts {
                if is_dead(overview, host) && targets.is_pending(rollout, host) {
                    let drain = format_host_command("drain", &host.name);
                    stuck.insert(to_line(&format!(
                        "{name}: {} is silent; start it or, to finish without it, run {drain}",
                        host.name
                    )));
                }
            }

            for waiters in list_waiting_hooks(rollout) {
                self.seen.insert((rollout.group.clone(), waiters.reason()));
                if waiters.is_stuck() {
                    let text = waiters.describe(&SilentHosts::default());
                    stuck.insert(format!("{name}: {text}"));
                }
            }
        }

        for warning in stuck.difference(&self.stuck) {
            lines.push(format!("etcdctl: warning: {warning}"));
        }
        self.stuck = stuck;

        ProgressUpdate {
            lines,
            has_advanced: self.seen.len() > seen_before,
        }
    }

    /// Returns a line such as `[1/3] w2: changing` for each host whose step differs from its last one.
    fn take_new_steps(&mut self, targets: &WaitTargets, rollout: &ListedRollout) -> Vec<String> {
        let to_id = |step: &HostStep<'_>| (rollout.group.clone(), step.host.to_owned());
        let hosts = Vec::from_iter(rollout.hosts.iter().filter(|host| !host.is_drained));
        let (old, mut new): (Vec<_>, Vec<_>) = hosts
            .iter()
            .filter_map(|host| find_step(targets, rollout, host))
            .partition(|step| self.printed.get(&to_id(step)) == Some(&step.name));

        // List finished hosts first, because the end of one turn precedes the start of the next.
        new.sort_by_key(|step| step.name != APPLIED);
        let mut finished = old.iter().filter(|step| step.name == APPLIED).count();

        let mut lines = Vec::new();
        for step in new {
            if step.name == APPLIED {
                finished += 1;
            }
            let event = format!("{}: {}", step.host, step.name);
            let mut line = format!("[{finished}/{}] {event}", hosts.len());
            if let Some(detail) = step.detail {
                line += &format!(" ({detail})");
            }

            lines.push(to_line(&line));
            self.printed.insert(to_id(&step), step.name);
            self.seen.insert((rollout.group.clone(), event));
        }
        lines
    }
}

/// Returns whether a host has fallen silent outside of a turn, a reboot and a drain.
fn is_dead(overview: &Overview, host: &ListedHost) -> bool {
    let is_silent = overview
        .instances
        .iter()
        .any(|instance| instance.host == host.name && instance.health == Health::Silent.name());
    is_silent && host.out.is_none() && !host.is_drained
}

/// Returns a host's step, or none if its record may still be about an earlier change.
fn find_step<'a>(
    targets: &WaitTargets,
    rollout: &ListedRollout,
    host: &'a ListedHost,
) -> Option<HostStep<'a>> {
    let is_running = matches!(host.phase, Phase::Changing | Phase::RollingBack);
    if targets.is_unconfirmed(rollout, host) && !is_running {
        return None;
    }

    let (name, detail) = if !targets.is_pending(rollout, host) {
        (APPLIED, None)
    } else if host.phase == Phase::Applied && host.waits_for.is_none() {
        let fault = host.service_fault.as_ref()?;
        (name_phase(rollout, host), Some(&fault.reason))
    } else {
        let reason = host.reason.as_ref().or(host.wait_reason.as_ref());
        (name_phase(rollout, host), reason)
    };

    Some(HostStep {
        host: &host.name,
        name,
        detail: detail.map(String::as_str),
    })
}
