//! The input and the result of planning.

use std::collections::BTreeSet;
use std::path::PathBuf;

use oxetcd_fleet::site::{SiteStatus, StoredSite};

use super::diff::to_text;
use crate::{Compiled, Diagnostic, SuppliedSecrets};

pub(super) const IF_PATHS_CHANGE: &str = "unless the host already has this state";

pub struct PlanInput<'a> {
    pub compiled: &'a Compiled,
    pub stored: &'a StoredSite,
    pub status: &'a SiteStatus,
    pub secrets: &'a SuppliedSecrets,
    /// The hosts that need not have joined.
    pub allowed_missing: &'a [String],
}

impl PlanInput<'_> {
    /// Lists the texts that every reader of the new site can see.
    pub(super) fn list_public_texts(&self) -> Vec<&str> {
        let values = self.compiled.keys.values();
        values.filter_map(|value| to_text(value)).collect()
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    pub changes: Vec<ServiceChange>,
    /// The balancers that reload because instances come or go, each with its hosts.
    pub follows: Vec<(String, Vec<String>)>,
    pub rights: Vec<RightsChange>,
    /// The services whose keys change without an effect on any host.
    pub stored_only: Vec<String>,
    pub waits: Vec<String>,
    /// The removals that would take down a service that stays in the site, and so need `--force`.
    pub outages: Vec<String>,
    pub warnings: Vec<Diagnostic>,
    /// Remarks that `--strict` accepts.
    pub notes: Vec<String>,
    /// The secrets without a value, for which `apply` refuses the site.
    pub missing_secrets: Vec<Diagnostic>,
    /// The hosts that are in the site before or after the change.
    pub hosts: BTreeSet<String>,
}

/// The effect on the hosts on which a service changes in the same way.
#[derive(Clone, Debug, PartialEq)]
pub struct ServiceChange {
    pub service: String,
    pub hosts: Vec<String>,
    pub effect: Effect,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Effect {
    pub action: Action,
    /// The reason why the host may do more or less than `files` and `commands` say.
    pub unknown: Option<&'static str>,
    pub files: Vec<FileChange>,
    /// The files of announcers, which change without a command.
    pub announcers: Vec<FileChange>,
    pub commands: Vec<PlannedCommand>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    Add,
    Change,
    Remove,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileChange {
    pub path: PathBuf,
    pub action: Action,
    /// The facts that the diff does not show, such as `mode 0644 -> 0600`.
    pub details: Vec<String>,
    /// The changed lines with their context. Secrets appear as masks.
    pub diff: Option<String>,
    /// Whether `diff` compares the template and its variables, and not the lines that the host gets.
    pub is_template_diff: bool,
    pub unknown: Option<&'static str>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PlannedCommand {
    pub kind: CommandKind,
    /// The command's text, the name of the unit, or the names of the packages.
    pub text: String,
    pub unknown: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CommandKind {
    Packages,
    Prepare,
    Check,
    BeforeStart,
    Restart,
    Reload,
    AfterStart,
    Stop,
}

/// A change of the services, with their secrets, that a worker or a role may read.
#[derive(Clone, Debug, PartialEq)]
pub struct RightsChange {
    pub target: String,
    pub key: Option<String>,
    /// Whether this change binds the rights to `key`.
    pub is_new_key: bool,
    /// Whether the name was bound to another key, or belonged to a member.
    pub needs_consent: bool,
    pub gains: Vec<String>,
    pub loses: Vec<String>,
}

impl Plan {
    /// Returns whether the consent to `other` also covers this plan.
    pub fn has_effects_of(&self, other: &Self) -> bool {
        self.changes == other.changes
            && self.rights == other.rights
            && self.stored_only == other.stored_only
    }

    pub fn list_changes_on(&self, host: &str) -> Vec<&ServiceChange> {
        let changes = self.changes.iter();
        changes
            .filter(|change| change.hosts.iter().any(|name| name == host))
            .collect()
    }
}

impl Effect {
    /// Lists the files of the service and of its announcers, sorted by path.
    pub fn list_all_files(&self) -> BTreeSet<&FileChange> {
        self.files.iter().chain(&self.announcers).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.action == Action::Change
            && self.unknown.is_none()
            && self.list_all_files().is_empty()
            && self.commands.is_empty()
    }

    pub(super) fn has_restart(&self) -> bool {
        let mut commands = self.commands.iter();
        commands.any(|command| command.kind == CommandKind::Restart)
    }
}

impl CommandKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Packages => "packages",
            Self::Prepare => "prepare",
            Self::Check => "check",
            Self::BeforeStart => "before-start",
            Self::AfterStart => "after-start",
            Self::Restart => "restart",
            Self::Reload => "reload",
            Self::Stop => "stop",
        }
    }
}

pub(super) fn to_command(
    kind: CommandKind,
    text: &str,
    unknown: Option<&'static str>,
) -> PlannedCommand {
    PlannedCommand {
        kind,
        text: text.to_owned(),
        unknown,
    }
}
