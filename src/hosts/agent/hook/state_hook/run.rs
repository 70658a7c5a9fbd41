//! Runs one state hook. When the watched keys change, the `schedule` module decides when to render
//! the templates. The `executor` module then installs the rendered files and runs the hook's command.

use std::cell::{Cell, OnceCell};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};

use oxetcd_base::util::file_lock::FileLock;
use oxetcd_base::util::tick::aligned_interval;
use oxetcd_client::Client;
use oxetcd_fleet::report::FollowerFacts;
use oxetcd_fleet::rollout::{HookProgress, KeyScope};
use oxetcd_hookfile::leftovers::{LEFTOVER_INTERVAL, describe_paths};
use oxetcd_hookfile::render::ClaimError;
use oxetcd_hookfile::schema::directory::PrintLine;
use oxetcd_template::sandbox;
use oxetcd_template::watched::tree::Tree;

use super::executor::Executor;
use super::once::lock_gate;
use super::revert::note_revert;
use super::schedule::{DueKeys, Schedule};
use super::settled::SettledKeys;
use super::sole_key::SoleKey;
use super::whole::watch_whole_changes;
use crate::hook::event_hook::run::RunError;
use crate::hook::install::balancer::Balancer;
use crate::hook::install::deploy::Applier;
use crate::hook::install::writable;
use crate::hook::keys::feed::{Feed, FeedState, Feeds, Relisting};
use crate::hook::keys::lookout::Lookout;
use crate::hook::output::Signature;
use crate::hook::plan::state::StatePlan;
use crate::hook::process::shutdown::{Stage, run_until};
use crate::hook::record::backup;
use crate::hook::record::claim::{claim, wait_for_release};
use crate::hook::record::inheritance::{inherit_passed_commands, inherit_pending_command};
use crate::hook::record::owned;
use crate::hook::record::registration::{Registration, to_group};
use crate::hook::record::state_file::{RecordFile, RenderRecord};
use crate::hook::record::{migrate, undo};
use crate::hook::render::empty_source::wait_for_sources;
use crate::hook::render::latest::HookRenderer;
use crate::hook::render::prepare::{Prepared, SourceCheck};
use crate::hook::render::removals;
use crate::hook::sleep_until;
use crate::hook::status::HookStatus;
use crate::hook::status::hold;
use crate::hook::status::notify::Notify;

/// The interval at which files are polled for changes by other programs.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

struct Run {
    plan: Arc<StatePlan>,
    client: Arc<Client>,
    notify: Rc<Notify>,
    stage: watch::Receiver<Stage>,
    schedule: Schedule,
    settled: Rc<SettledKeys>,
    sole_key: Rc<SoleKey>,
    /// Whether the latest rendering has left out writes whose delay has not ended.
    is_holding_back: Rc<Cell<bool>>,
    lookout: Lookout,
    feed: Rc<Feed>,
    /// The last update that this hook has processed from `feed`, which watches the hook's keys.
    seen: FeedState,
    /// The locks on the hook's output files. Unset until all of them are acquired.
    claims: Rc<OnceCell<Vec<FileLock>>>,
    /// The content of the state file when the hook started.
    record: RenderRecord,
    /// The metadata of the hook's files at the last check, used to detect edits by other programs.
    signature: Signature,
    /// The rendering task, which returns `None` if the hook is stopping.
    work: JoinSet<Option<Prepared>>,
    /// The task that writes the files and runs the hook's command. It returns the hook's exit code.
    executor: JoinSet<u8>,
    /// The channel that passes the latest rendered files to the `executor` task, which applies them.
    targets: watch::Sender<Option<Prepared>>,
    /// The ID of the cluster's latest request to reread the hook file and the keys. For example,
    /// `etcdctl rollout wait` causes such a request. The `executor` task sets this value.
    probe: watch::Sender<u64>,
    /// The warnings of the last rendering.
    warnings: Vec<String>,
    /// The files that the hook no longer names, but has not removed.
    leftovers: Vec<PathBuf>,
    /// Whether `leftovers` must be searched for again.
    are_leftovers_outdated: bool,
    /// Whether a key has changed since the last rendering began.
    has_backlog: bool,
}

