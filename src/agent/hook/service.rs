//! All watches of one process: that of `exec-watch`, or the hooks of a directory. A hook starts again when its file
//! changes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Interval, interval};

use super::PrintLine;
use super::event::run::{RunError, run};
use super::notify::{EXEC_WATCH, Notify};
use super::plan::{HookPlan, Plan, PlanError};
use super::reconcile::registration::{keep_leaving, leave_obsolete};
use super::reconcile::{self, Feeds};
use super::schema::directory::HookDirectory;
use super::schema::file::Hook;
use super::shutdown::{Shutdown, Stage};
use super::status;
use super::subject::Api;
use crate::client::Client;
use crate::client::report::Publisher;
use crate::fleet::report::Notices;

/// The interval at which hook files are polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The delay before a hook starts again whose state file cannot be used, or whose watch was refused.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// The hooks that a process runs.
pub(crate) struct HookSet {
    /// The directory of their files.
    pub(crate) directory: PathBuf,
    /// Their names; none for all files of the directory.
    pub(crate) names: Option<Vec<String>>,
    /// The directory of their state and status files.
    pub(crate) state: PathBuf,
}

/// A hook that is ready to run.
pub(crate) struct LoadedHook {
    hook: Hook,
    plan: HookPlan,
}

impl LoadedHook {
    /// Returns the API of its keys.
    pub(crate) fn api(&self) -> Api {
        self.hook.api
    }
}

/// Hooks by name; `None` for one whose file was refused.
pub(crate) type LoadedHooks = BTreeMap<String, Option<LoadedHook>>;

impl HookSet {
    /// Read the files of the hooks, and report each error to `refuse`. None if the directory cannot be used.
    pub(crate) fn load(&self, mut refuse: impl FnMut(PlanError)) -> Option<LoadedHooks> {
        let hooks = HookDirectory::open(&self.directory);
        let hooks = hooks.map_err(|error| refuse(PlanError::File(error))).ok()?;
        let names = self.names.as_deref().unwrap_or(hooks.names());
        let mut loaded = LoadedHooks::new();
        for name in names {
            let hook = hooks.read(name).map_err(PlanError::File).and_then(|hook| {
                let plan = HookPlan::new(name, &hook, &self.directory, &self.state)?;
                Ok(LoadedHook { hook, plan })
            });
            loaded.insert(name.clone(), hook.map_err(&mut refuse).ok());
        }
        Some(loaded)
    }
}

/// Run one watch until it ends, and return its exit code. Must be called in a `LocalSet`.
///
/// # Errors
///
/// As for [`run`].
pub(crate) async fn run_watch(
    plan: Plan,
    client: Arc<Client>,
    shutdown: &Shutdown,
    print: PrintLine,
) -> Result<u8, RunError> {
    shutdown.set_grace(plan.spec.timeout.into_iter());
    let notify = Rc::new(Notify::new([String::from(EXEC_WATCH)].into_iter(), None));
    let watching = run(
        plan,
        client,
        shutdown.stage.clone(),
        Rc::clone(&notify),
        print,
    );
    tokio::select! {
        ended = watching => ended,
        () = notify.maintain() => Ok(0),
    }
}

/// Run hooks until the shutdown. A hook that fails does not end the others. Must be called in a `LocalSet`.
///
/// # Errors
///
/// The error of a hook that is the only named one; [`RunError::Lost`] if the task of a hook panicked.
pub(crate) async fn run_hooks(
    set: HookSet,
    hooks: LoadedHooks,
    client: Arc<Client>,
    shutdown: &Shutdown,
    print: PrintLine,
) -> Result<(), RunError> {
    report_removed(&set, &client).await;

    let names = hooks.keys().cloned();
    let notify = Notify::new(names, Some(&set.state)).with_publisher(Publisher::start(&client));
    let mut service = Service {
        notify: Rc::new(notify),
        is_single: set.names.as_ref().is_some_and(|names| names.len() == 1),
        changes: Changes::new(&set).map_err(RunError::Signal)?,
        set,
        client,
        print,
        feeds: Rc::default(),
        refused: BTreeSet::new(),
        running: BTreeMap::new(),
        tasks: JoinSet::new(),
        leaving: Rc::default(),
    };
    for (name, hook) in hooks {
        match hook {
            Some(hook) => service.start(&name, hook),
            None => service.refuse(name),
        }
    }
    let (state, client) = (service.set.state.clone(), Arc::clone(&service.client));
    let wake = Rc::clone(&service.leaving);
    let result = tokio::select! {
        result = service.run_until_stopped(shutdown) => result,
        () = keep_leaving(&state, &client, &wake, print) => Ok(()),
    };
    // A cloud-config stops the service as it removes the last hook.
    leave_obsolete(&state, &client, print, print).await;
    service.notify.finish(result.is_ok()).await;
    result
}

