//! The state of a systemd unit, as `systemctl` reports it.

use std::process::Stdio;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::process::Command;
use tokio::time::timeout;

use crate::unit_properties::UnitProperties;

/// The timeout for one run of `systemctl`.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for `daemon-reload`, and for a query that may have to wait for one. It is as long as
/// systemd waits for its generators.
pub(super) const SLOW_TIMEOUT: Duration = Duration::from_secs(90);

const PROPERTIES: &str = "--property=LoadState,ActiveState,SubState,Job,MainPID,StateChangeTimestampMonotonic,InactiveExitTimestampMonotonic,ActiveEnterTimestampMonotonic,NRestarts,CanReload,BindsTo,Requires,PartOf";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnitState {
    active_state: String,
    sub_state: String,
    has_job: bool,
    /// The monotonic time of the unit's last start, or zero if systemd has unloaded the unit since.
    pub(super) started_at: u64,
    /// The monotonic time of the last change of state, such as the end of a reload.
    changed_at: u64,
    /// The monotonic time, in microseconds, at which the unit last became active.
    active_at: u64,
    /// The number of starts that `Restart=` has caused. A requested start clears it.
    pub(super) restarts: u32,
    pub(super) cannot_reload: bool,
    /// The ID of the main process, or zero if there is none.
    pub(super) main_pid: u32,
    /// The units in `BindsTo=`. This unit stops when any of them becomes inactive.
    pub(super) binds_to: Vec<String>,
    /// The units in `Requires=` and `PartOf=`, whose stop and restart jobs propagate to this unit.
    pub(super) depends_on: Vec<String>,
}

impl UnitState {
    /// Asks systemd for the state of `unit`. Returns `None` if systemd is unavailable or the unit
    /// does not exist.
    pub(crate) async fn query(unit: &str) -> Option<Self> {
        Self::parse(&run_systemctl(&["show", PROPERTIES, "--", unit]).await?)
    }

    pub(super) fn parse(properties: &str) -> Option<Self> {
        let properties = UnitProperties(properties);
        let get = |name| properties.get(name);

        let active_state = get("ActiveState")?;
        if get("LoadState") == Some("not-found") && active_state == "inactive" {
            return None;
        }

        Some(Self {
            active_state: active_state.to_owned(),
            sub_state: get("SubState").unwrap_or_default().to_owned(),
            has_job: get("Job").is_some_and(|id| !id.is_empty()),
            started_at: get("InactiveExitTimestampMonotonic")
                .and_then(|time| time.parse().ok())
                .unwrap_or(0),
            changed_at: get("StateChangeTimestampMonotonic")
                .and_then(|time| time.parse().ok())
                .unwrap_or(0),
            active_at: get("ActiveEnterTimestampMonotonic")
                .and_then(|time| time.parse().ok())
                .unwrap_or(0),
            restarts: get("NRestarts")
                .and_then(|count| count.parse().ok())
                .unwrap_or(0),
            cannot_reload: get("CanReload") == Some("no"),
            main_pid: get("MainPID").and_then(|pid| pid.parse().ok()).unwrap_or(0),
            binds_to: properties.list("BindsTo"),
            depends_on: [properties.list("Requires"), properties.list("PartOf")].concat(),
        })
    }

    pub(crate) fn is_active(&self) -> bool {
        matches!(
            self.active_state.as_str(),
            "active" | "reloading" | "refreshing"
        )
    }

    pub(crate) fn has_started_since(&self, earlier: &Self) -> bool {
        self.started_at > earlier.started_at
    }

    pub(crate) fn has_changed_since(&self, earlier: &Self) -> bool {
        self.changed_at != earlier.changed_at
    }

    /// Returns how long the unit has been active, if its last start was an automatic restart.
    pub(super) fn find_uptime_after_crash(&self) -> Option<Duration> {
        if self.restarts == 0 {
            return None;
        }
        let now = Duration::try_from(clock_gettime(ClockId::Monotonic)).ok()?;
        now.checked_sub(Duration::from_micros(self.active_at))
    }

