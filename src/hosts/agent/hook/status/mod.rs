//! Tells the log, systemd and the cluster what each hook is doing.
//!
//! This file has the status itself, as shown by `systemctl status` and `etcdctl hook status`, and as
//! stored in the status files.
//!
//! - `notify` publishes the statuses, and `report` converts them for the cluster.
//! - `step_log` and `tail` capture a hook's steps and their last output. `failure_file` keeps that of a failure.
//! - `ping` finds out whether the process of a status responds.
//! - `runs` keeps the recent runs of an event hook.
//! - `hold` reports a hook that is paused because its cluster was replaced, and resumes it.
//! - `doubts`, `skips`, `source`, `units` and `unstarted` have the other parts of a status.

mod doubts;
mod failure_file;
pub(crate) mod hold;
pub(crate) mod notify;
pub(crate) mod ping;
mod report;
mod runs;
pub(crate) mod skips;
mod source;
pub(crate) mod step_log;
pub(crate) mod tail;
#[cfg(test)]
mod tests;
mod units;
mod unstarted;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use oxetcd_base::util::plural::counted;
use oxetcd_fleet::hook_keys::HookSource;
use oxetcd_fleet::report::inputs::TemplateInputs;
use oxetcd_fleet::report::restarts::RestartLog;
use oxetcd_fleet::report::{
    FAILING, FollowerFacts, HALTED, NOT_RUNNING, Notices, RemovedHook, STOPPED, StepFailure,
    UP_TO_DATE, is_control, name_state,
};
use oxetcd_fleet::rollout::KeyScope;
use oxetcd_fleet::rollout::progress::HookProgress;
use oxetcd_system::host::procfs::read_stat;

pub use self::doubts::StrayProcess;
pub use self::failure_file::read_failure;
pub use self::ping::mark_unresponsive;
pub use self::report::to_items;
pub use self::runs::RunLog;
use self::skips::Skips;
pub use self::source::list_source_problems;
pub use self::units::{HookUnits, refresh_units};
pub use self::unstarted::list_unstarted;
use serde::{Deserialize, Serialize};

pub(super) const EXTENSION: &str = ".status";

/// The maximum number of hooks that a summary lists by name for each condition.
const NAMED_MAX: usize = 4;

/// The startup grace period, in seconds, before a hook that has not read its keys is reported as a problem.
const STARTING_FOR: u64 = 10;

pub type Statuses = BTreeMap<String, HookStatus>;

