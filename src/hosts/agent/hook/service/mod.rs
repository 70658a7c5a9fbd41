//! The hook service, which supervises `exec-watch` or a directory of hooks, and restarts a hook when
//! its definition changes.
//!
//! - `set` loads hook definitions from files, and `source` loads them from keys.
//! - `task` runs one hook, and restarts it after an error.
//! - `removed` stops a hook that is no longer defined, and `removal` decides when it may be retired.
//!   `retirement` then stops its service and prunes its files. `forget` later deletes its state.
//! - `ports` holds back a service whose port is still taken.
//! - `report_timer` does the work of `etcd-report.timer`, which sends what `file_report` reads.
//! - `setting_warnings`, `strays` and `unit_watch` report on the hooks' settings, processes and units.

pub mod file_report;
mod forget;
mod ports;
pub(crate) mod removal;
mod removed;
mod report_timer;
mod retirement;
pub(crate) mod set;
mod setting_warnings;
mod source;
mod strays;
mod task;
mod unit_watch;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};

use oxetcd_client::Client;
use oxetcd_client::report::Publisher;
use oxetcd_fleet::hook_keys::SOURCE_NAME;
use oxetcd_fleet::report::Notices;
use oxetcd_hookfile::schema::directory::{HookDirectory, PrintLine};
use oxetcd_hookfile::schema::file::{Hook, KeySource};
use oxetcd_rollout::host::deployer::{Stop, Succession};

use self::forget::forget_removed_hooks;
use self::removed::{declare_paths, report_removed};
use self::report_timer::replace_report_timer;
use self::setting_warnings::log_warnings;
use self::strays::watch_strays;
use self::unit_watch::watch_units;
use super::plan::{HookPlan, Plan, PlanError};
use super::status::{self, HookUnits, Statuses, StrayProcess};
use crate::hook::event_hook::run::{RunError, run};
use crate::hook::process::shutdown::{Shutdown, Stage};
use crate::hook::record::registration::{keep_leaving, leave_obsolete};
use crate::hook::state_hook::run::to_progress;
use crate::hook::status::notify::{EXEC_WATCH, Notify};
use removal::Removals;
use set::{Changes, HookSet, LoadedHook, LoadedHooks};
use source::KeyHooks;
use task::{Connection, HookTask};

/// Runs `exec-watch` until it ends, and returns its exit code. Must be called in a `LocalSet`.
///
/// # Errors
///
/// As for [`run`].
pub async fn run_watch(
    plan: Plan,
    client: Arc<Client>,
    shutdown: &Shutdown,
    print: PrintLine,
) -> Result<u8, RunError> {
    shutdown.set_grace(plan.spec.timeout.into_iter());
    let names = [String::from(EXEC_WATCH)].into_iter();
    let notify = Rc::new(Notify::new(names, None, print));

    let watching = run(plan, client, shutdown.stage.clone(), Rc::clone(&notify));
    tokio::select! {
        ended = watching => ended,
        () = notify.maintain() => Ok(0),
    }
}

