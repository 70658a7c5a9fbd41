//! Reports the rollout state machine's status to `hook status` and the log. The leader derives each
//! change's outcome from the progress in that status.

use oxetcd_fleet::rollout::advice::format_resume;
use oxetcd_fleet::rollout::order::Clearance;
use oxetcd_fleet::rollout::progress::{HarmlessFailure, HookProgress};
use oxetcd_fleet::rollout::{ListedBlocker, Obstacle, Phase};
use oxetcd_rollout::host::Status;

use super::Executor;
use super::facts::find_saved_index;
use crate::hook::install::site::modes::list_kept_modes;
use crate::hook::status::{self, Failing};

impl Executor {
    /// Publishes the hook's status, and logs the status if it has changed.
    ///
    /// Set `is_asking` if the hook is about to send a request or to wait. A pending change in a
    /// rollout is then shown as "asking the cluster".
    pub(super) fn show(&mut self, is_asking: bool) {
        let now = self.deployer.status();
        let wait_before = self.update(|status| status.queued.clone());
        let index = match (&now, &self.prepared) {
            (Status::UpToDate, Some(prepared)) => Some(prepared.index),
            _ => Some(self.applier.record.index).filter(|index| *index > 0 && !self.is_held),
        };

        let mut blocker = None;
        self.update(|status| {
            status.index = index;
            status.rolled_back = None;
            status.queued = None;
            status.halted = None;

            let failing = status.failing.take();
            match &now {
                Status::UpToDate if self.applier.good.unsaved.is_some() => status.failing = failing,
                Status::UpToDate => {}
                Status::Waiting(halt @ Obstacle::Halted { .. }) => {
                    status.halted = Some(self.turn.explain_wait(halt))
                }
                Status::Waiting(obstacle) => {
                    blocker = self.deployer.machine().blocker();
                    status.queued = Some(match blocker {
                        Some(blocker) => blocker.describe(),
                        None => self.turn.explain_wait(obstacle),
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
                        is_in_rollout: !is_unreachable && self.turn.registration.is_some(),
                    });
                }
            }

            // Do not show the hook as up to date while it waits for its keys, or for the cluster's first response.
            if now == Status::Changing && self.prepared.is_none() {
                status.index = None;
            } else if now == Status::Changing && is_asking && self.turn.registration.is_some() {
                status.queued = Some(String::from("asking the cluster"));
            }
        });

        self.show_order();
        self.show_progress();
        // A subscriber follows announcements, which expire, even while its permanent keys are held back.
        let is_up_to_date = self.deployer.machine().status() == Status::UpToDate;
        if (is_up_to_date || self.follows_expiring_keys)
            && self.deployer.has_refreshed()
            && self.applier.balancer.is_none()
        {
            self.confirm_applied();
        }

        let has_new_wait = blocker.is_some() && self.update(|status| status.queued != wait_before);
        if has_new_wait || self.shown.as_ref() != Some(&now) {
            self.print_status(&now, blocker);
        }
        self.shown = Some(now);
    }