/// Keeps a hook's files up to date, until shutdown or a fatal failure. Returns the exit code, which
/// is 0 after a shutdown.
///
/// # Errors
///
/// [`RunError::State`] if the state file is in use or cannot be locked.
pub(in crate::hook) async fn run(
    plan: StatePlan,
    feeds: &Feeds,
    client: Arc<Client>,
    stage: watch::Receiver<Stage>,
    notify: Rc<Notify>,
    is_rolling_back: Rc<Cell<bool>>,
) -> Result<u8, RunError> {
    // A site's templates cannot list keys, so a directory that appears without an event alters no file.
    let relisting = if plan.is_service() {
        Relisting::IfChanged
    } else {
        Relisting::Always
    };
    let feed = feeds.subscribe(&client, &plan.watched_subjects(), relisting);

    notify.update(&plan.name, |status| {
        // An edited or renamed balancer stays a follower throughout, or a backend could stop unnoticed.
        if !plan.is_service() || plan.list_instance_prefixes(true).is_empty() {
            status.follower = to_follower(&plan);
            status.following = None;
        } else if status.follower.is_none() && !plan.hook.backends().is_empty() {
            status.follower = Some(Balancer::to_follower(
                &plan,
                plan.list_instance_prefixes(false),
            ));
        }
        status.progress = Some(to_progress(&plan));
        status.lacks_turns = plan.turn_refusal.find();
    });

    let gate = lock_gate(&plan).await?;
    let (file, mut record) = RecordFile::open(&plan.state, &plan.subject.label())?;
    drop(gate);

    notify.record_lock(&plan.name);
    migrate::adopt_announcer(&mut record);
    record.adapt(&plan)?;
    Box::pin(wait_for_release(&plan, &stage)).await;
    inherit_passed_commands(&plan, &file, &mut record)?;
    inherit_pending_command(&plan, &file, &mut record)?;
    Box::pin(note_revert(&client, &plan, &stage, &file, &mut record)).await;

    let registration = if plan.at_once.is_some() {
        let group = to_group(&plan.name, &plan.rollout_subject);
        let noting = Registration::note(&plan.state, &plan.directory, group);
        Some(Box::pin(noting).await?)
    } else {
        None
    };

    let mut run = Run {
        schedule: Schedule::new(plan.hook.wait.unwrap_or_default(), &plan.hook.words),
        settled: Rc::default(),
        sole_key: Rc::default(),
        is_holding_back: Rc::default(),
        lookout: Lookout::start(Some(&plan.name), plan.subjects(), &client, &notify),
        plan: Arc::new(plan),
        client: Arc::clone(&client),
        notify,
        stage,
        feed,
        seen: FeedState::default(),
        claims: Rc::default(),
        record,
        signature: Signature::new(),
        work: JoinSet::new(),
        executor: JoinSet::new(),
        targets: watch::Sender::new(None),
        probe: watch::Sender::new(0),
        warnings: Vec::new(),
        leftovers: Vec::new(),
        are_leftovers_outdated: false,
        has_backlog: false,
    };

    for warning in run.plan.warnings() {
        run.print(&format!("warning: {warning}"));
    }

    // Lock the output files now, so that if two hooks write the same file, the hook that starts
    // first wins. Ignore a conflict here, because each rendering retries the locks and reports any
    // conflict.
    let _ = run.claim_files();
    run.find_leftovers();

    let balancer = Balancer::start(&run.plan, &run.record, feeds, &client, &run.notify);
    let plan = Arc::clone(&run.plan);
    let record = run.record.clone();
    let print = run.notify.print;
    let mut applier = Applier::new(plan, client, file, record, run.stage.clone(), print);
    applier.balancer = balancer;

    let notify = Rc::clone(&run.notify);
    let claims = Rc::clone(&run.claims);
    let executor = Executor::new(
        applier,
        notify,
        claims,
        registration,
        run.targets.subscribe(),
        run.probe.clone(),
        is_rolling_back,
    );

    let own_writes = executor.own_writes.subscribe();
    run.executor
        .spawn_local(executor.run(run.feed.state.clone()));
    Ok(run.run_until_stopped(own_writes).await)
}

/// Returns the initial progress report of a hook that has applied nothing yet.
pub(in crate::hook) fn to_progress(plan: &StatePlan) -> HookProgress {
    HookProgress {
        scope: KeyScope {
            api: plan.subject.api,
            keys: plan.list_watched_keys(),
            recursive: plan.subject.recursive,
        },
        has_rollout: plan.at_once.is_some(),
        order: plan.to_order(),
        ..HookProgress::default()
    }
}

