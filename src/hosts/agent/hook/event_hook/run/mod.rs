//! The event loop that watches keys and runs a command for each change. It does the I/O for two
//! other modules:
//!
//! - `queue` schedules the commands.
//! - `ledger` tracks the handled changes.

mod commands;
mod corrections;
mod listings;
mod results;
mod retries;

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};

use oxetcd_base::cluster::Address;
use oxetcd_base::util::backoff::jitter;
use oxetcd_client::Client;
use oxetcd_client::watch::Change;
use oxetcd_fleet::report::READ_DENIED;
use oxetcd_hookfile::loaded_units::{LoadedUnit, RESTART_GAP, list_command_units};
use oxetcd_hookfile::schema::directory::PrintLine;
use oxetcd_template::watched::v3::Warnings;

use self::commands::Ended;
use self::retries::RetryRead;
use super::catch_up;
use super::changes::Batch;
use super::failures::FailingKeys;
use super::ledger::Ledger;
use super::queue::{Item, Queue};
use super::saver::Saver;
use super::state::{self, EventStateFile, Loaded};
use crate::hook::keys::lookout::Lookout;
use crate::hook::keys::read_error::ReadError;
use crate::hook::keys::watch::{Update, Watch};
use crate::hook::plan::Plan;
use crate::hook::process::shutdown::Stage;
use crate::hook::record::error::StateError;
use crate::hook::sleep_until;
use crate::hook::status::notify::{EXEC_WATCH, Notify};
use crate::hook::status::{self, HookStatus};

const RETRY_AFTER: Duration = Duration::from_secs(1);

/// An error that stops an event hook although no shutdown was requested.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The cluster is unreachable or has refused the watch.
    #[error("{0}")]
    Cluster(ReadError),
    #[error(transparent)]
    State(#[from] StateError),
    /// The task that runs a hook panicked.
    #[error("watch failed: {0}")]
    Lost(JoinError),
    #[error("cannot install a signal handler: {0}")]
    Signal(std::io::Error),
}

/// The way in which the event loop gets its next changes: from a watch, from a full read, or after a retry delay.
enum Source {
    Watch(Watch),
    /// A read of all keys, to find changes that the watch cannot deliver. The read starts once all
    /// received changes are handled.
    ///
    /// Holds the oldest index from which the member can still replay events, if known.
    Relist(Option<u64>),
    /// A failed watch, to be restarted at this time.
    Retry(Instant),
}

struct Run {
    plan: Plan,
    client: Arc<Client>,
    notify: Rc<Notify>,
    stage: watch::Receiver<Stage>,
    /// The units that the command restarts.
    restarted: Vec<LoadedUnit>,
    queue: Queue,
    ledger: Ledger,
    saver: Saver,
    source: Source,
    /// The received changes that are waiting for room in the queue.
    backlog: VecDeque<Item>,
    running: JoinSet<Ended>,
    failing_keys: FailingKeys,
    /// The search for corrections among the changes that wait behind a failing one.
    corrections: JoinSet<Vec<Arc<Change>>>,
    /// The time at which the hook has last looked for a request of `hook retry`.
    retry_checked_at: Instant,
    retry_read: Option<RetryRead>,
    /// The code to exit with. Once it is set, no more commands start.
    exit_code: Option<u8>,
    /// Whether the hook read all its keys just before starting the current watch. If so, it need
    /// not reread them to find missed changes.
    has_listed: bool,
    /// Whether to reread the keys and compare them with the versions already handled. This finds
    /// changes that the watch skipped while the hook lacked read permission, and those that have failed.
    needs_audit: bool,
    /// Whether the last check for missed changes is still valid, so that the keys need not be
    /// reread. Reset whenever the watch might have skipped events.
    is_audited: bool,
    /// The warnings printed so far, kept to avoid repeating them.
    warnings: Warnings,
    /// The existing v3 keys that are skipped because their names cannot be passed to the command.
    omitted: BTreeSet<Bytes>,
    lookout: Lookout,
}