/// Runs hooks until shutdown. A failing hook does not stop the others. Must be called in a
/// `LocalSet`.
///
/// Hooks defined in keys use `verified_client`, which connects only to endpoints that prove the
/// server's identity (the Unix socket, or TLS with a CA).
///
/// # Errors
///
/// The hook's own error if `set` names exactly one hook; [`RunError::Lost`] if a hook's task
/// panicked.
pub async fn run_hooks(
    set: HookSet,
    mut hooks: LoadedHooks,
    client: Arc<Client>,
    verified_client: Arc<Client>,
    shutdown: &Shutdown,
    print: PrintLine,
) -> Result<(), RunError> {
    let earlier = status::read_all(&set.state).unwrap_or_default();
    report_removed(&earlier, &client).await;

    let mut key_hooks = KeyHooks::new(&set.directory, &set.state, &verified_client, print);
    if set.names.is_none() {
        key_hooks.read_opt_in();
    }
    add_key_hooks(&mut hooks, &key_hooks, &set, print);
    declare_paths(&hooks);

    // If there are no hooks yet, register a placeholder. `Notify` sends `READY=1` to systemd when
    // the last registered hook has started, which would never happen with an empty list.
    let is_empty = hooks.is_empty();
    let names = hooks
        .keys()
        .cloned()
        .chain(is_empty.then(|| SOURCE_NAME.to_owned()));
    let mut notify =
        Notify::new(names, Some(&set.state), print).with_publisher(Publisher::start(&client));
    notify.is_standalone = set.names.is_some();
    let notify = Rc::new(notify);

    let mut service = Service {
        removals: Removals::new(&set, &client, &verified_client, &notify),
        ended: Vec::new(),
        notify,
        is_single: set.names.as_ref().is_some_and(|names| names.len() == 1),
        changes: Changes::new(&set).map_err(RunError::Signal)?,
        set,
        connection: Connection::new(Arc::clone(&client)),
        verified: Connection::new(verified_client),
        key_hooks,
        refused: BTreeSet::new(),
        has_deferred_start: false,
        awaiting_port: BTreeMap::new(),
        running: BTreeMap::new(),
        tasks: JoinSet::new(),
        leaving: Rc::default(),
        has_started: Rc::default(),
        earlier,
    };

    // Resume the retirements first, because a new service may need the port of a leaving one.
    if service.key_hooks.has_site() {
        service.advance_removals();
    }
    for (name, hook) in hooks {
        match hook {
            Some(hook) if service.find_port_user(&name, &hook.hook).is_some() => {
                service.await_port(&name, hook)
            }
            Some(hook) => service.start(&name, hook),
            None => service.refuse(name),
        }
    }
    if is_empty {
        service.notify.mark_started(SOURCE_NAME);
    }

    let state = service.set.state.clone();
    let wake = Rc::clone(&service.leaving);
    let notify = Rc::clone(&service.notify);
    let has_started = Rc::clone(&service.has_started);
    let result = tokio::select! {
        result = service.run_until_stopped(shutdown) => result,
        () = Box::pin(watch_units(&notify, &has_started)) => Ok(()),
        () = watch_strays(&notify) => Ok(()),
        () = status::ping::answer_pings() => Ok(()),
        () = forget_removed_hooks(&state, &notify) => Ok(()),
        () = replace_report_timer(&state, &notify) => Ok(()),
        () = keep_leaving(&state, &client, &wake, print) => Ok(()),
    };

    // Unregister removed hooks from their rollouts before exiting, because the hook service may
    // never run again. For example, a cloud-config that removes the last hook also stops the hook
    // service.
    leave_obsolete(&state, &client, print, print).await;
    service.notify.finish(result.is_ok()).await;
    result
}

/// Adds the hooks defined in keys to `hooks`, skipping any that a local hook of the same name shadows.
/// A site's hook replaces the local hook instead.
fn add_key_hooks(hooks: &mut LoadedHooks, key_hooks: &KeyHooks, set: &HookSet, print: PrintLine) {
    for (name, hook) in key_hooks.list() {
        if hooks.contains_key(&name) && !key_hooks.is_in_site(&name) {
            continue;
        }

        let loaded = hook.map_err(|error| error.to_string()).and_then(|hook| {
            let plan = HookPlan::new(&name, &hook, &set.directory, &set.state)
                .map_err(|error| error.to_string())?;
            Ok(LoadedHook { hook, plan })
        });
        if let Err(error) = &loaded {
            print(Some(&name), error);
        }
        hooks.insert(name, loaded.ok());
    }
}

/// A hook that this process has started. If a failure stops the hook, this record remains, with
/// `has_ended` set.
struct RunningHook {
    hook: Hook,
    stage: watch::Sender<Stage>,
    is_rolling_back: Rc<Cell<bool>>,
    /// The new version of the hook, which starts when the running version has ended.
    next: Option<LoadedHook>,
    has_ended: bool,
    /// Whether the file or key that defined the hook was removed.
    is_removed: bool,
}

