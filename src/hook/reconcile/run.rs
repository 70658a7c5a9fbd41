//! One hook by state: carries out what `schedule` decides. Events only mark the hook as changed.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};

use super::apply::{ApplyError, Attempt};
use super::output::{self, Signature};
use super::plan::StatePlan;
use super::prepare::{Prepared, prepare};
use super::record::{Record, RecordFile};
use super::schedule::Schedule;
use crate::client::watch::{Watch, WatchEvent, WatchSubject};
use crate::client::{Client, Error};
use crate::hook::PrintLine;
use crate::hook::environment::hook_variables;
use crate::hook::event::run::RunError;
use crate::hook::notify::Notify;
use crate::hook::shutdown::Stage;
use crate::hook::status::{self, HookStatus};

/// The delay before a watch is started again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The time between two looks at the files: whether another program has changed them.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// What an unreachable cluster is in the schedule.
const UNREACHABLE: &str = "the cluster";

/// The work in progress, when it has ended.
enum Ended {
    Prepared(Result<Prepared, Error>),
    Applied(Box<Applied>),
}

struct Applied {
    record: Record,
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
    /// None if a watch is to be started at `watch_at`.
    watch: Option<Watch>,
    watch_at: Instant,
    /// The last index that the watch has shown.
    seen: u64,
    file: Arc<RecordFile>,
    record: Record,
    /// The files as they were when they were last compared.
    signature: Signature,
    work: JoinSet<Ended>,
    /// Whether the last line about the members reported them as lost.
    lost: bool,
}

/// Keep the files of a hook as they should be, until the shutdown or a failure that stops the hook. Returns the exit
/// code: 0 unless a failure stopped it.
///
/// # Errors
///
/// [`RunError::State`] if the state file is in use or cannot be locked; [`RunError::Cluster`] if the API refuses the
/// watch.
pub(in crate::hook) async fn run(
    plan: StatePlan,
    client: Arc<Client>,
    stage: watch::Receiver<Stage>,
    notify: Rc<Notify>,
    print: PrintLine,
) -> Result<u8, RunError> {
    let (file, record) =
        RecordFile::open(&plan.state, &plan.subject.key).map_err(RunError::State)?;
    let run = Run {
        schedule: Schedule::new(plan.wait),
        plan: Arc::new(plan),
        client,
        notify,
        stage,
        print,
        watch: None,
        watch_at: Instant::now(),
        seen: 0,
        file: Arc::new(file),
        record,
        signature: Signature::new(),
        work: JoinSet::new(),
        lost: false,
    };
    run.run_until_stopped().await
}