/// Watches the keys and runs the command for each change, until shutdown or a fatal failure.
/// Returns the exit code.
///
/// # Errors
///
/// - [`RunError::State`]: the state file cannot be used at startup, or cannot be saved at exit.
/// - [`RunError::Cluster`]: the cluster refuses the watch, or `exec-watch` cannot read the keys at
///   startup.
pub(crate) async fn run(
    plan: Plan,
    client: Arc<Client>,
    stage: watch::Receiver<Stage>,
    notify: Rc<Notify>,
) -> Result<u8, RunError> {
    let (state, ledger) = match &plan.state {
        Some(path) => {
            let (state, loaded) = EventStateFile::open(path, &plan.subject)?;
            let name = plan.name.as_deref().unwrap_or(EXEC_WATCH);
            notify.record_lock(name);
            (Some(state), restore(&plan, loaded, notify.print)?)
        }
        None => (None, None),
    };

    let failing_keys = ledger
        .as_ref()
        .map(|ledger| FailingKeys::restore(ledger, status::now()))
        .unwrap_or_default();

    let words = plan
        .spec
        .words
        .iter()
        .map(|word| word.to_string_lossy().into_owned());
    let mut restarted = list_command_units(&Vec::from_iter(words));
    restarted.retain(|unit| unit.is_restarted);
    let gap = if restarted.is_empty() {
        Duration::ZERO
    } else {
        RESTART_GAP
    };

    let mut run = Run {
        restarted,
        lookout: Lookout::start(
            plan.name.as_deref(),
            vec![plan.subject.clone()],
            &client,
            &notify,
        ),
        omitted: BTreeSet::new(),
        queue: Queue::new(plan.rules, plan.subject.api).with_gap(gap),
        saver: Saver::new(plan.subject.clone(), state),
        plan,
        client,
        notify,
        stage,
        ledger: Ledger::default(),
        source: Source::Relist(None),
        backlog: VecDeque::new(),
        running: JoinSet::new(),
        failing_keys,
        corrections: JoinSet::new(),
        retry_checked_at: Instant::now(),
        retry_read: None,
        exit_code: None,
        has_listed: false,
        needs_audit: false,
        is_audited: false,
        warnings: Warnings::default(),
    };
    if let Err(missing) = run.plan.spec.check() {
        run.print(&format!("warning: {missing}"));
    }

    let mut stage = run.stage.clone();
    tokio::select! {
        started = run.start(ledger) => started.map_err(RunError::Cluster)?,
        // Exit without saving the state, because the shutdown came before any command was started.
        _ = stage.wait_for(|stage| *stage >= Stage::Stopping) => return Ok(0),
    }

    run.notify.mark_started(run.hook_name());
    run.update_status(|status| status.is_cut_off = true);
    run.show_failures();
    run.run_until_stopped(stage).await
}

/// Returns the record of handled changes from a loaded state file, or `None` to start from the
/// current keys. For `exec-watch`, fails if the file was written for different keys.
fn restore(plan: &Plan, loaded: Loaded, print: PrintLine) -> Result<Option<Ledger>, RunError> {
    let found = match loaded {
        Loaded::Missing => return Ok(None),
        Loaded::Ledger(ledger) => return Ok(Some(ledger)),
        Loaded::OtherSubject(found) => found,
    };

    let path = plan.state.clone().unwrap_or_default();
    let subject = plan.subject.clone();
    match &plan.name {
        // The hook was edited to watch different keys, so ignore its old state.
        Some(name) => {
            let text = format!(
                "{} is the state of a watch of {found}, not of {subject}; starting from the current state",
                path.display()
            );
            print(Some(name), &text);
            Ok(None)
        }
        // Fail for `exec-watch`, because the user may have mistyped the state file's path.
        None => Err(StateError::OtherSubject(path, found, subject).into()),
    }
}