/// Creates the part of the hook's status that tells announcers which key changes the hook has
/// applied. For example, an announcer uses it to wait until a load balancer's hook has dropped a
/// withdrawn service.
///
/// Returns `None` if announcers do not wait for this hook.
fn to_follower(plan: &StatePlan) -> Option<FollowerFacts> {
    if !plan.is_follower() {
        return None;
    }

    Some(FollowerFacts {
        api: plan.subject.api,
        keys: plan.list_keys(),
        recursive: plan.subject.recursive,
        ..FollowerFacts::default()
    })
}

/// Records a rendering in the state directory, and returns it. A failure is only logged, because a
/// full disk must not stop a balancer.
async fn record_rendering(
    plan: Arc<StatePlan>,
    tree: Arc<Tree>,
    prepared: Prepared,
    print: PrintLine,
) -> Option<Prepared> {
    let saving = tokio::task::spawn_blocking(move || {
        if let Err(error) = prepared.record(&plan, &tree) {
            let text = format!("warning: cannot record the keys in the state directory: {error}");
            print(Some(&plan.name), &text);
        }
        prepared
    });
    saving.await.ok()
}

impl Run {
    async fn run_until_stopped(mut self, mut own_writes: watch::Receiver<Option<Signature>>) -> u8 {
        let mut feed = self.feed.state.clone();
        feed.mark_changed();
        let mut stage = self.stage.clone();
        let mut clock = aligned_interval(POLL_INTERVAL);
        let mut leftover_clock = aligned_interval(LEFTOVER_INTERVAL);
        let mut is_stopping = false;
        let mut probe = self.probe.subscribe();

        // The set ends its task when this function returns.
        let mut asking = JoinSet::new();
        let (found, mut whole_changes) = watch::channel(());
        if self.schedule.may_skip_delay() {
            let (client, scope) = (Arc::clone(&self.client), to_progress(&self.plan).scope);
            asking.spawn_local(watch_whole_changes(client, scope, feed.clone(), found));
        }

        loop {
            // Look for leftovers only between changes. The search reads the files several times, so a
            // path that a change removes meanwhile would count as one that stays.
            let is_applying = own_writes.borrow().is_none();
            if !is_applying && std::mem::take(&mut self.are_leftovers_outdated) {
                self.find_leftovers();
            }

            // Do not render while a change is being applied, because the result could be outdated
            // by the time that change ends.
            //
            // Hooks with `verify`, `rollout` or rollback are the exception, because newer files can
            // supersede their change in progress.
            let is_wanted = self.plan.is_guarded() || !is_applying;
            let is_idle = !is_stopping && self.work.is_empty() && is_wanted;
            if is_idle && let Some(due) = self.schedule.begin(Instant::now()) {
                self.start_preparing(due);
                continue;
            }

            let due = if is_idle {
                self.schedule.due_at()
            } else {
                None
            };
            tokio::select! {
                biased;
                Ok(()) = own_writes.changed() => {
                    let written = own_writes.borrow_and_update().clone().unwrap_or_default();
                    self.signature.iter_mut().zip(written).for_each(|(old, new)| *old = new);
                }
                Some(ended) = self.work.join_next() => {
                    if let Some(code) = self.handle_prepared(ended) {
                        return code;
                    }
                }
                Some(code) = self.executor.join_next() => return code.unwrap_or(1),
                Ok(()) = feed.changed(), if !is_stopping => {
                    let state = feed.borrow_and_update().clone();
                    self.handle_feed(state);
                }
                Ok(()) = probe.changed() => self.schedule.mark_probed(Instant::now()),
                Ok(()) = whole_changes.changed() => self.schedule.mark_whole(Instant::now()),
                () = sleep_until(due), if due.is_some() => {}
                _ = leftover_clock.tick(), if !self.leftovers.is_empty() => self.are_leftovers_outdated = true,
                _ = clock.tick(), if is_idle => {
                    self.poll_files();
                    self.poll_names();
                    self.skip_unreadable_changes();
                }
                _ = stage.wait_for(|stage| *stage >= Stage::Stopping), if !is_stopping => is_stopping = true,
            }
        }
    }

    fn claim_files(&self) -> Result<(), ClaimError> {
        if self.claims.get().is_none() {
            let claims = claim(&self.plan)?;
            self.claims.get_or_init(|| claims);
            for line in backup::clear_directories(&self.plan, &self.record) {
                self.print(&line);
            }
        }
        Ok(())
    }

