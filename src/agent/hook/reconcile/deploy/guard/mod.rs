//! Implements the *guard*: the only task that changes a state hook's files or runs its command. The
//! hook's state machine ([`Machine`]) chooses the actions, and the guard executes them one at a
//! time.

mod cause;
mod drift;
mod edited_verify;
mod idle;
mod progress;
mod repair;
mod show;
mod turn;

use std::cell::{Cell, OnceCell};
use std::fs::File;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use self::cause::CauseContext;
use self::edited_verify::EditedVerify;
use self::turn::{ServiceLiveness, TurnContext};
use super::apply::{ApplyError, Attempt};
use super::trial::Comparison;
use crate::agent::hook::notify::Notify;
use crate::agent::hook::reconcile::keys::feed::FeedState;
use crate::agent::hook::reconcile::output::Signature;
use crate::agent::hook::reconcile::rendering::prepare::Prepared;
use crate::agent::hook::reconcile::storage::drift::DriftDetector;
use crate::agent::hook::reconcile::storage::record::RenderRecord;
use crate::agent::hook::reconcile::storage::registration::Registration;
use crate::agent::hook::shutdown::Stage;
use crate::agent::hook::sleep_until;
use crate::agent::hook::status::{self, HookStatus};
use crate::agent::rollout::evidence::Definition;
use crate::agent::rollout::{Action, Machine, Outcome, Progress, Status, Target};
use crate::fleet::rollout::{RolloutStep, View};

/// The polling interval while a hook waits for its files to be rendered again after a cluster
/// outage. The hook asks for no turn until then, because a restore from backup could have changed
/// the keys.
const STALE_PAUSE: Duration = Duration::from_millis(500);

/// The pause between two attempts to save the last good files.
const SAVE_PAUSE: Duration = Duration::from_secs(5);

/// The interval of checks whether to abandon a change that a restart interrupted. The change is
/// abandoned if the hook's definition in the cluster has become unusable.
const STRANDED_PAUSE: Duration = Duration::from_secs(1);

/// The task that installs a hook's rendered files, runs its commands, and rolls back after a failure.
pub(crate) struct Guard {
    machine: Machine,
    attempt: Attempt,
    definition: Definition,
    /// Tells the hook service whether a rollback must finish before the hook is replaced.
    is_rolling_back: Rc<Cell<bool>>,
    notify: Rc<Notify>,
    claims: Rc<OnceCell<Vec<File>>>,
    /// The metadata of the output files as the hook's last change left them. It is used to tell the
    /// hook's own writes from another program's edits. `None` while the hook is applying a change.
    pub(crate) own_writes: watch::Sender<Option<Signature>>,
    /// The hook's membership in its rollout; `None` without `rollout`.
    registration: Option<Registration>,
    turn: TurnContext,
    cause: CauseContext,
    edited_verify: Option<EditedVerify>,
    targets: watch::Receiver<Option<Prepared>>,
    /// Tells the render loop to reread the hook file and keys when the cluster asks for that. The
    /// value is the ID of the cluster's latest request.
    probe: watch::Sender<u64>,
    /// Whether an output file was missing when the hook started, and the hook's command has not run
    /// since.
    began_without_files: bool,
    /// Whether missing files were restored, and the hook's command has yet to run for them.
    owes_command: bool,
    /// The most recently rendered files, or `None` before the first rendering.
    ///
    /// Also `None` while `is_held` is set. In that case the cluster has been replaced, and the hook
    /// is paused because the new cluster lacks the hook's keys.
    prepared: Option<Prepared>,
    is_held: bool,
    /// The metadata of the output files, used as the baseline for detecting edits by other
    /// programs. It is recorded after the hook's command succeeds, so that the command's own edits
    /// are not reverted.
    passed: Option<Passed>,
    /// Whether the files on disk may have changed since they were last compared with the files kept
    /// for a rollback.
    is_unchecked: bool,
    drift: DriftDetector,
    /// The status that was last reported.
    shown: Option<Status>,
    /// The exit code, once the hook has to exit. It is the error's code after a failure with
    /// `on-failure: stop`. It is 0 if a shutdown has interrupted a change or rollback.
    code: Option<u8>,
}

