//! Reports the status of this process's hooks to the log, to the status files and to the local daemon. Also
//! reports it to systemd, if the process runs in a unit with `Type=notify`.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use sd_notify::NotifyState;
use tokio::sync::watch;

use oxetcd_base::util::pace::Pace;
use oxetcd_base::util::tick::aligned_interval;
use oxetcd_client::report::Publisher;
use oxetcd_fleet::hook_keys::SOURCE_NAME;
use oxetcd_fleet::report::restarts::RestartOrder;
use oxetcd_fleet::report::{REMOVED_HOOKS_MAX, RemovedHook};
use oxetcd_hookfile::schema::directory::PrintLine;
use oxetcd_hookfile::schema::turn::ShowOutput;
use oxetcd_system::host::atomic_file;

use super::failure_file;
use super::tail::OutputTail;
use crate::hook::status::{self, Condition, EXTENSION, HookStatus, Statuses};

/// The interval between reports while urgent changes keep coming, so that many of them share one report.
const URGENT_REPORT_PAUSE: Duration = Duration::from_millis(20);

/// The share of each hook in a longer `URGENT_REPORT_PAUSE`. A report has every hook, so this keeps the
/// CPU time of a change from growing with the square of their number.
const REPORT_PAUSE_PER_HOOK: Duration = Duration::from_millis(5);

/// The interval at which the hooks' status is reported if nothing urgent has changed.
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// The maximum number of keep-alives in a watchdog period. Each of them wakes systemd.
const KEEP_ALIVES_MAX: u32 = 6;

/// The placeholder hook name under which `exec-watch` records its status.
pub(crate) const EXEC_WATCH: &str = "";

/// The status reporter for this process's hooks, or for `exec-watch`.
pub(crate) struct Notify {
    /// The names of the hooks whose watches are still starting. systemd is sent `READY=1` once this
    /// set becomes empty.
    missing: RefCell<BTreeSet<String>>,
    hooks: RefCell<Statuses>,
    /// The steps and the output of each state hook, with its setting `show-output`.
    tails: RefCell<BTreeMap<String, (OutputTail, ShowOutput)>>,
    /// The hooks whose status files are out of date.
    changed: RefCell<BTreeSet<String>>,
    /// The hook directory, from the time at which each of its hooks has a status.
    complete_directory: OnceCell<PathBuf>,
    /// The hooks whose commands have ended since the last call of [`Self::take_ended_commands`].
    ended_commands: RefCell<BTreeSet<String>>,
    command_end: tokio::sync::Notify,
    /// The directory of the hooks' status files. `None` for `etcdctl exec-watch`, which writes no
    /// status files.
    directory: Option<PathBuf>,
    /// The last status line sent to systemd, kept so that an unchanged line is not sent again.
    sent: RefCell<String>,
    /// The publisher that sends the hooks' status to this host's daemon; `None` for `exec-watch`.
    publisher: Option<Publisher>,
    /// Whether this process runs only the hooks that its command line names.
    pub(crate) is_standalone: bool,
    /// A signal that makes `maintain` report the hooks' status without waiting for the regular
    /// interval.
    urgent_change: tokio::sync::Notify,
    pub(crate) print: PrintLine,
}

impl Notify {
    /// Creates a status reporter for the named hooks. It writes their status files to `directory`,
    /// if one is given.
    pub(crate) fn new(
        names: impl Iterator<Item = String>,
        directory: Option<&Path>,
        print: PrintLine,
    ) -> Self {
        Self {
            missing: RefCell::new(names.collect()),
            hooks: RefCell::default(),
            tails: RefCell::default(),
            changed: RefCell::default(),
            complete_directory: OnceCell::new(),
            ended_commands: RefCell::default(),
            command_end: tokio::sync::Notify::new(),
            directory: directory.map(PathBuf::from),
            sent: RefCell::default(),
            publisher: None,
            is_standalone: false,
            urgent_change: tokio::sync::Notify::new(),
            print,
        }
    }

    /// Adds a publisher, so that the status is also sent to this host's daemon.
    pub(crate) fn with_publisher(self, publisher: Publisher) -> Self {
        let publisher = Some(publisher);
        Self { publisher, ..self }
    }

    /// Returns a channel with the present orders of restarts, for all hooks. Without a daemon, it stays empty.
    pub(crate) fn watch_orders(&self) -> watch::Receiver<Vec<RestartOrder>> {
        match &self.publisher {
            Some(publisher) => publisher.watch_orders(),
            None => watch::channel(Vec::new()).1,
        }
    }

    /// Writes a line about the hook `name` to the log.
    pub(crate) fn log(&self, name: Option<&str>, text: &str) {
        (self.print)(name, text);
    }

    /// Marks all hooks as not running and publishes the final status.
    ///
    /// Pass true for `is_stopped` if this process was asked to exit. Otherwise the exit counts as
    /// unexpected, and the hooks are reported as dead.
    pub(crate) async fn finish(&self, is_stopped: bool) {
        for (name, status) in self.hooks.borrow_mut().iter_mut() {
            status.process = None;
            status.should_run = !is_stopped;
            self.changed.borrow_mut().insert(name.clone());
        }

        self.publish();
        if let Some(publisher) = &self.publisher {
            publisher.finish().await;
        }
    }