impl Run {
    async fn run_until_stopped(mut self) -> Result<u8, RunError> {
        let mut stage = self.stage.clone();
        let mut clock = tokio::time::interval(LOOK_EVERY);
        let mut is_stopping = false;
        loop {
            if is_stopping && self.work.is_empty() {
                return Ok(0);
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
                        return Ok(code);
                    }
                }
                event = next(&mut self.watch, self.watch_at), if !is_stopping => {
                    self.handle_event(event).map_err(RunError::Cluster)?;
                }
                () = sleep_until(due), if due.is_some() => {}
                _ = clock.tick(), if is_idle => self.look_at_files(),
                _ = stage.wait_for(|stage| *stage >= Stage::Stopping), if !is_stopping => is_stopping = true,
            }
        }
    }

    fn start_preparing(&mut self) {
        let (plan, client, seen) = (Arc::clone(&self.plan), Arc::clone(&self.client), self.seen);
        self.work
            .spawn(async move { Ended::Prepared(prepare(&plan, &client, seen).await) });
    }

    /// Mark the hook if another program has changed a file or a template.
    fn look_at_files(&mut self) {
        let found = output::signature(&self.plan.paths());
        if found != self.signature && !self.signature.is_empty() {
            self.signature = found;
            self.schedule.mark_changed(Instant::now());
        }
    }

    /// Returns the exit code if a failure stops the hook.
    fn handle_ended(&mut self, ended: Result<Ended, JoinError>, is_stopping: bool) -> Option<u8> {
        match ended {
            Ok(Ended::Prepared(Ok(_))) if is_stopping => None,
            Ok(Ended::Prepared(Ok(prepared))) => {
                if !self.lost {
                    self.notify.update(&self.plan.name, HookStatus::unblock);
                }
                self.start_applying(prepared);
                None
            }
            Ok(Ended::Prepared(Err(error))) => {
                let (tries, _) = self.schedule.fail(UNREACHABLE, Instant::now());
                if tries == 1 {
                    self.print(&format!("cannot read the keys ({error}); retrying"));
                }
                self.notify.update(&self.plan.name, |status| {
                    status.index = None;
                    status.block(&format!("cannot read the keys ({error})"));
                });
                None
            }
            Ok(Ended::Applied(applied)) => self.handle_applied(*applied),
            Err(error) => {
                // A task neither panics nor is aborted.
                self.print(&format!("task of the hook failed: {error}"));
                Some(1)
            }
        }
    }

    fn start_applying(&mut self, prepared: Prepared) {
        if !self.schedule.may_try(&prepared.digest, Instant::now()) {
            return;
        }
        let mut attempt = Attempt {
            plan: Arc::clone(&self.plan),
            file: Arc::clone(&self.file),
            record: self.record.clone(),
            context: hook_variables(&self.plan.name, &self.client),
            stage: self.stage.clone(),
            written: Vec::new(),
        };
        let started = status::now();
        self.notify.update(&self.plan.name, |status| {
            status.running_since = Some(started)
        });
        self.work.spawn(async move {
            let (index, digest) = (prepared.index, prepared.digest.clone());
            let mut signature = prepared.signature.clone();
            let outcome = attempt.run(prepared).await;
            if !attempt.written.is_empty() {
                signature = output::signature(&attempt.plan.paths());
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
                if self.plan.stops && !error.is_shutdown() {
                    self.print(&error.to_string());
                    return Some(error.code());
                }
                let (_, delay) = self.schedule.fail(&applied.digest, Instant::now());
                self.print(&format!("{error}; trying again in {} s", delay.as_secs()));
                None
            }
        }
    }

    fn handle_event(&mut self, event: Option<Result<WatchEvent, Error>>) -> Result<(), Error> {
        let now = Instant::now();
        match event {
            None => {
                let subject = WatchSubject {
                    key: self.plan.subject.key.clone(),
                    recursive: self.plan.subject.recursive,
                    since: None,
                };
                self.watch = Some(Watch::start(Arc::clone(&self.client), subject));
            }
            Some(Ok(WatchEvent::Change(change))) => {
                self.seen = self.seen.max(change.event.node.modified_index);
                self.schedule.mark_changed(now);
            }
            Some(Ok(WatchEvent::Progress { index })) => {
                self.seen = self.seen.max(index);
                if self.schedule.due_at().is_none() && self.work.is_empty() {
                    self.notify
                        .update(&self.plan.name, |status| status.index = Some(index));
                }
            }
            Some(Ok(WatchEvent::Established {
                member,
                index,
                since,
                ..
            })) => {
                if std::mem::take(&mut self.lost) {
                    self.print(&format!("watch re-established at {member}"));
                }
                if index.saturating_add(1) < since {
                    self.print(&format!("{member} is at index {index}, below {since}: its store may have been replaced"));
                    self.restart_watch(now);
                }
                if self.seen == 0 {
                    self.schedule.mark_unknown(now);
                } else {
                    // The cluster may be another one.
                    self.schedule.mark_changed(now);
                }
                self.seen = index;
                self.notify.mark_started(&self.plan.name);
                self.notify.update(&self.plan.name, HookStatus::unblock);
            }
            Some(Ok(WatchEvent::Lost { cause })) => {
                self.mark_lost(&format!("watch interrupted ({cause}); trying all members"));
            }
            Some(Err(error)) if error.is_history_cleared() => {
                self.print(&format!("{error}; reading all keys"));
                self.restart_watch(now);
            }
            Some(Err(error @ (Error::NoMember(_) | Error::NoResponse { .. }))) => {
                self.mark_lost(&format!("no member can be watched ({error}); retrying"));
                self.restart_watch(now + RETRY_AFTER);
            }
            Some(Err(error)) if error.is_unauthorized() => {
                self.mark_lost(&format!("may not read the keys ({error}); retrying"));
                self.restart_watch(now + RETRY_AFTER);
            }
            Some(Err(error)) => return Err(error),
        }
        Ok(())
    }

    /// Report once that no member can be watched.
    fn mark_lost(&mut self, text: &str) {
        self.notify
            .update(&self.plan.name, |status| status.block(text));
        if !std::mem::replace(&mut self.lost, true) {
            self.print(text);
        }
    }

    /// Start a watch at the current index; when it is established, all keys are read.
    fn restart_watch(&mut self, at: Instant) {
        (self.watch, self.watch_at) = (None, at);
    }

    fn print(&self, text: &str) {
        (self.print)(Some(&self.plan.name), text);
    }
}

/// The next event; none when a watch is to be started.
async fn next(watch: &mut Option<Watch>, at: Instant) -> Option<Result<WatchEvent, Error>> {
    match watch {
        Some(watch) => Some(watch.next().await),
        None => {
            tokio::time::sleep_until(at.into()).await;
            None
        }
    }
}

async fn sleep_until(due: Option<Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due.into()).await,
        None => std::future::pending().await,
    }
}