    fn start_preparing(&mut self, due: DueKeys) {
        self.has_backlog = false;
        let plan = Arc::clone(&self.plan);
        let claimed = self.claim_files();
        let probe = *self.probe.borrow();
        let stage = self.stage.clone();
        let confirmed = self
            .targets
            .borrow()
            .as_ref()
            .map_or(0, |last| last.sources.confirmed);

        let print = self.notify.print;
        let feed = Rc::clone(&self.feed);
        let renderer = HookRenderer {
            plan: Arc::clone(&plan),
            client: Arc::clone(&self.client),
            feed: Rc::clone(&feed),
            notify: Rc::clone(&self.notify),
        };

        if plan.has_templates() {
            sandbox::prestart();
        }

        let settled = Rc::clone(&self.settled);
        let is_holding_back = Rc::clone(&self.is_holding_back);
        let permanent_version = self.seen.permanent_version;
        let sole_key = Rc::clone(&self.sole_key);
        let may_skip_delay = self.schedule.may_skip_delay();

        let preparing = async move {
            // Only a rendering of all keys answers a probe.
            let probe = if due == DueKeys::Expiring {
                confirmed
            } else {
                probe
            };
            let keys = if probe == confirmed {
                feed.snapshot().await?
            } else {
                feed.read_latest().await?
            };

            let mixed = match due {
                DueKeys::Sole if !sole_key.has_new_value(&keys) => return sole_key.discard(),
                DueKeys::All | DueKeys::Sole => None,
                DueKeys::Expiring => settled.hold_back(&keys, &feed.state.borrow()),
            };
            is_holding_back.set(mixed.is_some());
            let keys = mixed.unwrap_or(keys);
            let (mut prepared, mut tree) = renderer.render(keys, claimed).await?;
            while wait_for_sources(&plan, &prepared, print).await {
                (prepared, tree) = renderer.render(feed.snapshot().await?, Ok(())).await?;
            }

            if due == DueKeys::Sole && !sole_key.confirms(&plan, &tree, &prepared) {
                return sole_key.discard();
            }
            if may_skip_delay && !is_holding_back.get() {
                settled.keep(&tree, permanent_version);
                sole_key.learn(&plan, &tree, &prepared);
            }

            prepared.sources = SourceCheck::run(&plan, probe, confirmed);
            prepared.is_outdated |= Box::pin(plan.may_be_replaced(&renderer.client)).await;
            if prepared.hold.is_some() {
                return record_rendering(plan, tree, prepared, print).await;
            }
            if prepared.is_outdated {
                return Some(prepared);
            }

            // Ask even for a hook without files, because its undone version may have had some.
            if removals::depends_on_undo(&plan, &prepared) {
                // Without an answer, keep the files. They are then named as leftovers.
                let asking = Box::pin(undo::find_for_hook(&renderer.client, &plan, prepared.index));
                if let (Some(last), Ok(wanted)) = (asking.await, &prepared.files)
                    && owned::is_restoring_undo(last, &plan.state, plan.prunes(), wanted)
                {
                    prepared.removals.undone_since = Some(last.since);
                    prepared.removals.may_have_later_changes = !last.is_automatic;
                }
            }

            prepared.warnings.extend(writable::list_warnings(&plan));
            record_rendering(plan, tree, prepared, print).await
        };

        let preparing = run_until(stage, Stage::Stopping, Box::pin(preparing));
        self.work.spawn_local(async { preparing.await.flatten() });
    }

    /// Schedules a new rendering if another program has changed an output file or a template.
    fn poll_files(&mut self) {
        let found = self.plan.signature();
        if found != self.signature && !self.signature.is_empty() {
            self.signature = found;
            self.schedule.mark_changed(Instant::now());
        }
    }

    /// Schedules a new rendering if the name of a skipped backend has begun to resolve.
    fn poll_names(&mut self) {
        if self.plan.resolver.poll_skipped() && self.schedule.due_at().is_none() {
            self.schedule.mark_changed(Instant::now());
        }
    }