/// The status of one hook. Times are in seconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HookStatus {
    /// The watched key, formatted for display.
    pub key: String,
    /// The directory that contains the hook's file. A stored status may lack it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<PathBuf>,
    /// The key that holds the hook's definition, formatted for display. `None` for a hook defined in a local file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Whether the definition in the `source` key has changed since the hook started. An outdated hook applies no changes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_outdated: bool,
    /// Whether a key of a state hook has changed since the rest of this status was updated.
    #[serde(skip)]
    pub is_behind: bool,
    /// The reason why the new definition in the `source` key cannot replace the running hook.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_obstacle: Option<String>,
    /// The state of loading hooks from keys. Set only in the special status entry named `hooks-from`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hooks_from: Option<HookSource>,
    /// The keys that hold the hook's templates, formatted for display.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub source_keys: Vec<String>,
    /// The settings that a client such as `etcdctl diff` needs to render the hook's templates. They
    /// are published in the host's report.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inputs: Option<TemplateInputs>,
    /// The Unix time, in seconds, at which the hook was started or reloaded. A stored status may lack it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<u64>,
    /// The index up to which the hook has handled changes, or `None` until the hook first reaches
    /// the cluster.
    pub index: Option<u64>,
    /// The ID of the cluster whose keys the hook has last read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// Whether the hook currently has no working watch on its keys, and so may be missing changes.
    pub is_cut_off: bool,
    /// The error that prevents the hook from reading or watching its keys.
    pub cut_off_by: Option<String>,
    /// The time at which the hook lost access to its keys.
    #[serde(skip)]
    pub cut_off_since: Option<u64>,
    /// The reason why the cluster has refused the hook's last request about its turn, if a retry would not help.
    #[serde(skip)]
    pub refused_turn: Option<String>,
    /// The warning to show if the hook's etcd user lacks read permission for some of the watched
    /// keys.
    pub unreadable: Option<String>,
    /// The warning that the hook's keys do not exist, but similar keys do: in the other keyspace
    /// (v2 or v3), or with the leading slash added or removed.
    pub elsewhere: Option<String>,
    /// The warning that there are keys below the key of a hook that is not recursive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unwatched: Option<String>,
    /// The warning that a key of the hook does not exist, and looks like a mistake.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub odd_key: Option<String>,
    /// The warning that the hook runs its earlier settings, because its edited file is unusable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused_edit: Option<String>,
    #[serde(skip_serializing_if = "HookUnits::is_empty")]
    pub units: HookUnits,
    /// A warning for each of `units` that has failed or does not run.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub down_units: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stray_process: Option<StrayProcess>,
    /// Warnings about names in the hook's `services` setting that matched no service during its last rollout turn.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unknown_services: Vec<String>,
    /// Warnings about unsafe or ineffective settings in the hook's definition.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub setting_warnings: Vec<String>,
    /// The number of v3 keys that the hook skips because of their names, for example names that are
    /// not UTF-8.
    pub omitted_keys: usize,
    /// The Unix time, in seconds, at which the hook became busy running commands. `None` if no
    /// command is running.
    pub running_since: Option<u64>,
    /// Whether the hook is waiting for a slow template to render. Stays set if rendering fails, so
    /// that the hook does not look up to date before the error is reported.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_rendering: bool,
    /// Whether the hook has received changes that it has not begun to apply.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_backlog: bool,
    /// The number of keys for which an event hook's command has yet to succeed after a failure.
    pub failing_keys: usize,
    #[serde(skip_serializing_if = "Skips::is_empty")]
    pub skips: Skips,
    /// The failure of the last attempt; none if it succeeded.
    pub failing: Option<Failing>,
    /// The details of why the hook has paused itself, if it has. A hook pauses if the cluster is
    /// replaced by one that lacks the hook's keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held: Option<Hold>,
    /// The failure that made the hook restore its last good files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rolled_back: Option<String>,
    /// The failure on another host that stops this hook from applying the current keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub halted: Option<String>,
    /// The reason why the hook is still waiting for its turn in a rollout.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queued: Option<String>,
    /// The reason why this host cannot take the turns that the hook implies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lacks_turns: Option<String>,
    /// Whether a failure has stopped the hook (`on-failure: stop`). The hook starts again when its
    /// hook file changes or the hook service restarts.
    pub stopped: bool,
    /// The number of attempts that succeeded since the process was started.
    pub successes: u64,
    /// The number of attempts that failed since the process was started.
    pub failures: u64,
    pub succeeded_at: Option<u64>,
    /// The PID of the process that runs the hook, and its start time in clock ticks since boot.
    pub process: Option<(u32, u64)>,
    /// Whether that process has not responded to a ping, so that the other fields may be outdated.
    #[serde(skip)]
    pub is_unresponsive: bool,
    /// Whether the hook's process is expected to be running. If so, a missing process is a fault.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub should_run: bool,
    /// Whether this process holds the lock of the hook's state file, and so owns the status file.
    #[serde(skip)]
    pub has_lock: bool,
    /// The keys that this hook watches, and the index up to which it has applied them. Announcers
    /// use this to wait until, for example, a load balancer has removed their service.
    ///
    /// `None` for event hooks, and for hooks with `rollout` or `follower: false`. Read this field
    /// through [`HookStatus::to_follower`], which adds the hook's own faults to `is_failing`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub follower: Option<FollowerFacts>,
    /// Set for a site's balancer, which is a follower despite its `rollout`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub following: Option<Following>,
    /// The keys that a state hook watches, and its progress in applying them. This field omits
    /// current obstacles, such as a lost connection. [`HookStatus::to_progress`] adds them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<HookProgress>,
    /// The restarts of a state hook that takes no turns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarts: Option<RestartLog>,
    /// The keys that an event hook watches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event_scope: Option<KeyScope>,
    /// The recent runs of an event hook. Omitted from the status file, because they have command output.
    #[serde(skip)]
    pub runs: RunLog,
    /// The hook's last failure, including command output. Omitted from the status file, which is world-readable.
    #[serde(skip)]
    pub failure: Option<StepFailure>,
    /// In the status of `hooks-from`, the hooks that were removed after a failure, latest first.
    #[serde(skip)]
    pub removed_hooks: Vec<RemovedHook>,
    /// In the status of `hooks-from`, how the files differ that a site last could not overwrite.
    /// Omitted from the status file, because it may contain secrets.
    #[serde(skip)]
    pub refused_diff: Option<String>,
    #[serde(flatten)]
    pub notices: Notices,
}

