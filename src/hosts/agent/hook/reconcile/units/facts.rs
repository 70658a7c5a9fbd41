//! Reads what systemd knows about a unit: its state, its files and its dependencies.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use crate::unit::{SLOW_TIMEOUT, run_systemctl_within};
use crate::unit_properties::UnitProperties;

const PROPERTIES: &str = "--property=Id,Names,LoadState,ActiveState,SubState,Result,UnitFileState,FragmentPath,SourcePath,DropInPaths,CanReload,Type,Accept,\
    Triggers,TriggeredBy,Wants,WantedBy,Requires,BindsTo,PartOf,ConsistsOf,RequiredBy,BoundBy,TimeoutStartUSec,TimeoutStopUSec,TimeoutUSec,\
    InactiveExitTimestampMonotonic,ActiveExitTimestampMonotonic,ExecMainExitTimestampMonotonic";

/// The units of a time span as `systemctl show` prints it, in seconds: systemd.time(7).
const TIME_UNITS: [(&str, f64); 9] = [
    ("us", 1e-6),
    ("ms", 1e-3),
    ("s", 1.0),
    ("min", 60.0),
    ("h", 3600.0),
    ("d", 86_400.0),
    ("w", 604_800.0),
    ("month", 2_629_800.0),
    ("y", 31_557_600.0),
];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Activity {
    Active,
    /// The unit is starting or stopping.
    Changing,
    /// The unit has failed, and may be waiting for an automatic restart.
    Failed,
    #[default]
    Stopped,
}

#[derive(Clone, Debug, Default)]
pub(super) struct UnitFacts {
    /// The unit's own name, even if systemd was asked for an alias.
    pub(super) name: String,
    /// That name and all aliases.
    pub(super) names: BTreeSet<String>,
    /// Whether the service names the unit in `restart` or `reload`.
    pub(super) is_listed: bool,
    pub(super) activity: Activity,
    pub(super) is_missing: bool,
    /// Whether the unit was stopped or never started, as opposed to having crashed.
    pub(super) is_turned_off: bool,
    /// Whether a request is known to have stopped the unit. systemd forgets that for a disabled unit.
    pub(super) was_stop_requested: bool,
    /// The result of `systemctl is-enabled`.
    pub(super) file_state: String,
    pub(super) fragment: PathBuf,
    /// The file from which a generator has made the unit, or to which `fragment` links.
    pub(super) source: PathBuf,
    pub(super) drop_ins: Vec<PathBuf>,
    pub(super) can_reload: bool,
    pub(super) is_oneshot: bool,
    /// Whether the unit is a socket that starts a service for each connection.
    pub(super) accepts: bool,
    /// The time that a stop and a start may take together, or `None` if it is unlimited.
    pub(super) time_limit: Option<Duration>,

    pub(super) triggers: BTreeSet<String>,
    pub(super) triggered_by: BTreeSet<String>,
    /// The units that a start of this unit also starts.
    pub(super) wants: BTreeSet<String>,
    /// Whether any other unit starts this unit.
    pub(super) is_wanted: bool,
    /// The units whose stop or restart systemd extends to this unit.
    pub(super) follows: BTreeSet<String>,
    /// The units that are `PartOf` this unit.
    pub(super) parts: BTreeSet<String>,
    /// The units that cannot run without this unit.
    pub(super) dependents: BTreeSet<String>,
}

impl UnitFacts {
    /// Asks systemd about the units with these names or patterns. Returns `None` if it does not respond.
    pub(super) async fn query(names: &[&str]) -> Option<Vec<Self>> {
        let arguments = [&["show", PROPERTIES, "--"], names].concat();
        let shown = run_systemctl_within(SLOW_TIMEOUT, &arguments).await?;

        let blocks = UnitProperties::split(&shown);
        let mut units = Vec::from_iter(blocks.map(|block| Self::parse(block.0)));
        for unit in &mut units {
            if unit.fragment.is_symlink() {
                unit.source = unit.fragment.canonicalize().unwrap_or_default();
            }
        }
        Some(units)
    }

