//! Validates `coreos.units`.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::util::nearest::nearest;
use oxetcd_base::yaml::node::Located;
use oxetcd_base::yaml::report::{Report, quoted, suggestion};
use oxetcd_system::config::sources::protection;

use crate::document;

/// A validated item of `coreos.units`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unit {
    /// The unit's file name. It has no white space, so that systemctl takes it as one unit.
    pub name: String,
    /// The content of the unit file; `None` to keep an existing file.
    pub content: Option<String>,
    /// The files to write to the unit's `.d` directory, which override settings of the unit file.
    pub drop_ins: Vec<DropIn>,
    /// Whether to link the unit file to `/dev/null`, so that the unit cannot start.
    pub mask: bool,
    /// Whether to run `systemctl enable` for the unit.
    pub enable: bool,
    /// Whether to write, mask and enable the unit below `/run`, so that the changes last only until the next boot.
    pub runtime: bool,
    /// The systemctl command from the item's `command` setting, or `None` if that setting is
    /// missing or empty.
    pub verb: Option<Verb>,
}

impl Unit {
    /// Returns whether this item is a configuration file of systemd-networkd.
    pub(crate) fn is_network(&self) -> bool {
        let endings = [".network", ".netdev", ".link"];
        endings.iter().any(|ending| self.name.ends_with(ending))
    }

    /// Returns the path of the unit file: below `/run` for a runtime unit, otherwise below `/etc`.
    pub fn path(&self) -> String {
        let top = if self.runtime { "run" } else { "etc" };
        let directory = if self.is_network() {
            "network"
        } else {
            "system"
        };
        format!("/{top}/systemd/{directory}/{}", self.name)
    }

    /// Returns the path of the drop-in file `name`, such as
    /// `/etc/systemd/system/etcd.service.d/<name>`.
    pub(crate) fn drop_in_path(&self, name: &str) -> String {
        format!("{}.d/{name}", self.path())
    }
}

/// A validated systemd drop-in file, which overrides settings of a unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DropIn {
    /// The file name within the unit's `.d` directory.
    pub name: String,
    /// The unit settings in systemd's syntax, copied from the document.
    pub content: String,
}

/// A systemctl command that an item of `coreos.units` can request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verb {
    /// Start the unit. A running unit whose files have changed is restarted instead.
    Start,
    /// Stop the unit without disabling it.
    Stop,
    /// Restart the unit; start it if it is not running.
    Restart,
    /// Ask the running service to reread its own configuration, without a restart.
    Reload,
    /// Restart the unit if it is running.
    TryRestart,
    /// Reload the unit if it supports that, otherwise restart it.
    ReloadOrRestart,
    /// Like `ReloadOrRestart`, but do nothing if the unit is not running.
    ReloadOrTryRestart,
}

impl Verb {
    pub(crate) const ALL: [Self; 7] = [
        Self::Start,
        Self::Stop,
        Self::Restart,
        Self::Reload,
        Self::TryRestart,
        Self::ReloadOrRestart,
        Self::ReloadOrTryRestart,
    ];

    /// Returns the command's name in a cloud-config.
    pub fn word(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Stop => "stop",
            Self::Restart => "restart",
            Self::Reload => "reload",
            Self::TryRestart => "try-restart",
            Self::ReloadOrRestart => "reload-or-restart",
            Self::ReloadOrTryRestart => "reload-or-try-restart",
        }
    }

    /// Returns the verb to pass to systemctl(1). It differs from [`Self::word`] only for
    /// `ReloadOrTryRestart`, which systemctl calls `try-reload-or-restart`.
    pub(crate) fn systemctl_word(self) -> &'static str {
        match self {
            Self::ReloadOrTryRestart => "try-reload-or-restart",
            Self::Start
            | Self::Stop
            | Self::Restart
            | Self::Reload
            | Self::TryRestart
            | Self::ReloadOrRestart => self.word(),
        }
    }

    /// Returns whether this command can start a stopped unit. Such a command fails on a masked
    /// unit.
    pub(crate) fn is_start(self) -> bool {
        match self {
            Self::Start | Self::Restart | Self::ReloadOrRestart => true,
            Self::Stop | Self::Reload | Self::TryRestart | Self::ReloadOrTryRestart => false,
        }
    }
}

/// The suffixes of the names of units and of systemd-networkd files.
const SUFFIXES: &[&str] = &[
    "automount",
    "device",
    "mount",
    "path",
    "scope",
    "service",
    "slice",
    "socket",
    "swap",
    "target",
    "timer",
    "link",
    "netdev",
    "network",
];

pub(super) fn check(units: &[document::Unit], report: &mut Report) -> Vec<Unit> {
    let checked: Vec<(Unit, &document::Unit)> = units
        .iter()
        .filter_map(|unit| Some((check_unit(unit, report)?, unit)))
        .collect();
    report_duplicates(&checked, report);

    let masked: BTreeSet<&str> = checked
        .iter()
        .filter(|(unit, _)| unit.mask)
        .map(|(unit, _)| unit.name.as_str())
        .collect();
    for (unit, written) in &checked {
        if !masked.contains(unit.name.as_str()) {
            continue;
        }
        if let Some(verb) = unit.verb.filter(|verb| verb.is_start()) {
            let position = written
                .command
                .as_ref()
                .map_or(written.position, |command| command.position);
            let message = format!(
                "{} is masked; the command {} would fail",
                unit.name,
                verb.word()
            );
            report.error(position, message);
        }
        if unit.enable {
            let message = format!("{} is masked and cannot be enabled", unit.name);
            report.error(written.position, message);
        }
    }

    checked.into_iter().map(|(unit, _)| unit).collect()
}