/// The reason why a hook has paused itself: its cluster was replaced, and the new cluster lacks
/// keys that the hook used.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// The ID of the new cluster, or an empty string if the server reports no ID.
    pub(super) cluster: String,
    /// The number of keys that the hook used before the cluster was replaced, and that it expects
    /// in the new cluster. 0 if the keys were not recorded.
    pub(super) expected: usize,
    /// The number of expected keys that the new cluster lacks.
    pub(super) missing: usize,
    /// Whether the missing keys hold hook definitions rather than template data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_of_hooks: bool,
    /// Whether the hook is a site's service, which cannot run without its keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_of_site: bool,
    /// One of the missing keys, for the log. Omitted from the status file, which is world-readable.
    #[serde(skip)]
    pub(super) example: Option<String>,
}

/// The obstacles to a balancer's following, which is independent of the state of its edits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Following {
    /// The reason why the last attempt failed.
    pub(crate) fault: Option<String>,
    /// The time at which the balancer lost access to the announcements.
    pub(crate) cut_off_since: Option<u64>,
}

/// A series of consecutive failures of a hook, as shown in its status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failing {
    /// A short description of the latest failure, such as `exit 1`.
    pub(crate) cause: String,
    /// The number of attempts that failed in a row.
    pub(crate) tries: u64,
    /// The time of the first of the consecutive failures.
    pub(crate) since: u64,
    /// Whether the failure occurred in a rollout. If so, the rollout's status in the cluster also shows the cause.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_in_rollout: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    NotRunning,
    /// The hook's process exists, but hangs or is frozen.
    Unresponsive,
    /// The hook cannot reach the cluster, cannot read its keys, or has not read them yet.
    Waiting,
    /// The hook is paused, for one of two reasons: the host now uses a new cluster that lacks the
    /// watched keys, or the key that defines the hook is unusable.
    Held,
    Failing,
    /// A failure has stopped the hook (`on-failure: stop`).
    Stopped,
    RolledBack,
    /// The hook leaves its files unchanged, because applying the current keys failed on another
    /// host.
    Halted,
    Queued,
    /// The hook is running a command or rendering its templates, or is about to.
    Running,
    /// The hook is up to date, but lacks permission to read some of its keys.
    Partial,
    UpToDate,
}

impl Condition {
    /// Returns the name shown in status output.
    pub fn name(self) -> &'static str {
        match self {
            Self::NotRunning => NOT_RUNNING,
            Self::Unresponsive => "not responding",
            Self::Waiting => "waiting for the cluster",
            Self::Held => "held",
            Self::Failing => FAILING,
            Self::Stopped => STOPPED,
            Self::RolledBack => "rolled back",
            Self::Halted => HALTED,
            Self::Queued => "waiting for its turn",
            Self::Running => "running",
            Self::Partial => "partly up to date",
            Self::UpToDate => UP_TO_DATE,
        }
    }
}