    /// Parses the lines that `systemctl show` prints for one unit.
    pub(super) fn parse(properties: &str) -> Self {
        let properties = UnitProperties(properties);
        let get = |name| properties.get(name);
        let text = |name| properties.text(name);
        let list = |names: &[&str]| -> BTreeSet<String> {
            names
                .iter()
                .flat_map(|name| properties.list(name))
                .collect()
        };

        let activity = match text("ActiveState") {
            _ if properties.has_failed() => Activity::Failed,
            _ if properties.is_active() => Activity::Active,
            "activating" | "deactivating" => Activity::Changing,
            _ => Activity::Stopped,
        };

        // The start of a oneshot service has no limit by default, which is no choice of its author.
        let start_limit = match get("TimeoutStartUSec").or(get("TimeoutUSec")) {
            Some("infinity") if text("Type") == "oneshot" => Some(Duration::ZERO),
            limit => parse_limit(limit.unwrap_or_default()),
        };
        let limits = start_limit.zip(parse_limit(text("TimeoutStopUSec")));
        let is_missing = text("LoadState") == "not-found";

        Self {
            name: text("Id").to_owned(),
            names: list(&["Id", "Names"]),
            is_listed: false,
            activity,
            is_missing,
            is_turned_off: !is_missing && is_turned_off(properties),
            was_stop_requested: was_stop_requested(properties),
            file_state: text("UnitFileState").to_owned(),
            fragment: PathBuf::from(text("FragmentPath")),
            source: PathBuf::from(text("SourcePath")),
            drop_ins: Vec::from_iter(list(&["DropInPaths"]).into_iter().map(PathBuf::from)),
            can_reload: text("CanReload") == "yes",
            is_oneshot: text("Type") == "oneshot",
            accepts: text("Accept") == "yes",
            time_limit: limits.map(|(start, stop)| start.saturating_add(stop)),
            triggers: list(&["Triggers"]),
            triggered_by: list(&["TriggeredBy"]),
            wants: list(&["Wants", "Requires", "BindsTo"]),
            is_wanted: !list(&["WantedBy", "RequiredBy", "BoundBy", "TriggeredBy"]).is_empty(),
            follows: list(&["Requires", "BindsTo", "PartOf"]),
            parts: list(&["ConsistsOf"]),
            dependents: list(&["RequiredBy", "BoundBy"]),
        }
    }

    pub(super) fn is_a(&self, kind: &str) -> bool {
        self.name.rsplit('.').next() == Some(kind)
    }

    pub(super) fn is_running(&self) -> bool {
        matches!(self.activity, Activity::Active | Activity::Changing)
    }

    /// Returns whether a timer starts this unit.
    pub(super) fn is_job(&self) -> bool {
        let mut triggers = self.triggered_by.iter();
        triggers.any(|trigger| trigger.ends_with(".timer"))
    }

    /// Returns whether this unit is a socket that passes its listeners to the running `service`.
    pub(super) fn listens_for(&self, service: &str) -> bool {
        self.is_a("socket") && !self.accepts && self.triggers.contains(service)
    }
}

fn is_turned_off(properties: UnitProperties<'_>) -> bool {
    match (properties.text("ActiveState"), properties.text("Result")) {
        ("inactive", _) | ("deactivating", "success") => true,
        // A requested stop also ends in `failed` if the program is slow, or exits with 143 as Java does.
        ("failed" | "deactivating", "exit-code" | "signal" | "timeout") => {
            was_stop_requested(properties)
        }
        _ => false,
    }
}

/// Returns whether the unit left the active state before its process ended, which it does not in a crash.
fn was_stop_requested(properties: UnitProperties<'_>) -> bool {
    let time = |name| properties.text(name).parse::<u64>().unwrap_or(0);

    let started_at = time("InactiveExitTimestampMonotonic");
    let stop_began_at = time("ActiveExitTimestampMonotonic");
    let exited_at = time("ExecMainExitTimestampMonotonic");
    started_at < stop_began_at && stop_began_at < exited_at
}

/// Parses a time span such as `1min 30s`. Returns `None` for `infinity`, and zero for empty text.
fn parse_limit(text: &str) -> Option<Duration> {
    let mut seconds = 0.0;
    for part in text.split_whitespace().filter(|part| *part != "0") {
        let (number, unit) = part.split_at(part.find(char::is_alphabetic)?);
        let (_, factor) = TIME_UNITS.iter().find(|(name, _)| *name == unit)?;
        seconds += number.parse::<f64>().ok()? * factor;
    }
    Duration::try_from_secs_f64(seconds).ok()
}