impl RunningHook {
    /// Asks the hook to stop, because it was removed or is replaced by the `next` version.
    fn stop(&self, next: Option<&Hook>) {
        // The next version can take over a change in progress only if it writes every file that the
        // running version writes.
        let can_hand_over = next.is_some_and(|next| {
            next.is_by_state() && self.hook.list_dests().all(|dest| next.has_dest(dest))
        });

        // A hook that enters or leaves a site changes its rollout, so it first finishes its turn.
        let changes_site = next.is_some_and(|next| next.site_name() != self.hook.site_name());
        let succession = Succession {
            is_from_key: (self.hook.source.is_some() || changes_site) && self.hook.is_by_state(),
            can_hand_over: can_hand_over && !changes_site,
            has_other_commands: next.is_some_and(|next| !has_same_commands(&self.hook, next)),
            is_rolling_back: self.is_rolling_back.get(),
        };

        let stage = match succession.choose_stop() {
            Stop::Retire => Stage::Retiring,
            Stop::Interrupt => Stage::Stopping,
        };
        if *self.stage.borrow() == Stage::Running {
            self.stage.send_replace(stage);
        }
    }
}

fn has_same_commands(old: &Hook, new: &Hook) -> bool {
    old.words == new.words
        && old.verify == new.verify
        && old.user == new.user
        && old.environment == new.environment
}

struct Service {
    set: HookSet,
    /// Whether this process was started for exactly one named hook. If so, the process exits when
    /// that hook ends with an error.
    is_single: bool,
    connection: Connection,
    /// The connection for hooks that are defined in keys. It uses only endpoints that prove the
    /// server's identity: the Unix socket, or TLS with a CA.
    verified: Connection,
    key_hooks: KeyHooks,
    notify: Rc<Notify>,
    /// The names of the hooks that are not running because their definitions failed to load.
    refused: BTreeSet<String>,
    /// Whether a new hook is waiting for a removed hook to stop, because both write the same file.
    has_deferred_start: bool,
    /// The site's hooks that start when a leaving service has freed their port.
    awaiting_port: BTreeMap<String, Hook>,
    running: BTreeMap<String, RunningHook>,
    tasks: JoinSet<(String, Result<u8, RunError>)>,
    /// The removed hooks that have just stopped. Each keeps its status until its removal has ended.
    ended: Vec<String>,
    removals: Removals,
    changes: Changes,
    /// A wakeup for the background task that unregisters this host from obsolete rollouts. A
    /// rollout is obsolete once none of the host's hooks uses it.
    leaving: Rc<tokio::sync::Notify>,
    /// A wakeup for the task that watches the hooks' units.
    has_started: Rc<tokio::sync::Notify>,
    /// The statuses from before this process started, until their hooks start or are forgotten.
    earlier: Statuses,
}

impl Service {
    async fn run_until_stopped(&mut self, shutdown: &Shutdown) -> Result<(), RunError> {
        let mut stage = shutdown.stage.clone();
        let notify = Rc::clone(&self.notify);
        loop {
            let is_stopping = *stage.borrow_and_update() >= Stage::Stopping;
            if !is_stopping {
                self.advance_removals();
                if self.has_freed_port() {
                    self.reload();
                    self.advance_removals();
                }
                self.report_key_hooks();
                let hooks = self.running.values();
                shutdown.set_grace(hooks.filter_map(|hook| hook.hook.timeout));
            } else {
                let now = *stage.borrow();
                for hook in self.running.values() {
                    hook.stage.send_replace(now);
                }
                self.removals.shut_down(now);
                if self.tasks.is_empty() && self.removals.is_idle() {
                    notify.report();
                    return Ok(());
                }
            }

            tokio::select! {
                Some(ended) = self.tasks.join_next() => {
                    self.handle_ended(ended, is_stopping)?;
                    if !is_stopping && std::mem::take(&mut self.has_deferred_start) {
                        self.reload();
                    }
                }
                stopped = self.removals.next() => {
                    stopped.map_err(RunError::Lost)?;
                    if !is_stopping && std::mem::take(&mut self.has_deferred_start) {
                        self.reload();
                    }
                }
                () = notify.maintain() => {}
                is_requested = self.changes.next(), if !is_stopping => {
                    if is_requested {
                        self.connection.client.reload_credentials();
                        self.verified.client.reload_credentials();
                    }
                    if self.set.names.is_none() {
                        self.key_hooks.read_opt_in();
                    }
                    self.reload();
                }
                has_changed = self.key_hooks.next(), if !is_stopping => {
                    if has_changed {
                        self.reload();
                    }
                }
                _ = stage.changed() => {}
            }
        }
    }