    /// Passes the rendered files to the task that applies them. Returns an exit code if a failure
    /// stops the hook.
    fn handle_prepared(&mut self, ended: Result<Option<Prepared>, JoinError>) -> Option<u8> {
        let is_discarded = self.sole_key.take_discarded();
        self.schedule.end_trial(!is_discarded);
        if is_discarded {
            self.has_backlog = true;
            return None;
        }

        // A full read can change a permanent key without an event, which would schedule no rendering.
        if self.is_holding_back.get() && self.schedule.due_at().is_none() {
            self.schedule.mark_changed(Instant::now());
        }

        match ended {
            // The pending writes may be what the expiring keys need, so wait for them instead of failing.
            Ok(Some(prepared)) if prepared.files.is_err() && self.is_holding_back.get() => None,
            Ok(Some(prepared)) => {
                self.has_backlog |= self.is_holding_back.get();
                let StatePlan { name, state, .. } = &*self.plan;
                hold::report(prepared.hold.as_ref(), name, state, &self.notify);
                self.signature.clone_from(&prepared.signature);

                self.notify.update(name, |status| {
                    status.has_backlog = self.has_backlog;
                    status.notices.is_pending = false;
                    status.is_outdated = prepared.is_outdated;
                    status.cluster.clone_from(&prepared.removals.cluster);
                });

                // Discard a result that was rendered from an outdated hook definition. Make an
                // exception if the result asks the hook to pause (`hold`), because the task that
                // writes the files must receive that request.
                if prepared.is_outdated && prepared.hold.is_none() {
                    self.schedule.succeed();
                    return None;
                }

                self.show_warnings(&prepared);
                // Schedule a retry here if rendering failed. The `self.executor` task, which receives
                // the result and writes the files, does not retry rendering.
                if prepared.files.is_err() && prepared.hold.is_none() {
                    self.schedule.fail(&prepared.digest, Instant::now());
                } else {
                    self.schedule.succeed();
                }
                // Send the result to the task that applies the files. An outdated result is
                // harmless: it gets here only if the hook must pause, and a paused hook only
                // restores lost files.
                self.targets.send_replace(Some(prepared));
                self.are_leftovers_outdated = true;
                None
            }
            // Rendering ended without a result. During shutdown that is expected, so let the task
            // that applies the files finish. At any other time, exit with code 1.
            Ok(None) => (*self.stage.borrow() < Stage::Stopping).then_some(1),
            Err(error) => {
                // This should never happen: the rendering task panicked or was aborted.
                self.print(&format!("task of the hook failed: {error}"));
                Some(1)
            }
        }
    }

    /// Publishes a rendering's warnings in the hook's status, and logs the new warnings.
    fn show_warnings(&mut self, prepared: &Prepared) {
        // Keep the previous warnings after an error, because the previous files stay in place.
        // But prefer warnings that may explain the error, as when all backends were skipped.
        if prepared.files.is_err() && prepared.warnings.is_empty() {
            return;
        }

        self.warnings.clone_from(&prepared.warnings);
        self.publish_warnings();
    }

    fn find_leftovers(&mut self) {
        let leftovers = match &*self.targets.borrow() {
            Some(prepared) => {
                let left = removals::list_left_by(&self.plan, prepared);
                let described = removals::describe_left(&self.plan, prepared, &left);
                self.notify.update(&self.plan.name, |status| {
                    status.notices.leftovers = described
                });
                left
            }
            None => owned::list_left(&self.plan.state),
        };
        if leftovers != self.leftovers {
            self.leftovers = leftovers;
            self.publish_warnings();
        }
    }

    fn publish_warnings(&self) {
        let mut warnings = Vec::new();
        if !self.leftovers.is_empty() {
            warnings.push(format!(
                "the hook has left {}, which it no longer names; to remove a path, name it with `absent: true` in `files`",
                describe_paths(&self.leftovers)
            ));
        }
        warnings.extend_from_slice(&self.warnings);

        let known = self.notify.update(&self.plan.name, |status| {
            std::mem::replace(&mut status.notices.warnings, warnings.clone())
        });
        for warning in &warnings {
            if !known.contains(warning) {
                self.print(&format!("warning: {warning}"));
            }
        }
    }

