//! Asks systemd for the present state of its units and jobs.

use std::time::Duration;

use zbus::OwnedObjectPath;

use oxetcd_hookfile::units::UNIT_TYPES;

use super::bus::{Bus, BusError, MANAGER, Object, QUERY_TIMEOUT, SLOW_TIMEOUT};
use super::properties::Properties;
use super::unit::UnitState;

type Text = String;
type Path = OwnedObjectPath;

/// An item of `ListUnitsByPatterns`, which begins with the unit's name: org.freedesktop.systemd1(5).
type UnitRow = (Text, Text, Text, Text, Text, Text, Path, u32, Text, Path);

/// An item of `ListJobs`, which begins with the job's ID, unit, type and state.
type JobRow = (u32, Text, Text, Text, Path, Path);

pub(crate) struct Job {
    pub(crate) unit: String,
    /// The type of the job, such as `stop`.
    pub(crate) kind: String,
    /// Whether the job has begun, as opposed to waiting for another one.
    pub(crate) is_running: bool,
}

impl UnitState {
    /// Returns the state of `unit`, or `None` if systemd is unavailable or the unit does not exist.
    pub(crate) async fn query(unit: &str) -> Option<Self> {
        Self::read(unit).await.ok().filter(Self::exists)
    }

    /// Returns the state of `unit`, even if it does not exist.
    pub(crate) async fn read(unit: &str) -> Result<Self, BusError> {
        read_unit(unit, QUERY_TIMEOUT).await
    }

    /// Does the same, but waits for a slow `daemon-reload`.
    pub(crate) async fn read_patiently(unit: &str) -> Result<Self, BusError> {
        read_unit(unit, SLOW_TIMEOUT).await
    }

    /// Returns the states of `units`, in which a pattern stands for the loaded units that match it.
    pub(crate) async fn read_all(units: &[&str]) -> Result<Vec<Self>, BusError> {
        let mut states = Vec::new();
        for unit in units {
            for name in expand_pattern(unit).await? {
                states.push(Self::read_patiently(&name).await?);
            }
        }
        Ok(states)
    }
}

pub(crate) async fn list_jobs() -> Result<Vec<Job>, BusError> {
    let rows: Vec<JobRow> =
        Bus::run(QUERY_TIMEOUT, |bus| bus.call(MANAGER, "ListJobs", &())).await?;
    let jobs = rows.into_iter().map(|(_, unit, kind, state, ..)| Job {
        unit,
        kind,
        is_running: state == "running",
    });
    Ok(jobs.collect())
}

async fn expand_pattern(unit: &str) -> Result<Vec<String>, BusError> {
    if !unit.contains(['*', '?', '[']) {
        return Ok(vec![unit.to_owned()]);
    }

    let filters = (Vec::<&str>::new(), vec![unit]);
    let list = |bus: Bus| bus.call(MANAGER, "ListUnitsByPatterns", &filters);
    let rows: Vec<UnitRow> = Bus::run(SLOW_TIMEOUT, list).await?;
    Ok(rows.into_iter().map(|row| row.0).collect())
}

/// Completes a name as `systemctl` does, because it may come from a user's command.
fn to_unit_name(text: &str) -> String {
    let mut name = String::new();
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || br":-_.\@".contains(&byte) {
            name.push(byte.into());
        } else {
            name += &format!(r"\x{byte:02x}");
        }
    }

    let (_, suffix) = text.rsplit_once('.').unwrap_or_default();
    if !UNIT_TYPES.contains(&suffix) && !matches!(suffix, "device" | "scope") {
        name += ".service";
    }
    name
}

/// Returns the path of a unit's object: sd_bus_path_encode(3).
pub(super) fn to_object_path(name: &str) -> String {
    let mut path = format!("{}/unit/", MANAGER.path);
    for (position, byte) in name.bytes().enumerate() {
        if byte.is_ascii_alphabetic() || byte.is_ascii_digit() && position > 0 {
            path.push(byte.into());
        } else {
            path += &format!("_{byte:02x}");
        }
    }
    path
}

async fn read_unit(unit: &str, limit: Duration) -> Result<UnitState, BusError> {
    // systemd loads a unit when its path is accessed.
    let path = to_object_path(&to_unit_name(unit));
    let mut state = UnitState::from_properties(&read_properties(&path, limit).await?);
    if state.fragment.is_symlink() {
        state.source = state.fragment.canonicalize().unwrap_or_default();
    }
    Ok(state)
}

async fn read_properties(path: &str, limit: Duration) -> Result<Properties, BusError> {
    let object = Object {
        path,
        interface: "org.freedesktop.DBus.Properties",
        ..MANAGER
    };
    // The empty name selects all interfaces.
    let values = Bus::run(limit, |bus| bus.call(object, "GetAll", &"")).await?;
    Ok(Properties(values))
}