    /// Updates the status of each running hook that is defined in a key.
    ///
    /// Also updates the status entry named `hooks-from`, which shows whether hook definitions can
    /// be loaded from keys. Once they are loaded, the statuses cover all hooks.
    fn report_key_hooks(&mut self) {
        if self.set.names.is_some() {
            return;
        }

        let mut is_settled = !self.has_deferred_start;
        for (name, running) in &self.running {
            if running.hook.source.is_some() {
                is_settled &= !running.is_removed && running.next.is_none();
                self.notify.update(name, |status| {
                    status.source_obstacle = self.key_hooks.find_obstacle(name)
                });
            }
        }
        self.key_hooks
            .report(&self.notify, is_settled, &self.removals.remains);

        let knows_definitions = self.key_hooks.list_unusable(|_| false).is_some();
        if knows_definitions {
            self.notify.mark_complete(&self.set.directory);
        }
    }

    /// Marks the hook `name` as failing, because its definition could not be loaded. Does nothing
    /// if a previous version of the hook is still running.
    fn refuse(&mut self, name: String) {
        let is_local = HookDirectory::has_file(&self.set.directory, &name)
            && !self.key_hooks.is_in_site(&name);
        let source = if is_local {
            None
        } else {
            self.key_hooks.find_label(&name)
        };

        if !self.running.contains_key(&name) && (is_local || source.is_some()) {
            // Reuse `progress` from the last status file, because it lists the hook's watched keys.
            // The cluster needs that list to tell which key changes this broken hook has not
            // applied.
            let path = self.set.state.join(format!("{name}{}", status::EXTENSION));
            self.notify.update(&name, |status| {
                status.directory = std::path::absolute(&self.set.directory).ok();
                status.progress = status::read(&path).and_then(|last| last.progress);
                status.source = source;
                status.fail_to_start(if is_local {
                    "invalid file, see etcdctl hook check"
                } else {
                    "cannot start, see etcdctl hook check"
                });
            });
            self.notify.mark_started(&name);
            self.refused.insert(name);
        }
    }

    /// Warns of each running hook whose file is now unusable. `loaded` is `None` if the whole directory is.
    fn note_refused_edits(&self, loaded: Option<&LoadedHooks>) {
        const WARNING: &str = "its file has become unusable, so it runs with its earlier settings; see etcdctl hook check";

        for (name, running) in &self.running {
            let is_unusable = loaded.is_none_or(|hooks| matches!(hooks.get(name), Some(None)));
            let is_refused = is_unusable && running.hook.source.is_none();
            if self
                .notify
                .holds(name, |status| status.refused_edit.is_some() != is_refused)
            {
                self.notify.update(name, |status| {
                    status.refused_edit = is_refused.then(|| WARNING.to_owned());
                });
            }
        }
    }