    fn handle_feed(&mut self, state: FeedState) {
        let name = &self.plan.name;
        for text in state.warnings.since(&self.seen.warnings) {
            self.print(&format!("warning: {text}"));
        }

        self.lookout.set_unreadable(state.unreadable.clone());
        self.lookout.set_empty(state.is_empty);
        if self.plan.has_templates() {
            self.lookout.set_omitted(state.omitted);
        }

        // If an earlier run wrote the files, report readiness even during an outage, so that booting does not need
        // the cluster.
        let can_start_offline = state.outage.is_some() && self.record.index > 0;
        if state.was_reached || can_start_offline {
            self.notify.mark_started(name);
        }

        match (&self.seen.outage, &state.outage) {
            (None, None) => {}
            (before, Some(outage)) => {
                self.notify.update(name, |status| status.block(outage));
                if before.is_none() {
                    self.print(outage);
                }
            }
            (Some(_), None) => {
                self.notify.update(name, HookStatus::unblock);
                self.print("watch re-established");
                // Render a service again, because the host may have returned with another address.
                if self.plan.is_service() {
                    self.schedule.mark_changed(Instant::now());
                }
            }
        }

        // The first write may be a whole change, so let the renderer start while a member is asked about that.
        let is_first_write = state.permanent_version != self.seen.permanent_version
            && self.schedule.due_at().is_none();
        if is_first_write && self.schedule.may_skip_delay() && self.plan.has_templates() {
            sandbox::prestart();
        }

        if state.version == self.seen.version {
            if state.index > self.seen.index
                && self.schedule.due_at().is_none()
                && self.work.is_empty()
                && !self.plan.is_guarded()
            {
                self.notify.update(name, |status| {
                    if status.failing.is_none() && status.running_since.is_none() {
                        status.index = status.held.is_none().then_some(state.index);
                    }
                });
            }
        } else if self.seen.version == 0 {
            self.schedule.mark_unknown(Instant::now());
        } else {
            // A periodic read of idle keys raises only `version`, and leaves the hook up to date.
            let has_permanent = state.permanent_version != self.seen.permanent_version;
            let has_expiring = state.expiring_version != self.seen.expiring_version;
            self.has_backlog |= has_permanent || has_expiring;
            self.notify.update(name, |status| {
                status.is_behind = true;
                status.has_backlog |= self.has_backlog;
            });

            let skips_delay = has_expiring && self.schedule.may_skip_delay();
            if skips_delay {
                self.schedule.mark_expiring(Instant::now());
            }
            if has_permanent || !skips_delay {
                self.schedule.mark_changed(Instant::now());
            }
            if has_permanent && self.sole_key.exists() {
                self.schedule.mark_sole(Instant::now());
            }
        }

        self.correct_confirmation(&state);
        self.seen = state;
    }

    /// Advances the hook's applied index past changes to keys that it has no permission to read.
    /// The hook gets no events for those keys, so it would otherwise seem to lag.
    ///
    /// Do not call this during rendering, or the pending change is reported as applied too early.
    fn skip_unreadable_changes(&self) {
        if self.seen.unreadable.is_none() || self.schedule.due_at().is_some() {
            return;
        }
        let Some(rendered) = self.targets.borrow().as_ref().map(|last| last.index) else {
            return;
        };

        self.notify.update(&self.plan.name, |status| {
            if let Some(progress) = &mut status.progress
                && !status.is_outdated
                && progress.failure.is_none()
                && progress.applied >= rendered
            {
                progress.applied = progress.applied.max(self.seen.index);
            }
        });
    }

    /// Corrects the store index that the hook reports as applied. That index can be too low after a
    /// full read of the keys, or too high after a restore from backup.
    fn correct_confirmation(&mut self, state: &FeedState) {
        // `overtaken` is the index of a watch event that was skipped because a full read already
        // included its change. Render anyway, so that the hook reports that index as applied. An
        // announcer could be waiting for the report.
        let rendered = self.targets.borrow().as_ref().map(|last| last.index);
        if state.overtaken != self.seen.overtaken && rendered < Some(state.overtaken) {
            self.schedule.mark_changed(Instant::now());
        }

        // The store's index can go backwards after a restore from a backup. Reset the hook's
        // reported progress in that case, because it refers to the old indexes.
        if state.start != self.seen.start && rendered > Some(state.start) {
            self.notify.update(&self.plan.name, |status| {
                if let Some(follower) = &mut status.follower
                    && status.following.is_none()
                {
                    follower.applied = 0;
                }
                status.progress = Some(to_progress(&self.plan));
            });
        }
    }

    fn print(&self, text: &str) {
        self.notify.log(Some(&self.plan.name), text);
    }
}