impl HookStatus {
    /// Returns the condition to show for the hook, such as stopped or failing. If several apply,
    /// returns the most important.
    pub fn condition(&self) -> Condition {
        match self {
            Self { process: None, .. } => Condition::NotRunning,
            _ if self.is_unresponsive => Condition::Unresponsive,
            Self { stopped: true, .. } => Condition::Stopped,
            Self { held: Some(_), .. } => Condition::Held,
            _ if self.is_suspended() => Condition::Held,
            _ if self.is_failing_source() || self.find_follow_fault().is_some() => {
                Condition::Failing
            }
            Self {
                failing: Some(_), ..
            } => Condition::Failing,
            Self {
                rolled_back: Some(_),
                ..
            } => Condition::RolledBack,
            Self {
                halted: Some(_),
                is_cut_off: false,
                ..
            } => Condition::Halted,
            Self {
                queued: Some(_),
                is_cut_off: false,
                ..
            } => Condition::Queued,
            Self {
                running_since: Some(_),
                ..
            }
            | Self {
                awaits_rendering: true,
                is_cut_off: false,
                ..
            }
            | Self {
                has_backlog: true,
                is_cut_off: false,
                index: Some(_),
                ..
            } => Condition::Running,
            Self { index: None, .. }
            | Self {
                is_cut_off: true, ..
            } => Condition::Waiting,
            Self {
                unreadable: Some(_),
                ..
            } => Condition::Partial,
            _ => Condition::UpToDate,
        }
    }

    /// Returns whether the hook is busy rendering templates rather than running a command.
    fn is_rendering(&self) -> bool {
        self.condition() == Condition::Running
            && self.running_since.is_none()
            && self.awaits_rendering
    }

    /// Returns whether the hook has changes to apply, and is waiting for more, as with `wait` or `debounce`.
    pub(super) fn is_about_to_run(&self) -> bool {
        self.condition() == Condition::Running
            && self.running_since.is_none()
            && !self.awaits_rendering
    }

    /// Returns whether the hook is within its startup grace period, and is waiting for its keys without an error.
    pub fn is_starting(&self, now: u64) -> bool {
        let age = self.started_at.and_then(|start| now.checked_sub(start));
        self.condition() == Condition::Waiting
            && self.cut_off_by.is_none()
            && age.is_some_and(|age| age < STARTING_FOR)
    }

    /// Returns whether the hook's process was killed, crashed, or exited with an error.
    pub fn is_dead(&self) -> bool {
        self.should_run && self.process.is_none()
    }

    /// Returns whether the hook `name` has stopped and was removed from this host's configuration.
    pub fn is_removed(&self, name: &str) -> bool {
        let is_gone = |directory: &Path| !self.is_configured(directory, name);
        self.process.is_none() && self.directory.as_deref().is_some_and(is_gone)
    }

    /// Records in the hook's status that the hook cannot start, so that key changes are not
    /// reported as applied on this host.
    pub(super) fn fail_to_start(&mut self, cause: &str) {
        self.fail(cause.to_owned(), now());

        if let Some(progress) = &mut self.progress {
            progress.attempt = None;
            progress.failure = None;
            progress.inability = Some(cause.to_owned());
        }
    }

    /// Records that the keys cannot be reached or read. Returns true if no error was recorded before.
    pub(super) fn block(&mut self, cause: &str) -> bool {
        self.is_cut_off = true;
        self.cut_off_since.get_or_insert_with(now);
        self.cut_off_by.replace(cause.to_owned()).is_none()
    }

    /// Records that the hook can read its keys. Returns true if this clears an error that `block`
    /// recorded.
    pub(super) fn unblock(&mut self) -> bool {
        self.is_cut_off = false;
        self.cut_off_since = None;
        self.cut_off_by.take().is_some()
    }

    pub(super) fn succeed(&mut self, now: u64) {
        self.successes += 1;
        self.succeeded_at = Some(now);
        self.failing = None;
    }

    pub(super) fn fail(&mut self, cause: String, now: u64) {
        self.failures += 1;
        self.failing = Some(Failing::after(self.failing.take(), cause, now));
    }