impl Run {
    async fn run_until_stopped(
        &mut self,
        mut stage: watch::Receiver<Stage>,
    ) -> Result<u8, RunError> {
        let mut reloads = self.client.reloads();
        loop {
            self.lookout.set_empty(self.seems_empty());
            self.start_due();
            self.show_backlog();
            self.saver.start(&self.ledger);
            if let Some(code) = self.exit_code
                && self.running.is_empty()
                && self.saver.is_idle()
            {
                self.saver.finish(&self.ledger).map_err(StateError::Write)?;
                return Ok(code);
            }

            let due = self.queue.due_at();
            let retry_check = self.find_retry_check();
            let accepts_events = self.accepts_events();
            let oldest = match self.source {
                Source::Relist(oldest) => oldest,
                Source::Watch(_) | Source::Retry(_) => None,
            };
            let client = &self.client;
            let subject = &self.plan.subject;
            let ledger = &self.ledger;
            let read_gap = async move || catch_up::read(client, subject, ledger, oldest).await;

            tokio::select! {
                Some(ended) = self.running.join_next() => self.handle_exit(ended),
                saved = self.saver.saved() => self.handle_saved(saved),
                event = next(&mut self.source), if accepts_events => {
                    self.handle_event(event).map_err(RunError::Cluster)?;
                }
                read = listings::retry(client, &self.plan, &self.notify, read_gap), if self.may_relist() => {
                    self.handle_gap(read);
                }
                listing = catch_up::audit(client, subject, ledger), if self.may_audit() => self.audit(listing),
                Ok(()) = reloads.changed() => {
                    if matches!(self.source, Source::Watch(_)) {
                        self.resume();
                    }
                }
                () = sleep_until(due), if self.exit_code.is_none() => {}
                () = sleep_until(retry_check) => {
                    self.check_retry_request();
                    self.seek_corrections();
                }
                listing = retries::finish_read(self.retry_read.as_mut()) => self.enqueue_retries(listing),
                Some(found) = self.corrections.join_next() => {
                    self.apply_corrections(&found.unwrap_or_default());
                }
                _ = stage.wait_for(|stage| *stage >= Stage::Stopping), if self.exit_code.is_none() => {
                    self.exit_code = Some(0);
                }
            }
        }
    }

    /// Queues as many received changes as the queue has room for, and starts every command that is
    /// due.
    fn start_due(&mut self) {
        if self.exit_code.is_some() {
            return;
        }

        while self.queue.has_room()
            && let Some(item) = self.backlog.pop_front()
        {
            self.queue.push(item, Instant::now());
        }

        while let Some(job) = self.queue.start(Instant::now()) {
            self.start_command(job);
        }
    }

    /// Shows in the status whether changes are waiting for their command.
    fn show_backlog(&self) {
        let has_backlog = self.queue.has_waiting()
            || !self.backlog.is_empty()
            || matches!(self.source, Source::Relist(_));
        if self
            .notify
            .holds(self.hook_name(), |status| status.has_backlog != has_backlog)
        {
            self.update_status(|status| status.has_backlog = has_backlog);
        }
    }

    fn accepts_events(&self) -> bool {
        self.exit_code.is_none()
            && self.backlog.is_empty()
            && self.queue.has_room()
            && self.retry_read.is_none()
            && !self.may_audit()
    }

    /// Returns whether all received changes are handled and the watch is not shutting down.
    fn is_idle(&self) -> bool {
        self.exit_code.is_none()
            && self.backlog.is_empty()
            && self.queue.is_empty()
            && self.retry_read.is_none()
    }

    /// Returns whether the hook's list of known keys is empty, apart from the watched directory
    /// itself.
    fn seems_empty(&self) -> bool {
        let mut known = self.ledger.known().iter();
        known.all(|(key, version)| *key == self.plan.subject.key && version.digest.is_none())
    }

    fn may_audit(&self) -> bool {
        self.needs_audit && matches!(self.source, Source::Watch(_)) && self.is_idle()
    }

    /// Returns whether a pending reread of all keys may start. It must wait until all received
    /// changes are handled.
    fn may_relist(&self) -> bool {
        matches!(self.source, Source::Relist(_)) && self.is_idle()
    }