/// Reports the hooks whose files were removed while no process ran them, so that no change waits for them.
async fn report_removed(set: &HookSet, client: &Arc<Client>) {
    let mut hooks = status::read_all(&set.state).unwrap_or_default();
    hooks.retain(|name, hook| hook.is_removed(name));

    if !hooks.is_empty() {
        let publisher = Publisher::start(client);
        publisher.set(status::to_items(&hooks));
        publisher.finish().await;
    }
}

/// A hook that runs, or that a failure has stopped.
struct RunningHook {
    hook: Hook,
    stage: watch::Sender<Stage>,
    /// Starts when this one has ended.
    next: Option<LoadedHook>,
    has_ended: bool,
    /// Whether its file was removed.
    is_removed: bool,
}

struct Service {
    set: HookSet,
    /// Whether the error of a hook ends the process.
    is_single: bool,
    client: Arc<Client>,
    notify: Rc<Notify>,
    print: PrintLine,
    feeds: Rc<Feeds>,
    /// The hooks that do not run because their files were refused.
    refused: BTreeSet<String>,
    running: BTreeMap<String, RunningHook>,
    tasks: JoinSet<(String, Result<u8, RunError>)>,
    changes: Changes,
    /// The signal that a registration in a rollout may have become obsolete.
    leaving: Rc<tokio::sync::Notify>,
}

impl Service {
    async fn run_until_stopped(&mut self, shutdown: &Shutdown) -> Result<(), RunError> {
        let mut stage = shutdown.stage.clone();
        let notify = Rc::clone(&self.notify);
        loop {
            let is_stopping = *stage.borrow_and_update() >= Stage::Stopping;
            if !is_stopping {
                let hooks = self.running.values();
                shutdown.set_grace(hooks.filter_map(|hook| hook.hook.timeout));
            } else {
                let now = *stage.borrow();
                for hook in self.running.values() {
                    hook.stage.send_replace(now);
                }
                if self.tasks.is_empty() {
                    notify.report();
                    return Ok(());
                }
            }
            tokio::select! {
                Some(ended) = self.tasks.join_next() => self.handle_ended(ended, is_stopping)?,
                () = notify.maintain() => {}
                is_requested = self.changes.next(), if !is_stopping => {
                    if is_requested {
                        self.client.reload_credentials();
                    }
                    self.reload();
                }
                _ = stage.changed() => {}
            }
        }
    }

    /// Shows a hook whose file was refused as failing, unless it still runs as it was.
    fn refuse(&mut self, name: String) {
        if !self.running.contains_key(&name) && HookDirectory::has_file(&self.set.directory, &name)
        {
            // Take its keys from its last run, so that their changes do not succeed without it.
            let path = self.set.state.join(format!("{name}{}", status::EXTENSION));
            self.notify.update(&name, |status| {
                status.directory = std::path::absolute(&self.set.directory).ok();
                status.progress = status::read(&path).and_then(|last| last.progress);
                status.fail_to_start("invalid file, see etcdctl hook check");
            });
            self.notify.mark_started(&name);
            self.refused.insert(name);
        }
    }

    fn start(&mut self, name: &str, LoadedHook { hook, plan }: LoadedHook) {
        self.refused.remove(name);
        for warning in hook.list_warnings() {
            (self.print)(Some(name), &format!("warning: {warning}"));
        }
        let feeds = Rc::clone(&self.feeds);
        let key = plan.subject().label();
        self.notify.update(name, |status| {
            (status.key, status.index, status.held) = (key, None, None);
            status.directory = std::path::absolute(&self.set.directory).ok();
            status.started_at = Some(status::now());
            status.source_keys = hook.list_source_keys();
            status.inputs = hook.to_template_inputs();
            if !hook.is_by_state() {
                status.follower = None;
                status.progress = None;
                status.failure = None;
                status.notices = Notices::default();
            }
            status.unblock();
            (status.stopped, status.failing, status.running_since) = (false, None, None);
            (status.rolled_back, status.halted, status.queued) = (None, None, None);
        });
        let (sender, stage) = watch::channel(Stage::Running);
        let (client, notify, print) = (
            Arc::clone(&self.client),
            Rc::clone(&self.notify),
            self.print,
        );
        let (of_task, is_single) = (String::from(name), self.is_single);
        self.tasks.spawn_local(async move {
            loop {
                let (client, notify) = (Arc::clone(&client), Rc::clone(&notify));
                let ended = match plan.clone() {
                    HookPlan::Events(plan) => {
                        run(plan, client, stage.clone(), Rc::clone(&notify), print).await
                    }
                    HookPlan::State(plan) => {
                        let feed = feeds.subscribe(&client, &plan.subjects());
                        reconcile::run(
                            *plan,
                            feed,
                            client,
                            stage.clone(),
                            Rc::clone(&notify),
                            print,
                        )
                        .await
                    }
                };
                notify.update(&of_task, |status| status.has_lock = false);
                match ended {
                    Err(error) if !is_single => {
                        let seconds = RETRY_AFTER.as_secs();
                        print(
                            Some(&of_task),
                            &format!("{error}; starting again in {seconds} s"),
                        );
                        notify.update(&of_task, |status| status.fail_to_start("cannot start"));
                        notify.mark_started(&of_task);
                        let mut stage = stage.clone();
                        let stopped = stage.wait_for(|stage| *stage >= Stage::Stopping);
                        if tokio::time::timeout(RETRY_AFTER, stopped).await.is_ok() {
                            return (of_task, Ok(0));
                        }
                    }
                    ended => return (of_task, ended),
                }
            }
        });
        let running = RunningHook {
            hook,
            stage: sender,
            next: None,
            has_ended: false,
            is_removed: false,
        };
        self.running.insert(String::from(name), running);
    }