    /// Returns why the hook has not applied the current keys: a rollback, a halted rollout, or a wait for its turn.
    fn describe_delay(&self) -> Option<String> {
        let reasons = [&self.rolled_back, &self.halted, &self.queued];
        reasons.into_iter().find_map(Option::clone)
    }

    /// Returns the errors, delays and warnings that explain the hook's status, separated by commas.
    pub fn detail(&self, now: u64) -> String {
        let mut parts = Vec::from_iter(self.cut_off_by.clone());
        parts.extend(self.held.as_ref().map(Hold::describe));
        parts.extend(self.describe_source());
        if let Some(failing) = &self.failing {
            parts.push(failing.to_string());
        }
        if self.failing_keys > 1 {
            parts.push(format!("{} keys failing", self.failing_keys));
        }
        parts.extend(
            self.find_follow_fault()
                .map(|fault| format!("cannot follow its backends: {fault}")),
        );
        parts.extend(self.describe_delay());

        if self.is_rendering() {
            parts.push(String::from("rendering"));
        }
        if self.is_about_to_run() {
            parts.push(String::from("a change is pending"));
        }
        if let Some(since) = self.running_since {
            parts.push(format!("running {} s", now.saturating_sub(since)));
        }

        parts.extend(
            self.lacks_turns
                .iter()
                .map(|reason| format!("takes no turns: {reason}")),
        );
        parts.extend(self.unreadable.clone());
        parts.extend(
            self.list_doubts()
                .iter()
                .chain(&self.unknown_services)
                .map(|text| format!("warning: {text}")),
        );
        if self.omitted_keys > 0 {
            parts.push(counted(self.omitted_keys, "key omitted", "keys omitted"));
        }
        parts.join(", ")
    }
}

impl Hold {
    /// Returns the status message for a hook that is paused because the cluster was replaced by one
    /// without the hook's keys. The message says how to resume the hook.
    pub(super) fn describe(&self) -> String {
        let Self {
            cluster,
            expected,
            missing,
            ..
        } = self;
        if self.is_of_site {
            return format!(
                "the new cluster {cluster} lacks this service; apply the site, or restore a backup"
            );
        }
        if self.is_of_hooks {
            return format!(
                "the new cluster {cluster} lacks hooks of this host; apply them again, or run etcdctl hook accept to remove them"
            );
        }

        let keys = if missing == expected {
            String::from("the keys")
        } else {
            format!("{missing} of the {expected} keys")
        };
        format!(
            "the new cluster {cluster} lacks {keys} that the hook has used; set or apply them again, restore a backup, or run etcdctl hook accept to go on without them"
        )
    }
}

impl Failing {
    /// Adds a failure at `now` to the series `before`, or begins a series.
    pub(super) fn after(before: Option<Self>, cause: String, now: u64) -> Self {
        let (tries, since) = before.map_or((0, now), |before| (before.tries, before.since));
        Self {
            cause,
            tries: tries + 1,
            since,
            is_in_rollout: false,
        }
    }
}

impl std::fmt::Display for Failing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}, {}", self.cause, counted(self.tries, "try", "tries"))
    }
}

/// Returns a line for each of the hooks' template warnings, and for each rendered file that was
/// changed outside its hook.
pub fn list_notices(hooks: &Statuses) -> Vec<String> {
    let mut lines = Vec::new();
    for (name, hook) in hooks {
        for notice in hook.notices.describe(jiff::Timestamp::now()) {
            lines.push(format!("hook {name}: {notice}").replace(is_control, " "));
        }
    }
    lines
}