    fn handle_event(&mut self, event: Option<Result<Update, ReadError>>) -> Result<(), ReadError> {
        let has_failed = matches!(event, Some(Err(_) | Ok(Update::Lost(_))));
        let has_new_credentials = has_failed && self.client.reload_credentials();

        match event {
            None => self.resume(),
            Some(Ok(Update::Changes(changes))) => {
                let mut batch = Batch::new(changes, &self.plan.subject, self.omits_nul());
                self.warn(&batch.warnings);
                for (key, exists) in batch.omitted {
                    if exists {
                        self.omitted.insert(key);
                    } else {
                        self.omitted.remove(&key);
                    }
                    self.lookout.set_omitted(self.omitted.len());
                }

                // Register all events as pending (`take_item`) before any command runs. Several
                // events can share one v3 revision, which must not count as handled while one of
                // them is pending.
                batch.items.retain(|item| self.ledger.take_item(item));
                self.backlog.extend(batch.items);
                self.ledger.skip_to(batch.index);
            }
            Some(Ok(Update::Progress(index))) => {
                self.ledger.skip_to(index);
                self.saver.add(&state::format_handled(&self.ledger), None);
            }
            Some(Ok(Update::Established {
                member,
                index,
                since,
            })) => self.handle_established(&member, index, since),
            Some(Ok(Update::Lost(cause))) => {
                self.mark_lost(&format!("watch interrupted ({cause}); trying all members"));
            }
            Some(Err(error)) if error.needs_listing() => {
                self.print(&format!("{error}; reading all keys"));
                self.source = Source::Relist(error.oldest_index());
            }
            Some(Err(error)) if error.is_unavailable() => {
                self.mark_lost(&format!("no member can be watched ({error}); retrying"));
                self.source = Source::Retry(Instant::now() + jitter(RETRY_AFTER));
            }
            Some(Err(error))
                if error.is_unauthorized() && (self.plan.name.is_some() || has_new_credentials) =>
            {
                let error = error.explain(&self.plan.subject);
                self.mark_lost(&format!("{READ_DENIED} ({error}); retrying"));
                self.source = Source::Retry(Instant::now() + jitter(RETRY_AFTER));
            }
            Some(Err(error)) => return Err(error),
        }
        Ok(())
    }

    fn handle_established(&mut self, member: &Address, index: u64, since: u64) {
        if self.notify.update(self.hook_name(), HookStatus::unblock) {
            self.print(&format!("watch re-established at {member}"));
        }

        if self.is_in_another_cluster() {
            self.print(&format!(
                "{member} is of another cluster than before; reading all keys"
            ));
            self.source = Source::Relist(None);
        } else if index.saturating_add(1) < since {
            self.print(&format!(
                "{member} is at index {index}, below {since}: its store may have been replaced"
            ));
            self.source = Source::Relist(None);
        } else {
            self.note_cluster();
            let is_continuous =
                matches!(&self.source, Source::Watch(watch) if watch.is_continuous());
            let is_audit_current = self.is_audited && is_continuous;
            self.is_audited = std::mem::take(&mut self.has_listed) || is_audit_current;
            self.needs_audit = !self.is_audited && self.plan.name.is_some();
        }
    }

    /// Records in the status that the keys cannot be watched, and logs `text` once per outage.
    fn mark_lost(&self, text: &str) {
        if self
            .notify
            .update(self.hook_name(), |status| status.block(text))
        {
            self.print(text);
        }
    }

    /// Restarts the watch just after the last received index.
    fn resume(&mut self) {
        self.watch_from(self.ledger.taken().saturating_add(1));
    }

    fn watch_from(&mut self, since: u64) {
        self.source = Source::Watch(Watch::exact_since(&self.client, &self.plan.subject, since));
    }

    fn handle_saved(&mut self, saved: std::io::Result<Vec<String>>) {
        match saved {
            Ok(keys) => {
                for key in keys {
                    self.queue.settle(&key);
                }
            }
            // Stop retrying during shutdown, because `Saver::finish` makes a final attempt.
            Err(_) if self.exit_code.is_some() => self.saver.cancel(),
            Err(error) => {
                self.print(&format!("cannot save the state, retrying: {error}"));
            }
        }
    }

    fn update_status(&self, change: impl FnOnce(&mut HookStatus)) {
        self.notify.update(self.hook_name(), |status| {
            status.key = self.plan.subject.label();
            status.cluster = self.ledger.cluster().map(str::to_owned);
            status.note_handled(self.ledger.handled());
            change(status);
        });
    }

    /// Prints each warning that has not been printed before.
    fn warn(&mut self, warnings: &Warnings) {
        let printed = self.warnings.clone();
        for text in warnings.all() {
            self.warnings.add(text.clone());
        }
        for text in self.warnings.since(&printed) {
            self.print(&format!("warning: {text}"));
        }
    }

    fn hook_name(&self) -> &str {
        self.plan.name.as_deref().unwrap_or(EXEC_WATCH)
    }

    fn print(&self, text: &str) {
        self.notify.log(self.plan.name.as_deref(), text);
    }
}

/// Waits for the next watch update. Returns `None` when it is time to restart a failed watch.
async fn next(source: &mut Source) -> Option<Result<Update, ReadError>> {
    match source {
        Source::Watch(watch) => Some(watch.next().await),
        Source::Relist(_) => std::future::pending().await,
        Source::Retry(at) => {
            tokio::time::sleep_until((*at).into()).await;
            None
        }
    }
}
