//! One hook by state: carries out what `schedule` decides. Events only mark the hook as changed.

use std::cell::OnceCell;
use std::fs::File;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};

use super::apply::{ApplyError, Attempt};
use super::backup;
use super::claim::{ClaimError, claim};
use super::feed::{Feed, FeedState};
use super::guard::Guard;
use super::origin::Origin;
use super::output::Signature;
use super::plan::StatePlan;
use super::prepare::{PrepareError, Prepared, prepare};
use super::record::{RecordFile, RenderRecord};
use super::registration::{Registration, to_group};
use super::schedule::Schedule;
use crate::agent::hook::environment::hook_variables;
use crate::agent::hook::event::run::RunError;
use crate::agent::hook::lookout::Lookout;
use crate::agent::hook::notify::Notify;
use crate::agent::hook::shutdown::Stage;
use crate::agent::hook::status::{self, HookStatus};
use crate::agent::hook::{PrintLine, hold, sleep_until};
use crate::client::Client;

/// The interval at which files are polled for changes by other programs.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The work in progress, when it has ended.
enum Ended {
    /// `None` if the hook is stopping.
    Prepared(Option<Prepared>),
    Applied(Box<Applied>),
}

struct Applied {
    record: RenderRecord,
    /// The index and the digest of what was to be done.
    index: u64,
    digest: String,
    signature: Signature,
    written: Vec<String>,
    /// Whether the command has run.
    outcome: Result<bool, ApplyError>,
}

struct Run {
    plan: Arc<StatePlan>,
    client: Arc<Client>,
    notify: Rc<Notify>,
    stage: watch::Receiver<Stage>,
    print: PrintLine,
    schedule: Schedule,
    lookout: Lookout,
    feed: Rc<Feed>,
    /// The state of the feed when it was last handled.
    seen: FeedState,
    /// The locks on its files; none until it has them all.
    claims: Rc<OnceCell<Vec<File>>>,
    file: Arc<RecordFile>,
    record: RenderRecord,
    /// The files as they were when they were last compared.
    signature: Signature,
    work: JoinSet<Ended>,
    /// The task of a guarded hook, which ends with an exit code, and the latest state for it.
    guard: JoinSet<u8>,
    targets: watch::Sender<Option<Prepared>>,
}

/// Keep the files of a hook as they should be, until the shutdown or a failure that stops the hook. Returns the exit
/// code: 0 unless a failure stopped it.
///
/// # Errors
///
/// [`RunError::State`] if the state file is in use or cannot be locked.
pub(in crate::agent::hook) async fn run(
    plan: StatePlan,
    feed: Rc<Feed>,
    client: Arc<Client>,
    stage: watch::Receiver<Stage>,
    notify: Rc<Notify>,
    print: PrintLine,
) -> Result<u8, RunError> {
    let (file, mut record) =
        RecordFile::open(&plan.state, &plan.subject.label()).map_err(RunError::State)?;
    notify.update(&plan.name, |status| status.has_lock = true);
    record.adapt(&plan).map_err(RunError::State)?;
    let registration = plan.at_once.map(|_| {
        Registration::note(
            &plan.state,
            &plan.directory,
            to_group(&plan.name, &plan.subject),
        )
    });
    let registration = registration.transpose().map_err(RunError::State)?;
    let mut run = Run {
        schedule: Schedule::new(plan.wait),
        lookout: Lookout::start(Some(&plan.name), &plan.subject, &client, &notify, print),
        plan: Arc::new(plan),
        client,
        notify,
        stage,
        print,
        feed,
        seen: FeedState::default(),
        claims: Rc::default(),
        file: Arc::new(file),
        record,
        signature: Signature::new(),
        work: JoinSet::new(),
        guard: JoinSet::new(),
        targets: watch::Sender::new(None),
    };
    for warning in run.plan.warnings() {
        run.print(&format!("warning: {warning}"));
    }
    // Of two hooks with one file, the one that starts first gets it. The other fails at each attempt.
    let _ = run.claim_files();
    if run.plan.is_guarded() {
        let (notify, claims) = (Rc::clone(&run.notify), Rc::clone(&run.claims));
        let guard = Guard::new(run.to_attempt(), notify, claims, registration);
        let (targets, feed) = (run.targets.subscribe(), run.feed.state.clone());
        run.guard.spawn_local(guard.run(targets, feed));
    }
    Ok(run.run_until_stopped().await)
}