struct Passed {
    /// The digest of the rendered output that was applied, or `None` if a rollback restored the
    /// files.
    digest: Option<String>,
    signature: Signature,
}

impl Guard {
    pub(crate) fn new(
        mut attempt: Attempt,
        notify: Rc<Notify>,
        claims: Rc<OnceCell<Vec<File>>>,
        registration: Option<Registration>,
        targets: watch::Receiver<Option<Prepared>>,
        probe: watch::Sender<u64>,
        is_rolling_back: Rc<Cell<bool>>,
    ) -> Self {
        let progress = attempt.record.progress.clone().unwrap_or_default();
        let mut guard = Self {
            machine: Machine::new(attempt.plan.options(), progress),
            began_without_files: attempt.plan.signature_of_files().contains(&None),
            owes_command: false,
            definition: attempt.plan.to_definition(),
            is_rolling_back,
            turn: TurnContext::new(&attempt.plan),
            cause: CauseContext::new(),
            edited_verify: EditedVerify::detect(&attempt.plan, &mut attempt.record),
            targets,
            probe,
            attempt,
            notify,
            claims,
            registration,
            own_writes: watch::Sender::new(Some(Signature::new())),
            is_unchecked: true,
            drift: DriftDetector::default(),
            prepared: None,
            is_held: false,
            passed: None,
            shown: None,
            code: None,
        };

        guard.restrict_last_failure();
        guard.machine.describe(guard.to_facts(), Instant::now());
        guard
    }

    /// Applies each new set of rendered files, until shutdown or until a failure stops the hook.
    /// Returns the exit code.
    pub(crate) async fn run(mut self, mut feed: watch::Receiver<FeedState>) -> u8 {
        let mut stage = self.attempt.stage.clone();
        let mut targets = self.targets.clone();
        self.attempt.inherit_lease();

        loop {
            Box::pin(self.note_drift()).await;
            if let Some(queue_status) = self.machine.queue_status() {
                self.probe.send_if_modified(|probe| {
                    std::mem::replace(probe, queue_status.probe) != queue_status.probe
                });
            }

            if targets.has_changed().unwrap_or(false) {
                let latest = targets.borrow_and_update().clone();
                if let Some(latest) = latest {
                    self.accept(latest);
                }
                self.observe().await;
            } else if self.turn.deferred.is_some() && !self.attempt.record.has_never_passed() {
                self.prepared = self.turn.deferred.take();
                self.observe().await;
            }

            if feed.borrow_and_update().outage.is_some() || self.is_held {
                self.machine.undo_interrupted();
            }
            if *stage.borrow_and_update() == Stage::Retiring || self.is_stranded() {
                self.machine.abandon();
            }

            Box::pin(self.repair()).await;
            Box::pin(self.note_drift()).await;
            self.attempt.release_unless_pending();
            Box::pin(self.report_lost_service()).await;

            // If the `verify` command was edited, run the new command before reporting the host as
            // up to date.
            let verify_due = self.find_verify_due();
            if verify_due.is_some_and(|due| due <= Instant::now()) {
                if *stage.borrow() >= Stage::Stopping {
                    return self.code.unwrap_or(0);
                }
                Box::pin(self.try_edited_verify()).await;
                continue;
            }
            self.note_passed_sources().await;

            let mut action = self.machine.next(Instant::now());
            let failure = self.machine.find_failure();
            self.is_rolling_back
                .set(failure.is_some_and(|failure| failure.is_rolling_back));

            let asks_for_turn = matches!(&action, Action::Send(request) if matches!(request.step, RolloutStep::Ask { .. }));
            if asks_for_turn {
                if self.is_stale(&feed.borrow()) {
                    action = Action::Wait(Some(Instant::now() + STALE_PAUSE));
                } else if self.needs_liveness_probe() && *stage.borrow() < Stage::Stopping {
                    Box::pin(self.probe_liveness()).await;
                    continue;
                }
            }

            if let Action::Wait(until) = &mut action
                && let Err(error) = self.attempt.save_good_files().await
            {
                self.update(|status| status.fail(error.summary(), status::now()));
                *until = until
                    .iter()
                    .copied()
                    .chain([Instant::now() + SAVE_PAUSE])
                    .min();
            }

            if !matches!(action, Action::Save(_)) {
                self.show(matches!(action, Action::Send(_) | Action::Wait(_)));
            }

            // If the hook is shutting down, start no new work, but still save and report its
            // progress.
            let is_ending = self.is_ending(&action);
            let may_be_stranded = self.has_interrupted_version();
            match action {
                Action::Save(progress) => self.save(progress).await,
                Action::Send(request)
                    if !is_ending || !matches!(request.step, RolloutStep::Ask { .. }) =>
                {
                    Box::pin(self.take_step(request)).await;
                }
                Action::Apply if !is_ending => Box::pin(self.apply()).await,
                Action::RollBack if !is_ending => Box::pin(self.roll_back()).await,
                Action::Wait(until) if !is_ending => tokio::select! {
                    () = sleep_until(verify_due) => {}
                    () = tokio::time::sleep(STRANDED_PAUSE), if may_be_stranded => {}
                    () = self.wait_for_queue_status(until) => {}
                    Ok(()) = targets.changed() => targets.mark_changed(),
                    Ok(()) = feed.changed(), if self.prepared.is_none() => {}
                    Ok(()) = stage.changed() => {}
                },
                Action::Send(_) | Action::Apply | Action::RollBack | Action::Wait(_) => {
                    self.attempt.abandon_lease();
                    return self.code.unwrap_or(0);
                }
            }
        }
    }