    fn handle_ended(
        &mut self,
        ended: Result<(String, Result<u8, RunError>), JoinError>,
        is_stopping: bool,
    ) -> Result<(), RunError> {
        let (name, outcome) = ended.map_err(RunError::Lost)?;
        let code = outcome?;
        self.leaving.notify_one();
        let Some(hook) = self.running.get_mut(&name).filter(|_| !is_stopping) else {
            return Ok(());
        };
        hook.has_ended = true;
        if hook.is_removed {
            self.running.remove(&name);
            self.notify.remove(&name);
        } else if let Some(next) = hook.next.take() {
            self.start(&name, next);
        } else if code != 0 {
            self.notify.update(&name, |status| status.stopped = true);
            let text = "stopped by this failure, as on-failure says; it starts again when its file changes or the \
                        service restarts";
            (self.print)(Some(&name), text);
        }
        Ok(())
    }

    /// Read the files again: start new hooks, restart changed ones, and stop removed ones. A hook whose file has
    /// errors keeps running as it was.
    fn reload(&mut self) {
        self.leaving.notify_one();
        let print = self.print;
        let report =
            |error: PlanError| error.to_string().lines().for_each(|line| print(None, line));
        let Some(loaded) = self.set.load(report) else {
            return;
        };
        let directory = &self.set.directory;
        HookDirectory::warn_of_misnamed(directory, print);
        self.running.retain(|name, hook| {
            if hook.is_removed || HookDirectory::has_file(directory, name) {
                return true;
            }
            print(Some(name), "its file was removed; stopped");
            hook.stage.send_replace(Stage::Stopping);
            (hook.is_removed, hook.next) = (true, None);
            if hook.has_ended {
                self.notify.remove(name);
            }
            !hook.has_ended
        });
        for name in self
            .refused
            .extract_if(.., |name| !HookDirectory::has_file(directory, name))
        {
            self.notify.remove(&name);
        }
        for (name, new) in loaded {
            let Some(new) = new else {
                self.refuse(name);
                continue;
            };
            match self.running.get_mut(&name) {
                Some(hook) if hook.hook == new.hook && !hook.is_removed => {}
                Some(hook) if !hook.has_ended => {
                    print(
                        Some(&name),
                        "its file has changed; restarting it when its command has ended",
                    );
                    hook.hook = new.hook.clone();
                    (hook.is_removed, hook.next) = (false, Some(new));
                    hook.stage.send_replace(Stage::Stopping);
                }
                Some(_) | None => {
                    print(Some(&name), "its file is new or has changed; started");
                    self.start(&name, new);
                }
            }
        }
    }
}

/// Tells when to read the files of the hooks again: at SIGHUP, and when one has changed and was not changed since the
/// last poll, so that a file is not read while it is written.
struct Changes {
    directory: PathBuf,
    hangup: Signal,
    clock: Interval,
    /// The files as they were read, and as they were at the last poll.
    read: Vec<String>,
    last: Vec<String>,
}

impl Changes {
    fn new(set: &HookSet) -> io::Result<Self> {
        let files = HookDirectory::signature(&set.directory);
        Ok(Self {
            directory: set.directory.clone(),
            hangup: signal(SignalKind::hangup())?,
            clock: interval(POLL_INTERVAL),
            last: files.clone(),
            read: files,
        })
    }

    /// Resolves when the files are to be read, and returns whether SIGHUP asked for it. Cancel safe.
    async fn next(&mut self) -> bool {
        loop {
            tokio::select! {
                _ = self.hangup.recv() => {
                    self.read = HookDirectory::signature(&self.directory);
                    return true;
                }
                _ = self.clock.tick() => {}
            }
            let files = HookDirectory::signature(&self.directory);
            let is_settled = files == self.last;
            self.last = files;
            if is_settled && self.last != self.read {
                self.read.clone_from(&self.last);
                return false;
            }
        }
    }
}