    /// Adds a wait for another hook to the status, and logs a new reason.
    fn show_order(&self) {
        let wait = self.deployer.find_awaited_hook();

        // A follower cannot confirm a withdrawal while its change is stuck. Do not count other waits,
        // because a failing follower would block the turns that it is waiting for.
        let is_change_stuck =
            wait.is_some_and(|wait| wait.is_stuck) && !self.deployer.machine().is_current();

        let before = self.update(|status| {
            status.is_behind = false;
            if let Some(follower) = &mut status.follower {
                follower.is_failing = is_change_stuck;
            }

            let progress = status.progress.as_ref()?;
            match wait {
                Some(wait) if wait.is_stuck => status.halted = Some(wait.reason.clone()),
                Some(wait) => status.queued = Some(wait.reason.clone()),
                None => {}
            }
            progress.order.wait.clone()
        });

        // Hooks on other hosts may be waiting for this status.
        let is_ordered = *self.deployer.clearance() != Clearance::default();
        if is_ordered && (wait.is_none() || wait != before.as_ref()) {
            self.notify.report_soon();
        }
        if let Some(wait) = wait
            && before.is_none_or(|before| before.reason != wait.reason)
        {
            self.print(&format!("waiting: {}", wait.reason));
        }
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

    fn print_status(&self, status: &Status, blocker: Option<&ListedBlocker>) {
        if let Some(blocker) = blocker {
            return self.print(&format!("waiting for its turn: {}", blocker.describe()));
        }

        let name = &self.applier.plan.name;
        let advice = match &self.turn.registration {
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

    /// Publishes the hook's progress in applying its keys, including any failure. Call this only
    /// between attempts to apply them, because it reports that no attempt is running.
    fn show_progress(&self) {
        let plan = &self.applier.plan;
        let facts = self.applier.to_recorded_facts();
        self.update_progress(|progress| {
            if progress.applied == 0
                && let Some(prepared) = &self.prepared
            {
                progress.applied = find_saved_index(&self.applier, prepared);
            }
            progress.order = plan.to_order();
            self.deployer.show_progress(progress, &facts);
            note_harmless_failure(progress, &self.deployer.status());

            // The previous version no longer matters once the present one has replaced all its files.
            if !plan.is_untried(&self.applier.record) && !progress.order.owes_removals {
                progress.order.was_after.clear();
                progress.order.backends = plan.list_instance_prefixes(false);
            }
        });
    }

    pub(super) fn update_progress(&self, change: impl FnOnce(&mut HookProgress)) {
        let is_service = self.applier.plan.is_service();
        self.update(|status| {
            // Send the modes in the report that ends a change, so that `apply` can warn of them.
            // Until the hook has passed, they may be those of its previous version.
            if self.applier.record.hook == self.applier.plan.hook.source {
                status.notices.kept_modes = list_kept_modes(&self.applier.plan);
            }

            if let Some(progress) = &mut status.progress {
                let applied_before = progress.applied;
                let failure_before = progress.failure.clone();
                if is_service {
                    self.show_effect(progress);
                } else {
                    progress.acted_at = Some(self.applier.acted_at);
                    progress.down_unit.clone_from(&self.applier.down_unit);
                }
                change(progress);

                // The outcome of a change depends on this report.
                if progress.applied > applied_before || progress.failure != failure_before {
                    self.notify.report_soon();
                }
            }
        });
    }

    /// Adds when a site's hook last altered the host, in the cluster of the rendered keys.
    fn show_effect(&self, progress: &mut HookProgress) {
        let record = &self.applier.record;
        if let Some(cluster) = self.find_rendered_cluster() {
            progress.restrict_to(cluster);
            progress.cluster = Some(cluster.to_owned());
        } else if progress.cluster.is_none() {
            progress.cluster.clone_from(&record.cluster);
        }

        progress.acted_at = if progress.cluster == record.cluster {
            Some(record.site.acted_at)
        } else {
            Some(0)
        };
    }

    /// Returns whether a site's files were rendered from the keys of a cluster that is gone.
    pub(super) fn has_keys_of_former_cluster(&self) -> bool {
        let clusters = self
            .find_rendered_cluster()
            .zip(self.applier.client.cluster_id());
        self.applier.plan.is_service()
            && clusters.is_some_and(|(rendered, present)| rendered != present)
    }

    fn find_rendered_cluster(&self) -> Option<&str> {
        self.prepared.as_ref()?.removals.cluster.as_deref()
    }
}

/// Records the present failure of a hook without `rollout`, if the host has its earlier files.
fn note_harmless_failure(progress: &mut HookProgress, status: &Status) {
    match status {
        Status::RolledBack(_) => mark_harmless(progress, Phase::RolledBack),
        Status::Rejected(_) => mark_harmless(progress, Phase::Rejected),
        Status::Failed(_) => progress.harmless_failure = None,
        Status::UpToDate | Status::Changing | Status::Waiting(_) | Status::Unreachable(_) => {}
    }
}

/// Records that the present failure has left the earlier files in place. With turns, the hook's steps say that.
pub(super) fn mark_harmless(progress: &mut HookProgress, phase: Phase) {
    if let Some(failure) = &progress.failure
        && !progress.has_rollout
    {
        let index = failure.index;
        progress.harmless_failure = Some(HarmlessFailure { index, phase });
    }
}
