//! A guarded hook: carries out what [`Machine`] decides, one action at a time. Nothing else changes its files or runs its command.

use std::cell::OnceCell;
use std::fs::File;
use std::rc::Rc;
use std::time::Instant;

use tokio::sync::watch;

use super::apply::{ApplyError, Attempt};
use super::feed::FeedState;
use super::output::Signature;
use super::prepare::Prepared;
use super::run::sleep_until;
use super::trial::Comparison;
use crate::hook::notify::Notify;
use crate::hook::shutdown::Stage;
use crate::hook::status::{self, Failing, HookStatus};
use crate::rollout::{Action, Machine, Outcome, Progress, Status, Target, View};

/// The task of a guarded hook.
pub(super) struct Guard {
    machine: Machine,
    attempt: Attempt,
    notify: Rc<Notify>,
    claims: Rc<OnceCell<Vec<File>>>,
    /// The latest rendering.
    prepared: Option<Prepared>,
    /// The files after the last command that passed. A command may edit them, which must not cause a repair.
    passed: Option<Passed>,
    /// The status that was last reported.
    shown: Option<Status>,
    /// The exit code, once a failure stops the hook.
    code: Option<u8>,
}

struct Passed {
    /// The digest of the rendering; none after a rollback.
    digest: Option<String>,
    signature: Signature,
}

impl Guard {
    pub(super) fn new(
        attempt: Attempt,
        notify: Rc<Notify>,
        claims: Rc<OnceCell<Vec<File>>>,
    ) -> Self {
        let progress = attempt.record.progress.clone().unwrap_or_default();
        Self {
            machine: Machine::new(attempt.plan.options(), progress),
            attempt,
            notify,
            claims,
            prepared: None,
            passed: None,
            shown: None,
            code: None,
        }
    }

    /// Follows the renderings until the shutdown, or a failure that stops the hook. Returns the exit code.
    pub(super) async fn run(
        mut self,
        mut targets: watch::Receiver<Option<Prepared>>,
        mut feed: watch::Receiver<FeedState>,
    ) -> u8 {
        let mut stage = self.attempt.stage.clone();
        self.observe().await;
        loop {
            if targets.has_changed().unwrap_or(false) {
                self.prepared.clone_from(&targets.borrow_and_update());
                self.observe().await;
            }
            if feed.borrow_and_update().outage.is_some() {
                self.machine.undo_interrupted();
            }
            let action = self.machine.next(Instant::now());
            if !matches!(action, Action::Save(_)) {
                self.show();
            }
            // A hook that ends still saves and reports what has happened.
            let is_ending = self.code.is_some() || *stage.borrow() >= Stage::Stopping;
            match action {
                Action::Save(progress) => self.save(progress).await,
                Action::Send(_) => return 1,
                Action::Apply | Action::RollBack | Action::Wait(_) if is_ending => {
                    return self.code.unwrap_or(0);
                }
                Action::Apply => self.apply().await,
                Action::RollBack => self.roll_back().await,
                Action::Wait(until) => tokio::select! {
                    () = sleep_until(until) => {}
                    Ok(()) = targets.changed() => targets.mark_changed(),
                    Ok(()) = feed.changed(), if self.prepared.is_none() => {}
                    _ = stage.wait_for(|stage| *stage >= Stage::Stopping) => self.code = Some(0),
                },
            }
        }
    }

    /// Tells the machine what is on the disk, and which state is wanted.
    async fn observe(&mut self) {
        let plan = &self.attempt.plan;
        let signature = plan.signature_of_files();
        let passed = self.passed.as_ref();
        let passed = passed.filter(|passed| passed.signature == signature);
        let untouched = passed.map(|passed| passed.digest.clone());
        if let Some(prepared) = self.prepared.clone() {
            let view = View {
                index: prepared.index,
                state: String::new(),
                content: plan.digest_try(&prepared.digest),
            };
            let is_edited = untouched.as_ref().and_then(Option::as_ref) == Some(&prepared.digest);
            let Comparison {
                is_current,
                is_new,
                can_roll_back,
            } = self.attempt.compare(&prepared).await;
            if is_current && let Err(error) = self.attempt.adopt(prepared).await {
                self.print(&format!("warning: {error}"));
            }
            self.machine.observe(Target {
                view,
                is_current: is_current || is_edited,
                is_new,
                can_roll_back,
            });
            if std::fs::remove_file(self.attempt.plan.retry_path()).is_ok() {
                self.machine.retry();
            }
        }
        if matches!(self.machine.status(), Status::RolledBack(_))
            && untouched.is_none()
            && self.attempt.lacks_good_files().await
        {
            self.machine.repair_rollback();
        }
    }

