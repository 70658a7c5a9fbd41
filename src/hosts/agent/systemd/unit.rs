//! The state, the files and the dependencies of a unit.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use oxetcd_fleet::rollout::advice::quote;

use super::properties::Properties;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Activity {
    Active,
    /// The unit is starting or stopping.
    Changing,
    /// The unit has failed, and may be waiting for an automatic restart.
    Failed,
    #[default]
    Stopped,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct UnitState {
    /// The unit's own name, even if systemd was asked for an alias.
    pub(crate) name: String,
    /// That name and all aliases.
    pub(crate) names: BTreeSet<String>,
    /// Whether the service names the unit in `restart` or `reload`. Only the unit planner sets it.
    pub(crate) is_listed: bool,
    pub(crate) activity: Activity,
    /// The state in systemd's words, such as `deactivating`.
    pub(crate) active_state: String,
    /// The reason of the last end, such as `success` or `exit-code`.
    pub(crate) result: String,
    awaits_restart: bool,
    has_job: bool,
    pub(crate) is_missing: bool,
    /// Whether a request is known to have stopped the unit. systemd forgets that for a disabled unit.
    pub(crate) was_stop_requested: bool,
    /// The ID of the main process, or zero if there is none.
    pub(crate) main_pid: u32,
    /// The path of the unit's cgroup, or empty text if it has none.
    pub(crate) cgroup: String,
    /// The number of starts that `Restart=` has caused. A requested start clears it.
    pub(crate) restarts: u32,

    /// The monotonic time of the last start in microseconds, or zero if systemd has unloaded the unit since.
    pub(crate) started_at: u64,
    /// The monotonic time of the last change of state, such as the end of a reload.
    pub(crate) changed_at: u64,
    /// The monotonic time at which the unit last became active.
    pub(crate) active_at: Duration,

    /// The result of `systemctl is-enabled`.
    pub(crate) file_state: String,
    pub(crate) fragment: PathBuf,
    /// The file from which a generator has made the unit, or to which `fragment` links.
    pub(crate) source: PathBuf,
    pub(crate) drop_ins: Vec<PathBuf>,
    /// Whether those files have changed since systemd read them.
    pub(crate) needs_daemon_reload: bool,
    /// The path of a mount, or empty text for other units.
    pub(crate) mount_point: String,
    pub(crate) can_reload: bool,
    /// Whether systemd supports `StopPropagatedFrom=`, which version 249 added.
    pub(crate) can_propagate_stop: bool,
    /// Whether an automatic restart skips the inactive state, and so stops no dependent unit.
    pub(crate) restarts_directly: bool,
    pub(crate) is_oneshot: bool,
    /// Whether the unit is a socket that starts a service for each connection.
    pub(crate) accepts: bool,
    /// The TCP addresses of a socket unit.
    pub(crate) listens_at: Vec<SocketAddr>,
    /// The time that a stop and a start may take together, or `None` if it is unlimited.
    pub(crate) time_limit: Option<Duration>,

    pub(crate) triggers: BTreeSet<String>,
    pub(crate) triggered_by: BTreeSet<String>,
    /// The units that a start of this unit also starts.
    pub(crate) wants: BTreeSet<String>,
    /// Whether any other unit starts this unit.
    pub(crate) is_wanted: bool,
    /// The units whose stop or restart systemd extends to this unit.
    pub(crate) follows: BTreeSet<String>,
    /// The units in `BindsTo=`. This unit stops when any of them becomes inactive.
    pub(crate) binds_to: BTreeSet<String>,
    /// The units that start after this unit.
    pub(crate) precedes: BTreeSet<String>,
    /// The units that are `PartOf` this unit.
    pub(crate) parts: BTreeSet<String>,
    /// The units that cannot run without this unit.
    pub(crate) dependents: BTreeSet<String>,
}

impl UnitState {
    pub(super) fn from_properties(properties: &Properties) -> Self {
        let text = |name| properties.text(name);
        let list = |names: &[&str]| properties.list(names);

        // A unit with `Restart=always` also waits for its restart after a clean exit.
        let awaits_restart = text("SubState").contains("auto-restart");
        let activity = match text("ActiveState") {
            _ if awaits_restart && text("Result") != "success" => Activity::Failed,
            "failed" => Activity::Failed,
            "active" | "reloading" | "refreshing" => Activity::Active,
            "activating" | "deactivating" => Activity::Changing,
            _ => Activity::Stopped,
        };

        Self {
            name: text("Id").to_owned(),
            names: list(&["Names"]),
            is_listed: false,
            activity,
            active_state: text("ActiveState").to_owned(),
            result: text("Result").to_owned(),
            awaits_restart,
            has_job: properties.has_job(),
            is_missing: text("LoadState") == "not-found",
            was_stop_requested: was_stop_requested(properties),
            main_pid: properties.number("MainPID"),
            cgroup: text("ControlGroup").to_owned(),
            restarts: properties.number("NRestarts"),

            started_at: find_last_start(properties),
            changed_at: properties.number("StateChangeTimestampMonotonic"),
            active_at: Duration::from_micros(properties.number("ActiveEnterTimestampMonotonic")),

            file_state: text("UnitFileState").to_owned(),
            fragment: PathBuf::from(text("FragmentPath")),
            source: PathBuf::from(text("SourcePath")),
            drop_ins: Vec::from_iter(list(&["DropInPaths"]).into_iter().map(PathBuf::from)),
            needs_daemon_reload: properties.is_true("NeedDaemonReload"),
            mount_point: text("Where").to_owned(),
            can_reload: properties.is_true("CanReload"),
            can_propagate_stop: properties.can_propagate_stop(),
            restarts_directly: properties.restarts_directly(),
            is_oneshot: text("Type") == "oneshot",
            accepts: properties.is_true("Accept"),
            listens_at: properties.tcp_addresses("Listen"),
            time_limit: find_time_limit(properties),

            triggers: list(&["Triggers"]),
            triggered_by: list(&["TriggeredBy"]),
            wants: list(&["Wants", "Requires", "BindsTo"]),
            is_wanted: !list(&["WantedBy", "RequiredBy", "BoundBy", "TriggeredBy"]).is_empty(),
            follows: list(&["Requires", "BindsTo", "PartOf"]),
            binds_to: list(&["BindsTo"]),
            precedes: list(&["Before"]),
            parts: list(&["ConsistsOf"]),
            dependents: list(&["RequiredBy", "BoundBy"]),
        }
    }

    pub(crate) fn is_a(&self, kind: &str) -> bool {
        self.name.rsplit('.').next() == Some(kind)
    }

    pub(crate) fn is_running(&self) -> bool {
        matches!(self.activity, Activity::Active | Activity::Changing)
    }

    /// Returns whether the unit has a file, or still has a state from the time when it had one.
    pub(super) fn exists(&self) -> bool {
        !self.is_missing || self.activity != Activity::Stopped
    }

    pub(crate) fn is_active(&self) -> bool {
        self.activity == Activity::Active
    }

    /// Returns whether the unit is reloading or has a job.
    pub(crate) fn is_changing(&self) -> bool {
        self.active_state == "reloading" || self.has_job
    }

    pub(crate) fn has_ended(&self) -> bool {
        matches!(self.active_state.as_str(), "inactive" | "failed")
    }

    /// Returns whether the unit has ended and has no queued job.
    pub(crate) fn is_stopped(&self) -> bool {
        self.has_ended() && !self.has_job
    }

    /// Returns whether the unit is activating or has a queued job, which includes an automatic restart.
    pub(crate) fn is_starting(&self) -> bool {
        self.active_state == "activating" || self.has_job
    }

    /// Returns whether the unit has failed, or is waiting for its restart after a clean exit.
    pub(crate) fn has_died(&self) -> bool {
        self.activity == Activity::Failed || self.awaits_restart
    }

    /// Returns whether a unit that was running with this number of automatic `restarts` has ended by itself.
    pub(crate) fn has_crashed_since(&self, restarts: u32) -> bool {
        // Some daemons reject their configuration with exit status 0.
        let must_stay_up = !self.is_oneshot && self.triggered_by.is_empty();
        let has_quit = must_stay_up && self.is_stopped() && !self.was_stop_requested;
        self.has_died() || self.restarts > restarts || has_quit
    }

    /// Returns whether systemd is restarting the unit by itself, or is about to.
    pub(crate) fn is_restarting(&self) -> bool {
        self.awaits_restart || self.restarts > 0 && self.is_starting()
    }

    /// Returns the number of automatic restarts, including one that systemd has yet to queue.
    pub(crate) fn count_exits(&self) -> u32 {
        self.restarts + u32::from(self.awaits_restart && !self.has_job)
    }

    /// Returns whether the unit was stopped or never started, as opposed to having crashed.
    pub(crate) fn is_turned_off(&self) -> bool {
        match (self.active_state.as_str(), self.result.as_str()) {
            _ if self.is_missing => false,
            ("inactive", _) | ("deactivating", "success") => true,
            // A requested stop also ends in `failed` if the program is slow, or exits with 143 as Java does.
            ("failed" | "deactivating", "exit-code" | "signal" | "timeout") => {
                self.was_stop_requested
            }
            _ => false,
        }
    }

    /// Explains why a hook's `reload` or `restart` does not reach this unit, which is missing or stopped.
    pub(crate) fn describe_absence(&self) -> String {
        let name = &self.name;
        if self.is_missing {
            format!("this host has no unit {name}; install it, or correct the name")
        } else if self.is_oneshot {
            format!(
                "{name} is an inactive oneshot unit, so the hook does not run it; write `once: true` and `command: systemctl start {name}`"
            )
        } else {
            format!(
                "{name} is stopped, and the hook does not start it; to run it, use systemctl start {}",
                quote(name)
            )
        }
    }

    /// Returns whether a timer starts this unit.
    pub(crate) fn is_job(&self) -> bool {
        let mut triggers = self.triggered_by.iter();
        triggers.any(|trigger| trigger.ends_with(".timer"))
    }

    /// Returns whether this unit is a socket that passes its listeners to the running `service`.
    pub(crate) fn listens_for(&self, service: &str) -> bool {
        self.is_a("socket") && !self.accepts && self.triggers.contains(service)
    }
}

fn find_last_start(properties: &Properties) -> u64 {
    let left_inactive_at: u64 = properties.number("InactiveExitTimestampMonotonic");
    let is_stopping = matches!(
        properties.text("ActiveState"),
        "deactivating" | "inactive" | "failed"
    );
    if is_stopping || !properties.restarts_directly() {
        return left_inactive_at;
    }

    // A direct restart never makes the unit inactive, so it begins with the end of the last run.
    left_inactive_at.max(properties.number("ActiveExitTimestampMonotonic"))
}

/// Returns whether the unit left the active state before its process ended, which it does not in a crash.
fn was_stop_requested(properties: &Properties) -> bool {
    let time = |name| properties.number::<u64>(name);

    let started_at = time("InactiveExitTimestampMonotonic");
    let stop_began_at = time("ActiveExitTimestampMonotonic");
    let exited_at = time("ExecMainExitTimestampMonotonic");
    started_at < stop_began_at && stop_began_at < exited_at
}

fn find_time_limit(properties: &Properties) -> Option<Duration> {
    // A service has the first two limits, and a socket or a mount has the third.
    let mut sum = Duration::ZERO;
    for name in ["TimeoutStartUSec", "TimeoutStopUSec", "TimeoutUSec"] {
        match properties.number(name) {
            // The start of a oneshot service has no limit by default, which is no choice of its author.
            u64::MAX if name == "TimeoutStartUSec" && properties.text("Type") == "oneshot" => {}
            u64::MAX => return None,
            microseconds => sum += Duration::from_micros(microseconds),
        }
    }
    Some(sum)
}

#[cfg(test)]
impl UnitState {
    pub(crate) fn parse(pairs: &str) -> Self {
        Self::from_properties(&Properties::parse(pairs))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_direct_restart_counts_as_a_start() {
        for (mode, state, left_active_at, started_at) in [
            ("direct", "active", 0, 100),
            ("direct", "active", 90, 100),
            ("direct", "activating", 150, 150),
            ("direct", "active", 150, 150),
            ("direct", "deactivating", 150, 100),
            ("normal", "deactivating", 150, 100),
        ] {
            let unit = UnitState::parse(&format!(
                "RestartMode={mode},ActiveState={state},InactiveExitTimestampMonotonic=100,\
                 ActiveExitTimestampMonotonic={left_active_at}"
            ));
            assert_eq!(unit.started_at, started_at, "{mode} {state}");
        }
    }
}