    /// Returns whether the hook was restarted in the middle of a change, and has not rendered its
    /// files since. Always returns false for a hook that is defined in a local file.
    fn has_interrupted_version(&self) -> bool {
        self.attempt.plan.hook.source.is_some()
            && self.prepared.is_none()
            && !self.is_held
            && self.machine.owes_rollback()
    }

    /// Returns whether the hook was restarted in the middle of a change, and cannot resume that
    /// change. This happens if the hook's definition in the cluster has changed, and this host
    /// cannot load or use the new definition.
    fn is_stranded(&self) -> bool {
        let name = &self.attempt.plan.name;
        self.has_interrupted_version() && self.notify.update(name, |status| status.is_suspended())
    }

    /// Returns whether the hook should exit instead of starting `action`.
    fn is_ending(&self, action: &Action) -> bool {
        let stage = *self.attempt.stage.borrow();
        if self.code.is_some() || stage >= Stage::Stopping {
            return true;
        }
        if stage == Stage::Retiring {
            return !self.machine.owes_rollback();
        }

        let is_idle =
            matches!(action, Action::Wait(_)) && self.machine.status() == Status::UpToDate;
        let is_saved =
            || RenderRecord::peek(&self.attempt.plan.state).hook == self.attempt.record.hook;
        is_idle
            && self
                .attempt
                .plan
                .has_finished_transition(&self.attempt.record)
            && is_saved()
    }

    /// Stores the newly rendered files `latest` as the next files to apply, with two exceptions:
    ///
    /// - If identical files were deferred because the rollout is halted, `latest` is deferred too.
    /// - Otherwise, if the cluster was replaced by one that lacks the hook's keys, `latest` is
    ///   discarded.
    fn accept(&mut self, latest: Prepared) {
        if self.turn.sources.is_outdated != latest.sources.is_outdated {
            self.machine.repeat(Instant::now());
        }
        self.turn.sources.clone_from(&latest.sources);
        self.is_held = latest.hold.is_some();

        let deferred = self.turn.deferred.take();
        if deferred.is_some_and(|old| old.state == latest.state && old.digest == latest.digest) {
            self.turn.deferred = Some(latest);
        } else {
            // Apply nothing while `is_held`: the cluster was replaced by one that lacks the hook's
            // keys.
            self.prepared = (!self.is_held).then_some(latest);
        }
    }