impl Run {
    async fn run_until_stopped(mut self) -> u8 {
        let mut feed = self.feed.state.clone();
        feed.mark_changed();
        let mut stage = self.stage.clone();
        let mut clock = tokio::time::interval(POLL_INTERVAL);
        let mut is_stopping = false;
        loop {
            if is_stopping && self.work.is_empty() && self.guard.is_empty() {
                return 0;
            }
            let is_idle = !is_stopping && self.work.is_empty();
            if is_idle && self.schedule.begin(Instant::now()) {
                self.start_preparing();
                continue;
            }
            let due = self.schedule.due_at().filter(|_| is_idle);
            tokio::select! {
                Some(ended) = self.work.join_next() => {
                    if let Some(code) = self.handle_ended(ended, is_stopping) {
                        return code;
                    }
                }
                Some(code) = self.guard.join_next() => return code.unwrap_or(1),
                Ok(()) = feed.changed(), if !is_stopping => {
                    let state = feed.borrow_and_update().clone();
                    self.handle_feed(state);
                }
                () = sleep_until(due), if due.is_some() => {}
                _ = clock.tick(), if is_idle => self.poll_files(),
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

    fn start_preparing(&mut self) {
        let (plan, claimed) = (Arc::clone(&self.plan), self.claim_files());
        let (snapshot, mut stage) = (self.feed.snapshot(), self.stage.clone());
        let print = self.print;
        let preparing = async move {
            let tree = snapshot.await?;
            let prepared = prepare(Arc::clone(&plan), Arc::clone(&tree), claimed).await;
            let is_lost =
                matches!(&prepared.files, Err(error) if matches!(**error, PrepareError::Lost(_)));
            if plan.has_templates() && prepared.hold.is_none() && !is_lost {
                let saving = tokio::task::spawn_blocking(move || {
                    if let Err(error) = Origin::save(&plan, &tree) {
                        print(
                            Some(&plan.name),
                            &format!(
                                "warning: cannot record the keys in the state directory: {error}"
                            ),
                        );
                    }
                });
                saving.await.ok()?;
            }
            Some(prepared)
        };
        self.work.spawn(async move {
            tokio::select! {
                prepared = preparing => Ended::Prepared(prepared),
                _ = stage.wait_for(|stage| *stage >= Stage::Stopping) => Ended::Prepared(None),
            }
        });
    }

    /// Mark the hook if another program has changed a file or a template.
    fn poll_files(&mut self) {
        let found = self.plan.signature();
        if found != self.signature && !self.signature.is_empty() {
            self.signature = found;
            self.schedule.mark_changed(Instant::now());
        }
    }

    /// Returns the exit code if a failure stops the hook.
    fn handle_ended(&mut self, ended: Result<Ended, JoinError>, is_stopping: bool) -> Option<u8> {
        if let Ok(Ended::Prepared(Some(Prepared { hold, .. }))) = &ended {
            let StatePlan { name, state, .. } = &*self.plan;
            hold::report(hold.as_ref(), name, state, &self.notify, self.print);
        }
        match ended {
            Ok(Ended::Prepared(Some(prepared)))
                if self.plan.is_guarded() || prepared.hold.is_some() =>
            {
                self.signature.clone_from(&prepared.signature);
                // The guard repeats what fails, but only a new rendering can end these errors.
                if prepared.files.is_err() && prepared.hold.is_none() {
                    self.schedule.fail(&prepared.digest, Instant::now());
                } else {
                    self.schedule.succeed();
                }
                self.targets.send_replace(Some(prepared));
                None
            }
            Ok(Ended::Prepared(Some(prepared))) => {
                if !is_stopping {
                    self.start_applying(prepared);
                }
                None
            }
            // A guard may still be at work.
            Ok(Ended::Prepared(None)) if *self.stage.borrow() >= Stage::Stopping => None,
            Ok(Ended::Prepared(None)) => Some(1),
            Ok(Ended::Applied(applied)) => self.handle_applied(*applied),
            Err(error) => {
                // A task neither panics nor is aborted.
                self.print(&format!("task of the hook failed: {error}"));
                Some(1)
            }
        }
    }

    fn to_attempt(&self) -> Attempt {
        Attempt {
            plan: Arc::clone(&self.plan),
            client: Arc::clone(&self.client),
            file: Arc::clone(&self.file),
            record: self.record.clone(),
            context: hook_variables(&self.plan.name, &self.client),
            stage: self.stage.clone(),
            print: self.print,
            written: Vec::new(),
        }
    }

    fn start_applying(&mut self, prepared: Prepared) {
        if !self.schedule.may_try(&prepared.digest, Instant::now()) {
            return;
        }
        let mut attempt = self.to_attempt();
        let started = status::now();
        self.notify.update(&self.plan.name, |status| {
            status.running_since = Some(started)
        });
        self.work.spawn(async move {
            let (index, digest) = (prepared.index, prepared.digest.clone());
            let mut signature = prepared.signature.clone();
            let outcome = attempt.run(prepared).await;
            if !attempt.written.is_empty() {
                // A template that was edited meanwhile must still count as changed.
                let count = attempt.plan.files.len();
                signature.splice(..count, attempt.plan.signature().into_iter().take(count));
            }
            Ended::Applied(Box::new(Applied {
                record: attempt.record,
                index,
                digest,
                signature,
                written: attempt.written,
                outcome,
            }))
        });
    }

    fn handle_applied(&mut self, applied: Applied) -> Option<u8> {
        (self.record, self.signature) = (applied.record, applied.signature);
        let now = status::now();
        applied.written.iter().for_each(|line| self.print(line));
        match applied.outcome {
            Ok(has_run) => {
                self.schedule.succeed();
                let is_new = has_run || !applied.written.is_empty();
                self.notify.update(&self.plan.name, |status| {
                    (status.index, status.running_since) = (Some(applied.index), None);
                    if is_new || status.failing.is_some() {
                        status.succeed(now);
                    }
                });
                None
            }
            Err(error) => {
                let summary = error.summary();
                self.notify.update(&self.plan.name, |status| {
                    status.running_since = None;
                    if !error.is_shutdown() {
                        status.fail(summary, now);
                    }
                });
                if self.plan.stops && !error.is_shutdown() && !matches!(error, ApplyError::Held(_))
                {
                    self.print(&error.to_string());
                    return Some(error.code());
                }
                let (_, delay) = self.schedule.fail(&applied.digest, Instant::now());
                self.print(&format!("{error}; trying again in {} s", delay.as_secs()));
                None
            }
        }
    }

    fn handle_feed(&mut self, state: FeedState) {
        let name = &self.plan.name;
        for text in state.warnings.since(&self.seen.warnings) {
            self.print(&format!("warning: {text}"));
        }
        self.lookout.set_coverage(state.coverage);
        self.lookout.set_empty(state.is_empty);
        if self.plan.has_templates() {
            self.lookout.set_omitted(state.omitted);
        }
        // With its files in place from an earlier run, the boot need not wait for the cluster.
        if state.was_reached || state.outage.is_some() && self.record.index > 0 {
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
            }
        }
        if state.version == self.seen.version {
            if state.index > self.seen.index
                && self.schedule.due_at().is_none()
                && self.work.is_empty()
                && !self.plan.is_guarded()
            {
                self.notify.update(name, |status| {
                    status.index = status.held.is_none().then_some(state.index)
                });
            }
        } else if self.seen.version == 0 {
            self.schedule.mark_unknown(Instant::now());
        } else {
            self.schedule.mark_changed(Instant::now());
        }
        self.seen = state;
    }

    fn print(&self, text: &str) {
        (self.print)(Some(&self.plan.name), text);
    }
}