    /// Records that the hook `name` no longer delays startup, for example because it is watching
    /// its keys or has failed. Sends `READY=1` to systemd once this has been recorded for all
    /// hooks.
    pub(crate) fn mark_started(&self, name: &str) {
        let mut missing = self.missing.borrow_mut();
        if missing.remove(name) && missing.is_empty() {
            send(&[NotifyState::Ready]);
        }
    }

    /// Returns whether systemd has been sent `READY=1`.
    pub(crate) fn is_ready(&self) -> bool {
        self.missing.borrow().is_empty()
    }

    /// Records that each hook of `directory` has a status. The reports then list their names, so
    /// that the cluster forgets the other hooks of an earlier process.
    pub(crate) fn mark_complete(&self, directory: &Path) {
        self.complete_directory
            .get_or_init(|| std::path::absolute(directory).unwrap_or_default());
    }

    /// Applies `change` to the status of the hook `name`, and schedules the status for reporting.
    /// Creates the status if the hook has none.
    pub(crate) fn update<T>(&self, name: &str, change: impl FnOnce(&mut HookStatus) -> T) -> T {
        let mut hooks = self.hooks.borrow_mut();
        let status = hooks.entry(String::from(name)).or_insert_with(|| {
            let id = std::process::id();
            HookStatus {
                process: Some((id, status::started_at(id).unwrap_or_default())),
                should_run: true,
                ..HookStatus::default()
            }
        });
        self.changed.borrow_mut().insert(String::from(name));

        let now = status::now();
        let follower_before = status.to_follower(now);
        let attempts_before = (status.successes, status.failures);
        let result = change(status);

        if (status.successes, status.failures) != attempts_before {
            self.ended_commands.borrow_mut().insert(name.to_owned());
            self.command_end.notify_one();
        }
        if status.to_follower(now) != follower_before {
            self.urgent_change.notify_one();
        }
        result
    }

    /// Returns whether the hook `name` has a status, and `condition` holds for it.
    pub(crate) fn holds(&self, name: &str, condition: impl FnOnce(&HookStatus) -> bool) -> bool {
        self.hooks.borrow().get(name).is_some_and(condition)
    }

    pub(crate) async fn wait_for_ended_command(&self) {
        self.command_end.notified().await;
    }

    pub(crate) fn take_ended_commands(&self) -> BTreeSet<String> {
        self.ended_commands.take()
    }

    /// Adds the steps in `tail` to each report about the hook `name`.
    pub(crate) fn report_steps(&self, name: &str, tail: &OutputTail, audience: ShowOutput) {
        let mut tails = self.tails.borrow_mut();
        if let Some((earlier, _)) = tails.insert(name.to_owned(), (tail.clone(), audience)) {
            tail.inherit(&earlier);
        }
    }

    /// Calls `visit` with the name and the status of each hook.
    pub(crate) fn inspect(&self, mut visit: impl FnMut(&str, &HookStatus)) {
        for (name, status) in self.hooks.borrow().iter() {
            visit(name, status);
        }
    }

    pub(crate) fn find_condition(&self, name: &str) -> Condition {
        let hooks = self.hooks.borrow();
        hooks
            .get(name)
            .map_or(Condition::Waiting, HookStatus::condition)
    }

    pub(crate) fn count_hooks(&self) -> usize {
        self.hooks.borrow().len()
    }

    /// Triggers a status report without waiting for the regular interval.
    pub(crate) fn report_soon(&self) {
        self.urgent_change.notify_one();
    }

    /// Removes the status of a deleted hook. The readiness notification to systemd no longer waits
    /// for that hook.
    pub(crate) fn remove(&self, name: &str) {
        self.tails.borrow_mut().remove(name);
        let mut hooks = self.hooks.borrow_mut();

        // Keep the last failure of a hook from a key. The undo of a new hook removes that hook,
        // possibly before any report has carried the cause.
        if let Some(HookStatus {
            source: Some(_),
            failure: Some(failure),
            ..
        }) = hooks.remove(name)
            && let Some(loader) = hooks.get_mut(SOURCE_NAME)
        {
            let removed = &mut loader.removed_hooks;
            removed.retain(|hook| hook.name != name);
            removed.insert(
                0,
                RemovedHook {
                    name: name.to_owned(),
                    failure,
                },
            );
            removed.truncate(REMOVED_HOOKS_MAX);
        }

        self.changed.borrow_mut().insert(String::from(name));
        self.mark_started(name);
    }