/// Summarizes all hooks on one line, like `2 failing (proxy: exit 1, 3 tries; motd: exit 2, 1 try), 1 running 40 s`.
pub fn summarize(hooks: &Statuses, now: u64) -> String {
    let mut parts = Vec::new();
    for condition in [
        Condition::Held,
        Condition::Failing,
        Condition::Stopped,
        Condition::RolledBack,
        Condition::Halted,
        Condition::Queued,
    ] {
        let matching: Vec<_> = hooks
            .iter()
            .filter(|(_, hook)| hook.condition() == condition)
            .collect();
        if matching.is_empty() {
            continue;
        }

        let mut part = format!("{} {} (", matching.len(), name_state(condition.name()));
        for (index, (name, hook)) in matching.iter().take(NAMED_MAX).enumerate() {
            let separator = if index == 0 { "" } else { "; " };
            let cause = hook.held.as_ref().map(Hold::describe);
            let cause = cause.or_else(|| hook.describe_source());
            let cause = cause.or_else(|| hook.failing.as_ref().map(Failing::to_string));
            let cause = cause.or_else(|| hook.describe_delay());
            // Ignore the result, because writing to a `String` cannot fail.
            let _ = write!(part, "{separator}{name}: {}", cause.unwrap_or_default());
        }
        part.push_str(if matching.len() > NAMED_MAX {
            "; ...)"
        } else {
            ")"
        });
        parts.push(part);
    }

    let live = hooks.values().filter(|hook| hook.process.is_some());
    let running: Vec<u64> = live.filter_map(|hook| hook.running_since).collect();
    if let Some(oldest) = running.iter().min() {
        let seconds = now.saturating_sub(*oldest);
        parts.push(format!("{} running {seconds} s", running.len()));
    }

    let rendering = hooks.values().filter(|hook| hook.is_rendering()).count();
    if rendering > 0 {
        parts.push(format!("{rendering} rendering"));
    }

    let pending = hooks.values().filter(|hook| hook.is_about_to_run()).count();
    if pending > 0 {
        parts.push(format!("{pending} about to run"));
    }

    for condition in [
        Condition::Unresponsive,
        Condition::Waiting,
        Condition::NotRunning,
        Condition::Partial,
        Condition::UpToDate,
    ] {
        let mut matching = hooks.values().filter(|hook| hook.condition() == condition);
        let count = matching.clone().count();
        if count > 0 {
            let cause = matching.find_map(|hook| Some(format!(" ({})", hook.cut_off_by.as_ref()?)));
            parts.push(format!(
                "{count} {}{}",
                condition.name(),
                cause.unwrap_or_default()
            ));
        }
    }

    parts.extend(doubts::summarize(hooks));
    parts.join(", ")
}

/// Reads all status files in a state directory. A hook whose process has ended is reported as not running.
///
/// # Errors
///
/// The system's error if the directory cannot be read.
pub fn read_all(directory: &Path) -> std::io::Result<Statuses> {
    let mut hooks = Statuses::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let file = entry.file_name();
        let Some(name) = file.to_str().and_then(|file| file.strip_suffix(EXTENSION)) else {
            continue;
        };
        if let Some(status) = read(&entry.path()) {
            hooks.insert(String::from(name), status);
        }
    }
    Ok(hooks)
}

/// Reads a hook's status file. Sets `HookStatus::process` to `None` if the hook's process has
/// exited.
pub(super) fn read(path: &Path) -> Option<HookStatus> {
    let mut status: HookStatus = crate::saved_file::peek(path)?;
    if let Some((id, started)) = status.process
        && started_at(id) != Some(started)
    {
        status.process = None;
    }
    Some(status)
}

/// Returns whether the status file at `path` belongs to another running process.
pub(super) fn is_foreign(path: &Path) -> bool {
    let writer = crate::saved_file::peek(path).and_then(|status: HookStatus| status.process);
    writer.is_some_and(|(id, started)| id != std::process::id() && started_at(id) == Some(started))
}

/// Returns a process's start time in clock ticks since boot, or `None` if it does not exist.
pub(super) fn started_at(process: u32) -> Option<u64> {
    read_stat(process).map(|stat| stat.starttime)
}

/// Returns the current Unix time in seconds.
pub fn now() -> u64 {
    let since = std::time::UNIX_EPOCH.elapsed();
    since.map_or(0, |since| since.as_secs())
}
