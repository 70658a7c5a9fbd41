//! Reports the rollout state machine's status to `hook status` and the log.

use oxetcd_fleet::rollout::advice::format_resume;
use oxetcd_fleet::rollout::{ListedBlocker, Obstacle};
use oxetcd_rollout::host::Status;

use super::Guard;
use crate::hook::status::{self, Failing};

impl Guard {
    /// Publishes the hook's status, and logs the status if it has changed.
    ///
    /// Set `is_asking` if the hook is about to send a request or to wait. A pending change in a
    /// rollout is then shown as "asking the cluster".
    pub(super) fn show(&mut self, is_asking: bool) {
        let now = self.deployer.status();
        let wait_before = self.read_wait();
        let index = match (&now, &self.prepared) {
            (Status::UpToDate, Some(prepared)) => Some(prepared.index),
            _ => Some(self.attempt.record.index).filter(|index| *index > 0 && !self.is_held),
        };

        self.update(|status| {
            status.index = index;
            status.rolled_back = None;
            status.queued = None;
            status.halted = None;

            let failing = status.failing.take();
            match &now {
                Status::UpToDate if self.attempt.recovery.unsaved.is_some() => {
                    status.failing = failing
                }
                Status::UpToDate => {}
                Status::Waiting(halt @ Obstacle::Halted { .. }) => {
                    status.halted = Some(self.explain_wait(halt))
                }
                Status::Waiting(obstacle) => {
                    status.queued = Some(match self.find_blocker(&now) {
                        Some(blocker) => blocker.describe(),
                        None => self.explain_wait(obstacle),
                    });
                }
                Status::Changing => status.failing = failing,
                Status::RolledBack(reason) => status.rolled_back = Some(reason.clone()),
                Status::Unreachable(cause) | Status::Rejected(cause) | Status::Failed(cause) => {
                    let (tries, since) =
                        failing.map_or((1, status::now()), |old| (old.tries, old.since));
                    let is_unreachable = matches!(now, Status::Unreachable(_));
                    let cause = if is_unreachable {
                        now.to_string()
                    } else {
                        cause.clone()
                    };
                    status.failing = Some(Failing {
                        cause,
                        tries,
                        since,
                        is_in_rollout: !is_unreachable && self.registration.is_some(),
                    });
                }
            }

            // Do not show the hook as up to date while it waits for its keys, or for the cluster's first response.
            if now == Status::Changing && self.prepared.is_none() {
                status.index = None;
            } else if now == Status::Changing && is_asking && self.registration.is_some() {
                status.queued = Some(String::from("asking the cluster"));
            }
        });

        self.show_progress();
        self.show_order();
        if self.deployer.machine().status() == Status::UpToDate && self.attempt.balancer.is_none() {
            self.confirm_applied();
        }

        let has_new_wait = self.find_blocker(&now).is_some() && self.read_wait() != wait_before;
        if has_new_wait || self.shown.as_ref() != Some(&now) {
            self.print_status(&now);
        }
        self.shown = Some(now);
    }

    /// Publishes the store index that this hook has applied. Announcers use it to tell when a hook,
    /// such as a load balancer's, has picked up a change to their key.
    fn confirm_applied(&self) {
        self.update(|status| {
            if let (Some(follower), Some(prepared)) = (&mut status.follower, &self.prepared) {
                follower.applied = prepared.index;
                follower.skipped.clone_from(&prepared.skipped_keys);
            }
        });
    }

    /// Returns the cluster's explanation of why this host must wait for its turn, if any. Clusters
    /// below version 6 send no explanation.
    fn find_blocker(&self, status: &Status) -> Option<&ListedBlocker> {
        let Status::Waiting(obstacle) = status else {
            return None;
        };
        // The hook builds its own message for a halt.
        if matches!(obstacle, Obstacle::Halted { .. }) {
            return None;
        }
        self.deployer.machine().blocker()
    }

    /// Returns why the hook is waiting for its turn, as currently shown in the hook's status.
    fn read_wait(&self) -> Option<String> {
        self.notify
            .update(&self.attempt.plan.name, |status| status.queued.clone())
    }

    fn print_status(&self, status: &Status) {
        if let Some(blocker) = self.find_blocker(status) {
            return self.print(&format!("waiting for its turn: {}", blocker.describe()));
        }

        let name = &self.attempt.plan.name;
        let advice = match &self.registration {
            Some(registration) => format_resume(&registration.group),
            None => format!("etcdctl hook retry {name}"),
        };

        match status {
            Status::RolledBack(_) => {
                self.print(&format!(
                    "{status}; undo the change or correct the keys, or try them again with {advice}"
                ));
            }
            Status::Waiting(_) | Status::Unreachable(_) => self.print(&status.to_string()),
            // Print nothing. Failures were already logged with their details when they happened.
            Status::UpToDate | Status::Changing | Status::Rejected(_) | Status::Failed(_) => {}
        }
    }

    fn explain_wait(&self, obstacle: &Obstacle) -> String {
        match obstacle.advice() {
            _ if matches!(obstacle, Obstacle::Halted { .. }) && self.turn.lacks_last_good => {
                format!(
                    "{obstacle}, and the last state that passed cannot be read from the cluster"
                )
            }
            Some(command) => format!("{obstacle}; to go on, run {command}"),
            None => obstacle.to_string(),
        }
    }
}
