//! The state of a systemd unit, as `systemctl` reports it.

use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;
use tokio::time::timeout;

/// The timeout for one run of `systemctl`.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

const PROPERTIES: &str = "--property=LoadState,ActiveState,SubState,Job,InactiveExitTimestampMonotonic,BindsTo,Requires,PartOf";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnitState {
    active_state: String,
    sub_state: String,
    has_job: bool,
    /// The monotonic time of the unit's last start, or zero if systemd has unloaded the unit since.
    started_at: u64,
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
        let get = |name: &str| {
            properties
                .lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix('='))
        };
        let list = |name| {
            get(name)
                .unwrap_or_default()
                .split_whitespace()
                .map(unquote)
        };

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
            binds_to: list("BindsTo").collect(),
            depends_on: list("Requires").chain(list("PartOf")).collect(),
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

    fn awaits_restart(&self) -> bool {
        self.sub_state.contains("auto-restart")
    }
}

/// Runs `systemctl`, and returns its output if it succeeds in time.
pub(super) async fn run_systemctl(arguments: &[&str]) -> Option<String> {
    let running = Command::new("systemctl")
        .args(arguments)
        .env_remove("NOTIFY_SOCKET")
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();

    let output = timeout(QUERY_TIMEOUT, running).await.ok()?.ok()?;
    if !output.status.success() {
        return None;
    }
    String::from_utf8(output.stdout).ok()
}

/// Undoes the quoting that `systemctl show` applies to a unit name with a backslash.
fn unquote(name: &str) -> String {
    name.trim_matches('"').replace(r"\\", r"\")
}