    /// Returns whether the latest files were rendered before a cluster outage, and so must not be
    /// applied.
    ///
    /// The cluster might have been restored from a backup during the outage. A restore can erase
    /// the halt that was keeping bad files from being applied.
    fn is_stale(&self, feed: &FeedState) -> bool {
        let latest = self.turn.deferred.as_ref().or(self.prepared.as_ref());
        feed.outage.is_some() || latest.is_some_and(|prepared| prepared.index < feed.start)
    }

    /// Passes the latest rendering to the rollout state machine, and tells the machine whether
    /// those files are already applied.
    async fn observe(&mut self) {
        self.is_unchecked = true;
        if self.is_held {
            self.machine.describe(self.to_facts(), Instant::now());
            self.machine.hold();
        }

        let Some(prepared) = self.prepared.clone() else {
            return;
        };
        let view = View {
            index: prepared.index,
            state: prepared.state.clone(),
            content: self.attempt.plan.digest_try(&prepared.digest),
            gap: prepared.gap,
        };

        let has_passed =
            self.find_intact().and_then(|passed| passed.digest.as_ref()) == Some(&prepared.digest);
        let Comparison {
            is_current,
            is_new,
            can_roll_back,
            can_remove,
        } = if self.attempt.plan.is_guarded() {
            self.attempt.compare(&prepared).await
        } else {
            // Skip comparing the new files with those on disk if the hook has no `verify`, rollback
            // or `rollout`. Such a hook takes no rollout turn, and applying unchanged files is a
            // no-op.
            Comparison::default()
        };

        if is_current || has_passed {
            self.cause.passed = Some(view.clone());
        }
        if is_current && let Err(error) = self.attempt.adopt(prepared).await {
            self.print(&format!("warning: {error}"));
        }

        self.machine.describe(self.to_facts(), Instant::now());
        self.machine.observe(Target {
            view,
            is_current: (is_current || has_passed) && !self.owes_command,
            is_new: is_new && self.turn.liveness == ServiceLiveness::Down,
            can_roll_back: can_roll_back
                || can_remove && self.turn.liveness == ServiceLiveness::Live,
        });

        if std::fs::remove_file(self.attempt.plan.retry_path()).is_ok() {
            self.machine.retry();
        }
    }

    /// Returns the record of the last successful command, or `None` if the output files have
    /// changed on disk since then.
    fn find_intact(&self) -> Option<&Passed> {
        let passed = self.passed.as_ref();
        passed.filter(|passed| passed.signature == self.attempt.plan.signature_of_files())
    }

    async fn save(&mut self, progress: Progress) {
        if !self.attempt.plan.is_guarded() {
            // A hook without `verify`, rollback or `rollout` does not need `progress` after a
            // crash, so skip the write and report success. Such a hook needs only
            // `is_command_pending`, which is saved separately.
            return self.machine.saved(Ok::<_, String>(()), Instant::now());
        }

        self.attempt.record.progress = Some(progress);
        let saved = self.attempt.save().await.map_err(|error| self.fail(&error));
        self.machine.saved(saved, Instant::now());
    }