    async fn save(&mut self, progress: Progress) {
        self.attempt.record.progress = Some(progress);
        let saved = self.attempt.save().await.map_err(|error| self.fail(&error));
        self.machine.saved(saved, Instant::now());
    }

    async fn apply(&mut self) {
        let Some(prepared) = self.prepared.clone() else {
            return;
        };
        let digest = prepared.digest.clone();
        self.begin();
        let outcome = match self.attempt.try_state(prepared).await {
            Ok(()) => {
                self.keep_passed(Some(digest));
                self.update(|status| status.succeed(status::now()));
                Outcome::Passed
            }
            Err(error) if error.is_shutdown() => return self.interrupt(),
            Err(error) => {
                if self.attempt.plan.stops && !matches!(error, ApplyError::Held(_)) {
                    self.code = Some(error.code());
                }
                if self.attempt.record.is_command_pending {
                    Outcome::Failed(self.fail(&error))
                } else {
                    Outcome::Untouched(self.fail(&error))
                }
            }
        };
        self.update(|status| status.running_since = None);
        self.machine.applied(outcome, Instant::now());
        self.observe().await;
    }

    async fn roll_back(&mut self) {
        self.begin();
        let result = if self.claims.get().is_none() {
            Err(String::from("another hook writes its files"))
        } else {
            match self.attempt.roll_back().await {
                Err(error) if error.is_shutdown() => return self.interrupt(),
                result => result.map_err(|error| self.fail(&error)),
            }
        };
        if result.is_ok() {
            self.keep_passed(None);
        }
        self.update(|status| status.running_since = None);
        self.machine.rolled_back(result, Instant::now());
        self.observe().await;
    }

    fn begin(&mut self) {
        self.passed = None;
        self.attempt.refresh_context();
        self.update(|status| status.running_since = Some(status::now()));
    }

    fn keep_passed(&mut self, digest: Option<String>) {
        let signature = self.attempt.plan.signature_of_files();
        self.passed = Some(Passed { digest, signature });
    }

    /// Ends the hook with its change unfinished, as a crash would.
    fn interrupt(&mut self) {
        self.print(&ApplyError::Interrupted.to_string());
        self.update(|status| status.running_since = None);
        self.code = Some(0);
    }

    /// Prints and counts a failure. Returns its summary.
    fn fail(&self, error: &ApplyError) -> String {
        self.print(&error.to_string());
        self.update(|status| status.fail(error.summary(), status::now()));
        error.summary()
    }

    /// Reports the status of the machine.
    fn show(&mut self) {
        let now = self.machine.status();
        let index = match (&now, &self.prepared) {
            (Status::UpToDate, Some(prepared)) => Some(prepared.index),
            _ => Some(self.attempt.record.index).filter(|index| *index > 0),
        };
        self.update(|status| {
            (status.index, status.rolled_back) = (index, None);
            let failing = status.failing.take();
            match &now {
                Status::UpToDate | Status::Waiting(_) => {}
                Status::Changing => status.failing = failing,
                Status::RolledBack(reason) => status.rolled_back = Some(reason.clone()),
                Status::Unreachable(cause) | Status::Rejected(cause) | Status::Failed(cause) => {
                    let (tries, since) =
                        failing.map_or((1, status::now()), |old| (old.tries, old.since));
                    let cause = cause.clone();
                    status.failing = Some(Failing {
                        cause,
                        tries,
                        since,
                    });
                }
            }
            // Before its first comparison, the hook does not know whether it is up to date.
            if now == Status::Changing && self.prepared.is_none() {
                status.index = None;
            }
        });
        if self.shown.as_ref() != Some(&now) && matches!(now, Status::RolledBack(_)) {
            let name = &self.attempt.plan.name;
            self.print(&format!(
                "{now}; correct the keys, or try them again with: etcdctl hook retry {name}"
            ));
        }
        self.shown = Some(now);
    }

    fn update(&self, change: impl FnOnce(&mut HookStatus)) {
        self.notify.update(&self.attempt.plan.name, change);
    }

    fn print(&self, text: &str) {
        (self.attempt.print)(Some(&self.attempt.plan.name), text);
    }
}