    fn start(&mut self, name: &str, LoadedHook { hook, mut plan }: LoadedHook) {
        if let HookPlan::State(plan) = &mut plan {
            plan.is_from_change = hook.source.is_some() && self.key_hooks.is_following(name);
        }

        self.refused.remove(name);
        self.removals.note_defined(name, &hook);
        log_warnings(name, &hook, &self.notify);

        let earlier = self.earlier.remove(name);
        if let Some(earlier) = &earlier {
            self.notify.update(name, |status| {
                status.skips = earlier.skips;
                // An order that the previous hook service has followed may still be on its way.
                status.restarts.clone_from(&earlier.restarts);
            });
        }

        // A process that the command has left behind has ended with the previous hook service.
        if let Some(stray) = earlier.and_then(|status| status.stray_process) {
            let stray = StrayProcess {
                was_killed: true,
                ..stray
            };
            self.notify.log(Some(name), &format!("warning: {stray}"));
            self.notify
                .update(name, |status| status.stray_process = Some(stray));
        }

        let key = plan.subject().label();
        self.has_started.notify_one();
        self.notify.update(name, |status| {
            status.key = key;
            status.units = HookUnits::of(&hook);
            status.down_units.clear();
            status.index = None;
            status.held = None;
            status.directory = std::path::absolute(&self.set.directory).ok();
            status.started_at = Some(status::now());
            status.source_keys = hook.list_source_keys();
            status.inputs = hook.to_template_inputs();
            status.setting_warnings = hook.list_warnings();
            status.source = hook.source.as_ref().map(KeySource::label);
            status.source_obstacle = None;
            status.is_outdated = false;
            status.begin_runs(&hook);

            // Reset the progress before the hook starts. Otherwise, this host could report the old
            // definition's success as that of the new one.
            if let HookPlan::State(plan) = &plan {
                status.progress = Some(to_progress(plan));
                status.notices.is_pending = plan.has_templates();
            }
            if !hook.is_by_state() {
                status.follower = None;
                status.progress = None;
                status.failure = None;
                status.notices = Notices::default();
            }
            status.unblock();
            status.stopped = false;
            status.failing = None;
            status.failing_keys = 0;
            status.has_backlog = false;
            status.running_since = None;
            status.rolled_back = None;
            status.halted = None;
            status.queued = None;
        });

        let (sender, stage) = watch::channel(Stage::Running);
        let is_from_key = hook.source.is_some();
        let connection = if is_from_key {
            &self.verified
        } else {
            &self.connection
        };
        let is_rolling_back = Rc::default();
        let task = HookTask {
            name: name.to_owned(),
            plan,
            is_from_key,
            is_single: self.is_single,
            directory: self.set.directory.clone(),
            state: self.set.state.clone(),
            connection: connection.clone(),
            stage,
            is_rolling_back: Rc::clone(&is_rolling_back),
            notify: Rc::clone(&self.notify),
            leaving: Rc::clone(&self.leaving),
        };
        self.tasks.spawn_local(task.run());

        let running = RunningHook {
            hook,
            stage: sender,
            is_rolling_back,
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

        if is_stopping {
            return Ok(());
        }
        let Some(hook) = self.running.get_mut(&name) else {
            return Ok(());
        };

        hook.has_ended = true;
        if hook.is_removed {
            self.running.remove(&name);
            self.ended.push(name);
        } else if let Some(next) = hook.next.take() {
            self.start(&name, next);
        } else if code != 0 {
            self.notify.update(&name, |status| status.stopped = true);
            let text = "stopped by this failure, as on-failure says; it starts again when its file changes or the \
                        service restarts";
            self.notify.log(Some(&name), text);
        }
        Ok(())
    }

    /// Reloads all definitions, then starts new hooks, restarts changed hooks and stops removed hooks.
    /// A hook whose new file is invalid keeps running its previous version.
    fn reload(&mut self) {
        self.leaving.notify_one();
        let print = self.notify.print;
        let report =
            |error: PlanError| error.to_string().lines().for_each(|line| print(None, line));
        let loaded = self.set.load(report);
        self.note_refused_edits(loaded.as_ref());
        let Some(mut loaded) = loaded else {
            return;
        };

        HookDirectory::warn_of_misnamed(&self.set.directory, print);
        add_key_hooks(&mut loaded, &self.key_hooks, &self.set, print);
        declare_paths(&loaded);
        self.stop_removed();

        // Clear the status of each waiting hook that neither starts nor waits again below.
        self.ended
            .extend(std::mem::take(&mut self.awaiting_port).into_keys());

        for (name, new) in loaded {
            let Some(new) = new else {
                self.refuse(name);
                continue;
            };

            let is_being_removed = self.removals.cancel(&name);
            if is_being_removed || !self.running.contains_key(&name) && self.awaits_files(&new.hook)
            {
                self.has_deferred_start = true;
                continue;
            }

            if self.find_port_user(&name, &new.hook).is_some() {
                self.await_port(&name, new);
                continue;
            }

            let origin = new
                .hook
                .source
                .as_ref()
                .map_or_else(|| String::from("its file"), KeySource::label);
            match self.running.get_mut(&name) {
                Some(hook) if hook.hook == new.hook && !hook.is_removed => {}
                Some(hook) if !hook.has_ended => {
                    print(
                        Some(&name),
                        &format!("{origin} has changed; restarting it when its command has ended"),
                    );
                    hook.stop(Some(&new.hook));
                    hook.hook = new.hook.clone();
                    hook.is_removed = false;
                    hook.next = Some(new);
                }
                Some(_) | None => {
                    print(
                        Some(&name),
                        &format!("{origin} is new or has changed; started"),
                    );
                    self.start(&name, new);
                }
            }
        }
    }
}