    /// Returns the time between the unit's last two starts, if systemd has restarted it since `earlier`.
    pub(super) fn find_restart_period(&self, earlier: &Self) -> Option<Duration> {
        if self.restarts == 0 || self.active_at <= earlier.active_at {
            return None;
        }
        Some(Duration::from_micros(self.active_at - earlier.active_at))
    }

    /// Returns whether the unit is reloading or has a job.
    pub(crate) fn is_changing(&self) -> bool {
        self.active_state == "reloading" || self.has_job
    }

    /// Returns whether the unit has ended and has no queued job.
    pub(crate) fn is_stopped(&self) -> bool {
        matches!(self.active_state.as_str(), "inactive" | "failed") && !self.has_job
    }

    /// Returns whether the unit is activating or has a queued job. A unit that is waiting for
    /// systemd's automatic restart does not count.
    pub(crate) fn is_starting(&self) -> bool {
        (self.active_state == "activating" || self.has_job) && !self.awaits_restart()
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.active_state == "failed" || self.awaits_restart()
    }

    /// Returns whether systemd is restarting the unit by itself, or is about to.
    pub(super) fn is_restarting(&self) -> bool {
        self.awaits_restart() || self.restarts > 0 && self.is_starting()
    }

    /// Returns the number of automatic restarts, including one that systemd has yet to queue.
    pub(super) fn count_exits(&self) -> u32 {
        self.restarts + u32::from(self.awaits_restart() && !self.has_job)
    }

    fn awaits_restart(&self) -> bool {
        self.sub_state.contains("auto-restart")
    }
}

/// Returns the first of the `listed` units that is not active, or else a failed part of one.
pub(super) async fn find_failed_unit(listed: &[String]) -> Option<String> {
    let shown = show_health(listed).await?;
    let mut parts = Vec::new();
    for unit in UnitProperties::split(&shown) {
        if !unit.is_active() {
            return unit.get("Id").map(str::to_owned);
        }
        parts.extend(unit.list("ConsistsOf"));
    }

    let shown = show_health(&parts).await?;
    let failed = UnitProperties::split(&shown).find(|part| part.is_failed_daemon())?;
    failed.get("Id").map(str::to_owned)
}

async fn show_health(units: &[String]) -> Option<String> {
    if units.is_empty() {
        return None;
    }

    let properties = "--property=Id,ActiveState,SubState,Result,ConsistsOf,TriggeredBy";
    let mut arguments = vec!["show", properties, "--"];
    arguments.extend(units.iter().map(String::as_str));
    run_systemctl(&arguments).await
}

/// Returns whether the files of `unit` have changed since systemd read them.
pub(super) async fn needs_daemon_reload(unit: &str) -> bool {
    let shown = run_systemctl(&["show", "--property=NeedDaemonReload", "--", unit]).await;
    shown.is_some_and(|shown| shown.trim_end() == "NeedDaemonReload=yes")
}

/// Makes systemd read all unit files again, and returns whether that has succeeded.
pub(super) async fn reload_daemon() -> bool {
    let arguments = ["daemon-reload", "--no-ask-password"];
    run_systemctl_within(SLOW_TIMEOUT, &arguments)
        .await
        .is_some()
}

/// Runs `systemctl`, and returns its output if it succeeds in time.
pub(super) async fn run_systemctl(arguments: &[&str]) -> Option<String> {
    run_systemctl_within(QUERY_TIMEOUT, arguments).await
}

pub(super) async fn run_systemctl_within(limit: Duration, arguments: &[&str]) -> Option<String> {
    let running = Command::new("systemctl")
        .args(arguments)
        .env_remove("NOTIFY_SOCKET")
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();

    let output = timeout(limit, running).await.ok()?.ok()?;
    if !output.status.success() {
        return None;
    }
    String::from_utf8(output.stdout).ok()
}