    /// Periodically reports status changes and sends systemd's watchdog keep-alive. Never returns.
    pub(crate) async fn maintain(&self) {
        if self.directory.is_none() && std::env::var_os("NOTIFY_SOCKET").is_none() {
            return std::future::pending().await;
        }

        let limit = sd_notify::watchdog_enabled();
        let every = limit.map_or(REPORT_EVERY, |limit| REPORT_EVERY.min(limit / 2));
        let mut clock = aligned_interval(every.max(Duration::from_millis(1)));
        let mut keep_alive_due = Instant::now();
        let mut pace = Pace::default();
        self.report_soon();

        loop {
            tokio::select! {
                _ = clock.tick() => {}
                () = self.urgent_change.notified() => {}
            }

            // This loop shares a thread with the hooks' key watches. If a watch blocks the thread,
            // the keep-alives stop, and systemd detects the hang.
            if let Some(limit) = limit
                && Instant::now() >= keep_alive_due
            {
                send(&[NotifyState::Watchdog]);
                keep_alive_due = Instant::now() + limit / KEEP_ALIVES_MAX;
            }
            self.report();

            let hooks = u32::try_from(self.count_hooks()).unwrap_or(u32::MAX);
            let pause = (REPORT_PAUSE_PER_HOOK * hooks).min(every);
            pace.pause(pause.max(URGENT_REPORT_PAUSE)).await;
        }
    }

    /// Sends status changes to systemd, the status files and the daemon.
    pub(crate) fn report(&self) {
        // Replace newlines, because systemd would read a second line as a separate message. The
        // status can contain newlines if it quotes a server error.
        let line = self.line().replace('\n', " ");
        if *self.sent.borrow() != line {
            send(&[NotifyState::Status(&line)]);
            self.sent.replace(line);
        }
        self.publish();
    }

    /// Records that this process holds the lock of the hook `name`. If another process wrote the
    /// hook's status file, overwrites that file.
    pub(crate) fn record_lock(&self, name: &str) {
        self.update(name, |status| status.has_lock = true);
        let Some(directory) = &self.directory else {
            return;
        };

        // Only the lock's holder is allowed to overwrite another process's status file. Do so now,
        // because the lock might be released before the next periodic report.
        let path = directory.join(format!("{name}{EXTENSION}"));
        let is_foreign = status::is_foreign(&path);
        if is_foreign && let Some(status) = self.hooks.borrow().get(name) {
            // Ignore an error, because the next report writes the file again.
            let _ = write(&path, status);
        }
    }

    /// Writes the changed status files, and sends the statuses to this host's daemon.
    fn publish(&self) {
        let Some(directory) = &self.directory else {
            return;
        };

        let hooks = self.hooks.borrow();
        let mut items = status::to_items(&hooks);
        let to_path = |name: &str| directory.join(format!("{name}{EXTENSION}"));

        // Leave a status file alone if another running process wrote it and this process does not
        // hold the hook's lock.
        let is_foreign = |name: &str| {
            !hooks.get(name).is_some_and(|hook| hook.has_lock) && status::is_foreign(&to_path(name))
        };

        let mut changed = self.changed.take();
        changed.extend(hooks.keys().filter(|name| is_foreign(name)).cloned());
        for name in changed {
            let is_written = if is_foreign(&name) {
                items.hooks.retain(|item| item.name != name);
                false
            } else if let Some(status) = hooks.get(&name) {
                write(&to_path(&name), status).is_ok()
            } else {
                failure_file::update(&to_path(&name), None);
                std::fs::remove_file(to_path(&name)).is_ok()
            };
            // If the status file was not written, try again with the next report. This is not an
            // error, because hooks do not depend on their status files.
            if !is_written && hooks.contains_key(&name) {
                self.changed.borrow_mut().insert(name);
            }
        }

        if let Some(publisher) = &self.publisher {
            for follower in items
                .hooks
                .iter_mut()
                .filter_map(|item| item.follower.as_mut())
            {
                follower.is_standalone = self.is_standalone;
            }

            for item in &mut items.hooks {
                if let Some((tail, audience)) = self.tails.borrow().get(&item.name) {
                    item.activity = tail.to_activity(*audience);
                }
            }

            if let Some(complete) = self.complete_directory.get() {
                let names = hooks.keys().cloned().collect();
                items
                    .hook_names
                    .insert(complete.display().to_string(), names);
            }
            publisher.set(items);
        }
    }

    fn line(&self) -> String {
        let hooks = self.hooks.borrow();
        match hooks.get(EXEC_WATCH) {
            Some(HookStatus {
                key,
                cut_off_by: Some(cause),
                ..
            }) => format!("not watching {key}: {cause}"),
            Some(HookStatus { key, index, .. }) => {
                let index = index.unwrap_or_default();
                format!("watching {key}, handled up to index {index}")
            }
            None => status::summarize(&hooks, status::now()),
        }
    }
}

fn write(path: &Path, status: &HookStatus) -> io::Result<()> {
    failure_file::update(path, Some(status));

    let text = serde_json::to_string(status)?;
    match atomic_file::write_unsynced(path, text.as_bytes(), 0o644) {
        Err(error) if atomic_file::is_full(&error) => {
            atomic_file::overwrite_json(path, &text).map(drop)
        }
        written => written,
    }
}

pub(crate) fn send_stopping() {
    send(&[NotifyState::Stopping]);
}

fn send(state: &[NotifyState<'_>]) {
    // Ignore errors, because the process may run without systemd.
    let _ = sd_notify::notify(state);
}