    async fn apply(&mut self) {
        let Some(prepared) = self.prepared.clone() else {
            return;
        };
        let digest = prepared.digest.clone();
        let index = prepared.index;

        // Record the start time, so that a failure report can quote the systemd journal from that
        // point. Do not reset the time on a retry, because a retry might log only that systemd
        // refused another start.
        if !self.attempt.record.is_command_pending {
            self.cause.since = status::now();
        }
        self.update_progress(|progress| progress.attempt = Some(index));

        self.begin();
        self.own_writes.send_replace(None);
        let is_guarded = self.attempt.plan.is_guarded();
        let result = match self.open_trial().await {
            Ok(terms) => self.attempt.try_state(prepared, &terms).await,
            Err(error) => Err(error),
        };

        let has_written = matches!(result, Ok(true)) || self.attempt.record.is_command_pending;
        let written = has_written.then(|| self.attempt.plan.signature_of_files());
        self.own_writes
            .send_replace(Some(written.unwrap_or_default()));

        let outcome = match result {
            Ok(has_acted) => {
                if has_acted {
                    self.note_passed_commands().await;
                }
                if is_guarded {
                    self.keep_passed(Some(digest));
                    self.accept_verify().await;
                }
                self.update(|status| {
                    if has_acted || status.failing.is_some() {
                        status.succeed(status::now());
                    }
                });
                Outcome::Passed
            }
            Err(error) if error.is_shutdown() => return self.interrupt(),
            Err(error @ ApplyError::Superseded) => {
                self.print(&error.to_string());
                Outcome::Superseded
            }
            Err(error @ ApplyError::Postponed(_)) => {
                if !self.attempt.record.is_command_pending {
                    self.attempt.record.services.clear();
                }
                Outcome::Postponed(self.fail(&error))
            }
            Err(error) => self.fail_change(&error).await,
        };

        self.end_attempt(index, &outcome);
        self.update(|status| status.running_since = None);
        self.machine.applied(outcome, Instant::now());
        if is_guarded {
            self.observe().await;
        }
    }

    async fn fail_change(&mut self, error: &ApplyError) -> Outcome {
        if self.attempt.plan.stops && !matches!(error, ApplyError::Held(_)) {
            self.code = Some(error.code());
        }

        self.turn.failure = Some(self.report_error(error).await);
        self.cause.is_host_at_fault = error.is_of_disk() || matches!(error, ApplyError::Held(_));

        let reason = self.fail(error);
        if self.attempt.record.is_command_pending {
            return Outcome::Failed(reason);
        }

        self.attempt.record.services.clear();
        if error.is_of_disk() {
            Outcome::Unable(reason)
        } else {
            Outcome::Untouched(reason)
        }
    }

    async fn roll_back(&mut self) {
        self.begin();
        let result = if self.claims.get().is_none() {
            Err(String::from("another hook writes its files"))
        } else {
            let mut terms = self.to_terms();
            terms.undoes_change = true;
            match self.attempt.roll_back(&terms).await {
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
        self.began_without_files = false;
        self.attempt.refresh_context();
        self.update(|status| status.running_since = Some(status::now()));
    }

    fn keep_passed(&mut self, digest: Option<String>) {
        let signature = self.attempt.plan.signature_of_files();
        self.passed = Some(Passed { digest, signature });
        self.owes_command = false;
    }

    /// Makes the hook exit without finishing its current change. The next start resumes the change,
    /// as after a crash.
    fn interrupt(&mut self) {
        self.print(&ApplyError::Interrupted.to_string());
        self.update(|status| status.running_since = None);
        self.code = Some(0);
    }

    /// Prints `error`, records the failure in the hook's status, and returns the error's summary.
    fn fail(&self, error: &ApplyError) -> String {
        if self.attempt.plan.is_guarded() || self.code.is_some() {
            self.print(&error.to_string());
        } else {
            let seconds = self.machine.retry_delay().as_secs();
            self.print(&format!("{error}; trying again in {seconds} s"));
        }
        self.update(|status| status.fail(error.summary(), status::now()));
        error.summary()
    }

    fn update(&self, change: impl FnOnce(&mut HookStatus)) {
        self.notify.update(&self.attempt.plan.name, change);
    }

    fn print(&self, text: &str) {
        (self.attempt.print)(Some(&self.attempt.plan.name), text);
    }
}
