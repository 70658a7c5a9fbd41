//! Explains why hosts are waiting for their turn, and which commands unblock them.

use oxetcd_fleet::rollout::advice::format_command;
use oxetcd_fleet::rollout::{ListedBlocker, ListedRollout, Obstacle, OutCause, Overview};
use oxetcd_rollout::verdict::awaits_retry;

use super::explain::{SilentHosts, to_line};

/// A group of hosts that are waiting for the same reason.
pub(crate) struct Waiters<'a> {
    hosts: Vec<&'a str>,
    obstacle: &'a Obstacle,
    /// The detailed reason why the first host in `hosts` must wait.
    blocker: Option<&'a ListedBlocker>,
}

/// Groups the waiting hosts of a rollout by the reason for their wait. Omits hosts that are
/// drained, blocked by a halt, or waiting to retry after a failure, because other messages cover
/// them.
pub(crate) fn list_waiting_hooks(rollout: &ListedRollout) -> Vec<Waiters<'_>> {
    let mut groups: Vec<Waiters<'_>> = Vec::new();

    for host in &rollout.hosts {
        let Some(obstacle) = &host.waits_for else {
            continue;
        };
        if host.is_drained || matches!(obstacle, Obstacle::Halted { .. }) || awaits_retry(host) {
            continue;
        }

        let waiter = Waiters {
            hosts: vec![&host.name],
            obstacle,
            blocker: host.blocker.as_ref(),
        };
        let reason = waiter.reason();
        match groups.iter_mut().find(|group| group.reason() == reason) {
            Some(group) => group.hosts.push(&host.name),
            None => groups.push(waiter),
        }
    }
    groups
}

/// Describes each follower of a rollout's services that is stopped or silent, with the remedies.
pub(super) fn describe_absent_followers(rollout: &ListedRollout) -> impl Iterator<Item = String> {
    rollout.absent_followers.iter().map(|follower| {
        let release = format_command("rollout release", &[follower.host.as_str()], &[]);
        to_line(&format!(
            "{follower} is stopped or silent, so it may send traffic to an instance that restarts; \
             start it or, if it routes no traffic, run {release}"
        ))
    })
}

pub(crate) fn list_waiting_reboots(overview: &Overview) -> Vec<Waiters<'_>> {
    let waiters = overview.reboots.iter().filter_map(|reboot| {
        Some(Waiters {
            hosts: vec![&reboot.host],
            obstacle: reboot.waits_for.as_ref()?,
            blocker: reboot.blocker.as_ref(),
        })
    });
    waiters.collect()
}

impl Waiters<'_> {
    /// Formats one line that says which hosts wait, why they wait, and which command, if any,
    /// unblocks them.
    pub(crate) fn describe(&self, silent: &SilentHosts) -> String {
        let verb = if self.hosts.len() == 1 {
            "waits"
        } else {
            "wait"
        };

        let mut text = format!("{} {verb}: {}", self.hosts.join(", "), self.reason());
        if let Some(advice) = self.advise(silent) {
            text += &format!("; {advice}");
        }
        to_line(&text)
    }

    pub(super) fn involves(&self, host: &str) -> bool {
        self.hosts.contains(&host) || self.waits_for(host)
    }

    pub(crate) fn waits_for(&self, host: &str) -> bool {
        self.obstacle.host() == Some(host)
    }

    /// Returns whether the coordinator has found that `self.hosts` will still be blocked after all
    /// pending turns have finished.
    pub(crate) fn is_stuck(&self) -> bool {
        self.blocker.is_some_and(|blocker| blocker.is_stuck)
    }

    /// Returns whether the blocking host is broken or drained, and so may not recover without an operator.
    pub(crate) fn may_need_operator(&self) -> bool {
        matches!(
            self.out_cause(),
            Some(OutCause::Broken { .. } | OutCause::Drained)
        )
    }

    /// Returns `(host, hook name)` if these hosts are waiting for a hook to finish its turn. That
    /// hook can belong to another rollout.
    pub(super) fn awaited_turn(&self) -> Option<(&str, &str)> {
        let OutCause::Turn { hook } = self.out_cause()? else {
            return None;
        };
        Some((self.obstacle.host()?, hook))
    }

    pub(super) fn reason(&self) -> String {
        match self.blocker {
            Some(blocker) => blocker.reason.clone(),
            None => self.obstacle.to_string(),
        }
    }

    fn out_cause(&self) -> Option<&OutCause> {
        if let Obstacle::Out { cause, .. } | Obstacle::LastInstance { cause, .. } = self.obstacle {
            Some(cause)
        } else {
            None
        }
    }

    fn advise(&self, silent: &SilentHosts) -> Option<String> {
        if let Some(blocker) = self.blocker {
            return blocker.advice();
        }

        // Derive the advice from `obstacle` if the member has listed no `blocker`.
        let awaited = self.obstacle.host()?;
        // Suggest skipping the blocking host only if it is silent, broken or drained. Skipping a
        // host in the middle of its turn would take two hosts out of service at once.
        if !silent.has(awaited) && !self.may_need_operator() {
            return None;
        }
        Some(format!("to go on anyway: {}", self.obstacle.advice()?))
    }
}
