//! The input and the result of planning.

use std::collections::BTreeSet;
use std::path::PathBuf;

use crate::fleet::site::{SiteStatus, StoredSite};
use crate::site::{Compiled, Diagnostic, SuppliedSecrets};

pub(crate) struct PlanInput<'a> {
    pub(crate) compiled: &'a Compiled,
    pub(crate) stored: &'a StoredSite,
    pub(crate) status: &'a SiteStatus,
    pub(crate) secrets: &'a SuppliedSecrets,
    /// The hosts that need not have joined.
    pub(crate) allowed_missing: &'a [String],
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Plan {
    pub(crate) changes: Vec<ServiceChange>,
    /// The balancers that reload because instances come or go, each with its hosts.
    pub(crate) follows: Vec<(String, Vec<String>)>,
    pub(crate) rights: Vec<RightsChange>,
    /// The services whose keys change without an effect on any host.
    pub(crate) stored_only: Vec<String>,
    pub(crate) waits: Vec<String>,
    pub(crate) warnings: Vec<Diagnostic>,
    /// Remarks that `--strict` accepts.
    pub(crate) notes: Vec<String>,
    /// The secrets without a value, for which `apply` refuses the site.
    pub(crate) missing_secrets: Vec<Diagnostic>,
    /// The hosts that are in the site before or after the change.
    pub(crate) hosts: BTreeSet<String>,
}

/// The effect on the hosts on which a service changes in the same way.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ServiceChange {
    pub(crate) service: String,
    pub(crate) hosts: Vec<String>,
    pub(crate) effect: Effect,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Effect {
    pub(crate) action: Action,
    /// The reason why the host may do more or less than `files` and `commands` say.
    pub(crate) unknown: Option<&'static str>,
    pub(crate) files: Vec<FileChange>,
    pub(crate) commands: Vec<PlannedCommand>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Action {
    Add,
    Change,
    Remove,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FileChange {
    pub(crate) path: PathBuf,
    pub(crate) action: Action,
    /// The facts that the diff does not show, such as `mode 0644 -> 0600`.
    pub(crate) details: Vec<String>,
    /// The changed lines with their context. Secrets appear as placeholders.
    pub(crate) diff: Option<String>,
    pub(crate) unknown: Option<&'static str>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PlannedCommand {
    pub(crate) kind: CommandKind,
    /// The command's text, or the name of the unit.
    pub(crate) text: String,
    pub(crate) unknown: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CommandKind {
    Prepare,
    Check,
    Restart,
    Reload,
    Stop,
}

/// A change of the services, with their secrets, that a worker or a role may read.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RightsChange {
    pub(crate) target: String,
    pub(crate) key: Option<String>,
    /// Whether this change binds the rights to `key`.
    pub(crate) is_new_key: bool,
    /// Whether the name was bound to another key, or belonged to a member.
    pub(crate) needs_consent: bool,
    pub(crate) gains: Vec<String>,
    pub(crate) loses: Vec<String>,
}

impl Plan {
    /// Returns whether the consent to `other` also covers this plan.
    pub(crate) fn has_effects_of(&self, other: &Self) -> bool {
        self.changes == other.changes
            && self.rights == other.rights
            && self.stored_only == other.stored_only
    }

    pub(crate) fn list_changes_on(&self, host: &str) -> Vec<&ServiceChange> {
        let changes = self.changes.iter();
        changes
            .filter(|change| change.hosts.iter().any(|name| name == host))
            .collect()
    }
}

impl Effect {
    pub(super) fn is_empty(&self) -> bool {
        self.action == Action::Change
            && self.unknown.is_none()
            && self.files.is_empty()
            && self.commands.is_empty()
    }

    pub(super) fn has_restart(&self) -> bool {
        let mut commands = self.commands.iter();
        commands.any(|command| command.kind == CommandKind::Restart)
    }
}

impl CommandKind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Prepare => "prepare",
            Self::Check => "check",
            Self::Restart => "restart",
            Self::Reload => "reload",
            Self::Stop => "stop",
        }
    }
}
