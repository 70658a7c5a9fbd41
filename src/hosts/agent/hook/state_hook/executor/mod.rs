//! Implements the *executor*: the only task that changes a state hook's files or runs its command. The
//! hook's state machine ([`Deployer`]) chooses the tasks, and the executor executes them one at a
//! time.

mod clearance;
mod drift;
mod expiring;
mod facts;
mod failures;
mod first_install;
mod idle;
mod orders;
mod packages;
mod prepare;
mod show;
mod site;
mod steps;
mod tasks;
mod trials;
mod turn;
mod turnless;

use std::cell::{Cell, OnceCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use oxetcd_base::util::file_lock::FileLock;
use oxetcd_fleet::report::restarts::RestartOrder;
use oxetcd_fleet::rollout::View;
use oxetcd_rollout::host::deployer::{Comparison, Deployer, HostFacts, Stop, Task, Update};
use oxetcd_rollout::host::{Progress, Status};

use self::drift::DriftMonitor;
use self::failures::FailureReporter;
use self::turn::{TurnContext, probe_liveness};
use crate::hook::install::balancer::Balancer;
use crate::hook::install::deploy::contact::survey_between_trials;
use crate::hook::install::deploy::stage::overlaps_disk_work;
use crate::hook::install::deploy::{Applier, ApplyError};
use crate::hook::install::site::starts::{list_stale_starts, wait_for_restart};
use crate::hook::keys::feed::FeedState;
use crate::hook::output::Signature;
use crate::hook::process::shutdown::Stage;
use crate::hook::record::drift::{DriftDetector, has_loss_of_turn};
use crate::hook::record::registration::Registration;
use crate::hook::record::state_file::RenderRecord;
use crate::hook::render::prepare::Prepared;
use crate::hook::status::notify::Notify;
use crate::hook::status::{self, HookStatus};

/// The pause between two attempts to save the last good files.
const SAVE_PAUSE: Duration = Duration::from_secs(5);

/// The pause after a failure to update the announcer's unit.
const ANNOUNCER_PAUSE: Duration = Duration::from_secs(10);

/// The task that installs a hook's rendered files, runs its commands, and rolls back after a failure.
pub(crate) struct Executor {
    deployer: Deployer,
    applier: Applier,
    /// Tells the hook service whether a rollback must finish before the hook is replaced.
    is_rolling_back: Rc<Cell<bool>>,
    notify: Rc<Notify>,
    claims: Rc<OnceCell<Vec<FileLock>>>,
    /// The metadata of the output files as the hook's last change left them. It is used to tell the
    /// hook's own writes from another program's edits. `None` while a change or its rollback runs.
    pub(crate) own_writes: watch::Sender<Option<Signature>>,
    turn: TurnContext,
    failures: FailureReporter,
    targets: watch::Receiver<Option<Prepared>>,
    /// Tells the render loop to reread the hook file and keys when the cluster asks for that. The
    /// value is the ID of the cluster's latest request.
    probe: watch::Sender<u64>,
    /// The most recently rendered files, or `None` before the first rendering.
    ///
    /// Also `None` while `is_held` is set. In that case the cluster has been replaced, and the hook
    /// is paused because the new cluster lacks the hook's keys.
    prepared: Option<Prepared>,
    is_held: bool,
    /// Whether a first install has replaced the hook's plan by that of the last good release.
    has_earlier_definition: bool,
    /// Whether the hook has seen an expiring key, and puts such keys in force by refreshes.
    follows_expiring_keys: bool,
    /// The metadata of the output files, used as the baseline for detecting edits by other
    /// programs. It is recorded after the hook's command succeeds, so that the command's own edits
    /// are not reverted.
    passed: Option<Passed>,
    drift: DriftMonitor,
    /// The index of the keys whose paths were last checked for foreign files outside a turn.
    surveyed: Option<u64>,
    /// The time at which to repeat a failed update of the announcer's unit.
    announcer_retry: Option<Instant>,
    /// The present orders of restarts, for all hooks.
    orders: watch::Receiver<Vec<RestartOrder>>,
    /// The ID of the order that this hook is carrying out.
    order: Option<u64>,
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

impl Executor {
    pub(crate) fn new(
        mut applier: Applier,
        notify: Rc<Notify>,
        claims: Rc<OnceCell<Vec<FileLock>>>,
        registration: Option<Registration>,
        targets: watch::Receiver<Option<Prepared>>,
        probe: watch::Sender<u64>,
        is_rolling_back: Rc<Cell<bool>>,
    ) -> Self {
        let deployer = facts::start_deployer(&applier);
        applier.record.evidence.clone_from(deployer.evidence());

        let Applier { plan, runner, .. } = &applier;
        notify.report_steps(&plan.name, &runner.output, plan.hook.turn.show_output);

        let mut executor = Self {
            deployer,
            is_rolling_back,
            turn: TurnContext::new(plan, Rc::clone(&notify), registration),
            failures: FailureReporter::new(Rc::clone(&notify)),
            drift: DriftMonitor {
                detector: DriftDetector::default(),
                notify: Rc::clone(&notify),
                claims: Rc::clone(&claims),
            },
            orders: notify.watch_orders(),
            order: None,
            targets,
            probe,
            applier,
            notify,
            claims,
            own_writes: watch::Sender::new(Some(Signature::new())),
            prepared: None,
            is_held: false,
            has_earlier_definition: false,
            follows_expiring_keys: false,
            passed: None,
            surveyed: None,
            announcer_retry: None,
            shown: None,
            code: None,
        };

        executor.failures.restrict_last_failure(&executor.applier);
        executor.describe_hook();
        executor.offer_restarts();
        executor
    }

    /// Applies each new set of rendered files, until shutdown or until a failure stops the hook.
    /// Returns the exit code.
    pub(crate) async fn run(mut self, mut feed: watch::Receiver<FeedState>) -> u8 {
        let mut stage = self.applier.stage.clone();
        let mut targets = self.targets.clone();
        let mut orders = self.orders.clone();
        self.applier.inherit_lease();
        let mut sparing = match &self.turn.registration {
            Some(registration) if self.deployer.is_rolling_back() => Some(
                self.applier
                    .spare_last_instances(registration.group.clone()),
            ),
            _ => None,
        };

        let mut has_new_clearance = false;
        loop {
            // Act on a clearance before looking at newer keys, or busy keys would starve all other tasks.
            if !std::mem::take(&mut has_new_clearance) {
                Box::pin(self.catch_up(&mut targets)).await;
                Box::pin(self.follow_backends()).await;
                Box::pin(self.survey_paths(&feed)).await;
            }
            if !self.deployer.is_rolling_back() {
                drop(sparing.take());
            }

            let facts = self.gather_facts(&feed.borrow_and_update(), *stage.borrow_and_update());
            let task = self.deployer.next(&facts, Instant::now());
            self.is_rolling_back.set(self.deployer.is_rolling_back());
            self.save_evidence(&task).await;

            match task {
                Task::Save(progress) => self.save(progress).await,
                Task::Send(request) => {
                    self.show(true);
                    Box::pin(self.take_step(*request)).await;
                }
                Task::AskOrder => {
                    Box::pin(self.ask_order(&facts)).await;
                    Box::pin(self.choose_first_release()).await;
                    has_new_clearance = true;
                }
                Task::Run(mut trial) => Box::pin(self.run_trial(&mut trial)).await,
                Task::SurveyContact => {
                    self.show(false);
                    Box::pin(survey_between_trials(&mut self.deployer, &mut self.applier)).await;
                }
                Task::ProbeService => {
                    let probe = Box::pin(probe_liveness(&mut self.applier)).await;
                    self.deployer.probed(probe, Instant::now());
                }

                Task::CompareFiles => self
                    .deployer
                    .compared(self.applier.lacks_good_files().await),
                Task::RestoreFiles => Box::pin(self.restore_files()).await,
                Task::RewriteFiles => Box::pin(self.rewrite_files()).await,
                Task::RepairInPlace { may_reload } => {
                    Box::pin(self.repair_in_place(may_reload)).await
                }

                Task::Wait(until) => {
                    let until = self.prepare_wait(until).await;
                    let backends = Balancer::wait(self.find_following());
                    let starts = list_stale_starts(&self.applier.record);
                    tokio::select! {
                        () = self.turn.wait_for_queue_status(
                            &self.applier.client,
                            &mut self.deployer,
                            self.prepared.as_ref(),
                            until,
                            facts.has_outage,
                        ) => {}
                        () = backends => {}
                        ended = wait_for_restart(&starts) => self.drift.note_restart(&mut self.applier, ended).await,
                        Ok(()) = targets.changed() => targets.mark_changed(),
                        Ok(()) = feed.changed(), if self.prepared.is_none() => {}
                        Ok(()) = orders.changed() => {}
                        Ok(()) = stage.changed() => {}
                    }
                }
                Task::Exit => {
                    self.prepare_wait(None).await;
                    self.applier.lease.abandon();
                    return self.code.unwrap_or(0);
                }
            }
        }
    }

    /// Takes in what has happened since the last task: new renderings, drift and lost services.
    async fn catch_up(&mut self, targets: &mut watch::Receiver<Option<Prepared>>) {
        self.note_drift().await;
        if let Some(queue_status) = self.deployer.machine().queue_status() {
            self.probe.send_if_modified(|probe| {
                std::mem::replace(probe, queue_status.probe) != queue_status.probe
            });
        }

        if targets.has_changed().unwrap_or(false) {
            let latest = targets.borrow_and_update().clone();
            if let Some(latest) = latest {
                if Box::pin(self.regain_turns(&latest)).await {
                    return;
                }
                self.accept(latest).await;
            }
            self.maintain_announcer().await;
            self.observe().await;
        } else if self.turn.deferred.is_some() && !self.applier.record.has_never_passed() {
            self.prepared = self.turn.deferred.take();
            self.observe().await;
        }

        let now = Instant::now();
        if self.announcer_retry.is_some_and(|due| due <= now) {
            self.maintain_announcer().await;
        }

        self.note_drift().await;
        self.take_order();
        if self.deployer.is_catching_up() {
            self.applier.withhold_until_caught_up();
        } else {
            self.applier.release_unless_pending();
        }
        self.failures
            .report_lost_service(&self.applier, &self.deployer)
            .await;
    }

    fn gather_facts(&self, feed: &FeedState, stage: Stage) -> HostFacts {
        let Applier { plan, record, .. } = &self.applier;
        let stop = match stage {
            _ if self.code.is_some() => Some(Stop::Interrupt),
            Stage::Running => None,
            Stage::Retiring => Some(Stop::Retire),
            Stage::Stopping | Stage::Terminating | Stage::Killing => Some(Stop::Interrupt),
        };

        HostFacts {
            lacks_claims: self.claims.get().is_none(),
            // Spare other hooks the system calls, because only a guarded hook repairs files.
            has_missing_file: plan.is_guarded()
                && !has_loss_of_turn(plan, record)
                && plan.signature_of_files().contains(&None),
            has_intact_files: self.find_intact().is_some(),
            has_outage: feed.outage.is_some(),
            is_stale: self
                .find_latest()
                .is_some_and(|prepared| prepared.index < feed.start)
                || self.has_keys_of_former_cluster(),
            is_suspended: self.prepared.is_none() && self.update(|status| status.is_suspended()),
            has_fallen_back: self.turn.deferred.is_some(),
            has_finished_transition: plan.has_finished_transition(record)
                && RenderRecord::peek(&plan.state).hook == record.hook,
            stop,
            ..self.applier.to_recorded_facts()
        }
    }

    async fn maintain_announcer(&mut self) {
        let is_retry = self.announcer_retry.take().is_some();
        if let Err(error) = Box::pin(self.applier.maintain_announcer(is_retry)).await {
            self.print(&format!("warning: cannot update the announcer: {error}"));
            self.announcer_retry = Some(Instant::now() + ANNOUNCER_PAUSE);
        }
    }

    /// Saves the last good files and publishes the status. Returns the end of the wait, which is
    /// before `until` if the save or the announcer's update must be repeated.
    async fn prepare_wait(&mut self, until: Option<Instant>) -> Option<Instant> {
        let mut save_retry = None;
        if let Err(error) = self.applier.good.save(&self.applier.plan).await {
            self.update(|status| status.fail(error.summary(), status::now()));
            save_retry = Some(Instant::now() + SAVE_PAUSE);
        }

        self.show(true);
        let ends = [until, save_retry, self.announcer_retry];
        ends.into_iter().flatten().min()
    }

    /// Saves the settings that have passed, if they have changed and `task` does not save them anyway.
    async fn save_evidence(&mut self, task: &Task) {
        let evidence = self.deployer.evidence();
        if self.applier.record.evidence == *evidence {
            return;
        }

        self.applier.record.evidence.clone_from(evidence);
        if !matches!(task, Task::Save(_)) || !self.applier.plan.is_guarded() {
            // Ignore an error, because the evidence stays in memory and is written with the next save.
            let _ = self.applier.save().await;
        }
    }

    /// Stores the newly rendered files `latest` as the next files to apply, with two exceptions:
    ///
    /// - If identical files were deferred for a first install, `latest` is deferred too.
    /// - Otherwise, if the cluster was replaced by one that lacks the hook's keys, `latest` is
    ///   discarded.
    async fn accept(&mut self, mut latest: Prepared) {
        // The rendering has looked up the host's address, which a site's probe needs.
        if self.applier.plan.is_service() {
            self.applier.refresh_context();
        }

        // What the command has done to a file stays, or the command would run for ever. The next write
        // of a key repairs the file, unless that would take a turn.
        let Applier { plan, record, .. } = &self.applier;
        let has_drift = record.drift.values().any(|change| !change.is_restored);
        let is_newer = (self.prepared.as_ref()).is_some_and(|known| known.index < latest.index);
        if has_drift && is_newer && plan.at_once.is_none() {
            self.passed = None;
        }

        self.turn.sources.clone_from(&latest.sources);
        self.is_held = latest.hold.is_some();
        if !self.is_held {
            Box::pin(self.applier.follow_facts(&latest)).await;
            self.applier.keep_earlier_state(&mut latest);
            if let Some(balancer) = &mut self.applier.balancer {
                balancer.accept_cluster(latest.removals.cluster.as_ref());
            }
        }

        let deferred = self.turn.deferred.take();
        if deferred.is_some_and(|old| old.state == latest.state && old.digest == latest.digest) {
            self.turn.deferred = Some(latest);
        } else {
            // Apply nothing while `is_held`: the cluster was replaced by one that lacks the hook's
            // keys.
            self.prepared = (!self.is_held).then_some(latest);
        }
    }

    /// Passes the latest rendering to the rollout state machine, and tells the machine whether
    /// those files are already applied.
    async fn observe(&mut self) {
        // Exit and start again, because the present keys need the present definition.
        if self.has_earlier_definition && self.turn.deferred.is_none() {
            self.prepared = None;
            self.code.get_or_insert(0);
            return;
        }

        if self.is_held {
            self.describe_hook();
            self.deployer.hold();
        }

        if let Some(prepared) = &mut self.prepared {
            prepared.removals.is_deferred = self.deployer.clearance().removal_wait.is_some();
            self.applier.refresh_backends(prepared).await;
        }
        let Some(prepared) = self.prepared.clone() else {
            return;
        };
        self.applier.runner.output.learn_secrets(&prepared.secrets);

        // A refresh may have passed with the same files, but not with the edited commands.
        let passed = self.find_intact().and_then(|passed| passed.digest.as_ref());
        let has_passed =
            passed == Some(&prepared.digest) && !self.applier.plan.is_untried(&self.applier.record);
        let mut comparison = if self.applier.plan.is_guarded() {
            self.applier.compare(&prepared).await
        } else {
            // Skip comparing the new files with those on disk if the hook has no `verify`, rollback
            // or `rollout`. Such a hook takes no rollout turn, and applying unchanged files is a
            // no-op.
            Comparison::default()
        };

        self.turn.only_reloads = false;
        let is_in_place = comparison.is_current || has_passed;
        if !is_in_place && let Ok(files) = &prepared.files {
            let Applier { plan, record, .. } = &self.applier;
            self.turn.only_reloads = Box::pin(plan.would_only_reload(record, files)).await;
        }
        if comparison.is_current {
            // Look for drift first, because adopting the files corrects their modes without a record.
            self.note_drift().await;
            let adopted = self.applier.adopt(prepared.clone()).await;
            self.applier.warn_on_error(adopted);
        }

        self.describe_hook();
        comparison.is_current = is_in_place;
        if self.drift.detector.has_reboot_loss {
            comparison.update = Update::Change;
        }
        let decision = self.decide(&prepared, comparison);
        let mut view = self.to_view(&prepared, &decision.version);
        if decision.has_replacement && self.applier.plan.at_once.is_some() {
            view.mark_replacement();
        }

        if is_in_place {
            self.failures.passed = Some(view.clone());
        } else if facts::has_unguarded_change(&self.applier, &prepared) {
            let index = self.applier.record.index;
            self.deployer.inherit(View {
                index,
                ..view.clone()
            });
        }
        self.deployer.observe_expiring(decision.refresh);
        self.deployer.observe(view, decision.comparison);

        if std::fs::remove_file(self.applier.plan.retry_path()).is_ok() {
            self.deployer.retry();
        }
    }

    /// Describes `prepared` for the rollout. `version` identifies its files.
    fn to_view(&self, prepared: &Prepared, version: &str) -> View {
        // Identify a site's files by their keys, because stored halts and state files have that digest.
        // `describe_hook` adds the digest of the files themselves.
        let plan = &self.applier.plan;
        let is_identified_by_keys = plan.is_service() && prepared.files.is_ok();
        View {
            index: prepared.index,
            state: prepared.state.clone(),
            content: plan.digest_try(if is_identified_by_keys {
                &prepared.state
            } else {
                version
            }),
            gap: prepared.gap,
        }
    }

    fn describe_hook(&mut self) {
        let is_outdated = self.turn.sources.is_outdated;
        let mut facts = self.turn.to_facts(&self.applier);
        if self.applier.plan.is_service() {
            facts.rendered = self.prepared.as_ref().map(|files| files.digest.clone());
        }
        self.deployer.describe(facts, is_outdated, Instant::now());
    }

    /// Returns the rendering of the latest keys, even if a first install has deferred it.
    fn find_latest(&self) -> Option<&Prepared> {
        self.turn.deferred.as_ref().or(self.prepared.as_ref())
    }

    fn has_newer_rendering(&self) -> bool {
        let to_digest = |prepared: &Prepared| prepared.digest.clone();
        self.targets.borrow().as_ref().map(to_digest) != self.find_latest().map(to_digest)
    }

    /// Returns the record of the last successful command, or `None` if the output files have
    /// changed on disk since then.
    fn find_intact(&self) -> Option<&Passed> {
        let passed = self.passed.as_ref();
        passed.filter(|passed| passed.signature == self.applier.plan.signature_of_files())
    }

    async fn save(&mut self, progress: Progress) {
        if !self.applier.plan.is_guarded() {
            // A hook without `verify`, rollback or `rollout` does not need `progress` after a
            // crash, so skip the write and report success. Such a hook needs only
            // `is_command_pending`, which is saved separately.
            return self.deployer.saved(Ok::<_, String>(()), Instant::now());
        }

        // A change without a pending command counts as settled after a crash. So its start can be saved
        // together with that command, before the first file is replaced.
        let Applier { plan, record, .. } = &mut self.applier;
        let is_start = matches!(progress, Progress::Changing(_)) && !record.is_command_pending;
        record.progress = Some(progress);
        if is_start && overlaps_disk_work(plan) {
            return self.deployer.saved(Ok::<_, String>(()), Instant::now());
        }

        let saved = self.applier.save().await.map_err(|error| self.fail(&error));
        self.deployer.saved(saved, Instant::now());
    }

    /// Prints `error`, records the failure in the hook's status, and returns the error's summary.
    fn fail(&self, error: &ApplyError) -> String {
        let mut text = error.to_string();
        if let Some(setting) = error.find_expired_limit(self.applier.plan.is_service()) {
            text += &format!("; `{setting}` sets that limit");
        }

        if self.applier.plan.is_guarded() || self.code.is_some() {
            self.print(&text);
        } else {
            let seconds = self.deployer.machine().retry_delay().as_secs();
            self.print(&format!("{text}; trying again in {seconds} s"));
        }
        self.update(|status| status.fail(error.summary(), status::now()));
        error.summary()
    }

    async fn note_drift(&mut self) {
        let has_rendering = self.prepared.is_some();
        self.drift.check(&mut self.applier, has_rendering).await;
    }

    fn update<T>(&self, change: impl FnOnce(&mut HookStatus) -> T) -> T {
        self.notify.update(&self.applier.plan.name, change)
    }

    fn print(&self, text: &str) {
        self.applier.log(text);
    }
}