/// Warns about a unit that is listed more than once. Every entry is still applied, but the
/// duplicate is probably a mistake.
fn report_duplicates(checked: &[(Unit, &document::Unit)], report: &mut Report) {
    let mut lines: BTreeMap<&str, usize> = BTreeMap::new();
    for (unit, written) in checked {
        let line = written.position.line;
        if let Some(first) = lines.insert(&unit.name, line) {
            let message = format!(
                "duplicate unit {}, first on line {first}: both are applied, and of the same file the last is used",
                unit.name
            );
            report.warning(written.position, message);
        }
    }
}

fn check_unit(unit: &document::Unit, report: &mut Report) -> Option<Unit> {
    let Some(name) = unit.name.as_ref().filter(|name| !name.value.is_empty()) else {
        report.note(unit.position, "a unit has no name; ignored");
        return None;
    };

    let file_name = check_file_name(name, "a unit", report)?;
    if file_name.contains(['*', '?', '[']) {
        let message = format!(
            "{} is a pattern, which systemctl would apply to other units; expected the name of one unit",
            quoted(&file_name)
        );
        return report.reject(name.position, message);
    }

    let suffix = file_name.rsplit_once('.').map_or("", |(_, suffix)| suffix);
    if !SUFFIXES.contains(&suffix) {
        let stem = file_name.strip_suffix(suffix).unwrap_or_default();
        let known: Vec<String> = SUFFIXES
            .iter()
            .map(|valid| format!("{stem}{valid}"))
            .collect();
        let suggestion = match nearest(suffix, SUFFIXES.iter().copied()) {
            Some(_) => suggestion(&file_name, known.iter().map(String::as_str)),
            None => String::new(),
        };
        let message = format!(
            "{} does not have the suffix of a unit, such as .service{suggestion}",
            quoted(&file_name)
        );
        report.warning(name.position, message);
    }

    let verb = match &unit.command {
        Some(command) if !command.value.is_empty() => Some(parse_verb(command, report)?),
        Some(_) | None => None,
    };
    if unit.mask && unit.content.is_some() {
        let message = format!("{file_name} is masked; its content is ignored");
        report.note(unit.position, message);
    }

    Some(Unit {
        name: file_name.clone(),
        content: unit
            .content
            .clone()
            .filter(|content| !content.is_empty() && !unit.mask),
        drop_ins: unit
            .drop_ins
            .iter()
            .filter_map(|drop_in| check_drop_in(&file_name, drop_in, report))
            .collect(),
        mask: unit.mask,
        enable: unit.enable,
        runtime: unit.runtime,
        verb,
    })
}

fn check_drop_in(unit: &str, drop_in: &document::DropIn, report: &mut Report) -> Option<DropIn> {
    let Some(name) = drop_in.name.as_ref().filter(|name| !name.value.is_empty()) else {
        report.warning(drop_in.position, "a drop-in has no name; ignored");
        return None;
    };

    let file_name = check_file_name(name, "a drop-in", report)?;
    let path = format!("{unit}.d/{file_name}");
    if let Some(message) = protection::describe_skipped_drop_in(&path, &drop_in.content) {
        report.error(name.position, message);
    } else if !file_name.ends_with(".conf") {
        let message = format!(
            "{} does not have the suffix .conf; systemd does not read it",
            quoted(&file_name)
        );
        report.warning(name.position, message);
    }

    Some(DropIn {
        name: file_name,
        content: drop_in.content.clone(),
    })
}

/// Returns `name` if it is a single path component without white space, and reports an error otherwise.
fn check_file_name(name: &Located<String>, what: &str, report: &mut Report) -> Option<String> {
    let value = &name.value;
    let is_allowed = |c: char| !c.is_control() && !c.is_whitespace() && c != '/';
    let is_valid = value.chars().all(is_allowed) && value.len() <= 255;
    if !is_valid || matches!(value.as_str(), "." | "..") {
        let message = format!(
            "{} is not a valid name of {what}, expected a file name of at most 255 bytes without / and white space",
            quoted(value)
        );
        return report.reject(name.position, message);
    }
    Some(value.clone())
}

fn parse_verb(command: &Located<String>, report: &mut Report) -> Option<Verb> {
    let found = Verb::ALL
        .into_iter()
        .find(|verb| verb.word() == command.value);
    if found.is_none() {
        let words = Verb::ALL.map(Verb::word);
        let suggestion = suggestion(&command.value, words);
        let message = format!(
            "command is {}, expected one of {}{suggestion}",
            quoted(&command.value),
            words.join(", ")
        );
        report.error(command.position, message);
    }
    found
}
