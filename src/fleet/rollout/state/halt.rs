//! A halt, and the versions of the keys that it forbids.

use serde::{Deserialize, Serialize};

use super::participant::HookSettings;
use crate::fleet::rollout::View;

/// A failure that keeps hosts from applying a version of the keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Halt {
    /// The revision at which it began.
    pub(crate) revision: u64,
    pub(crate) cause: HaltKind,
    pub(crate) host: String,
    /// The hook of that host when it failed.
    pub(crate) hook: HookSettings,
    /// The version of the keys that failed.
    pub(crate) view: View,
    pub(crate) reason: String,
    /// The time of the failure, in seconds since 1970.
    pub(crate) time: u64,
    /// The step of the turn that failed, such as `verify`.
    pub(crate) step: String,
    /// The output that cluster version 5 stored. Later halts have none, because output may contain secrets.
    pub(crate) output: String,
    /// The lowest later index at which a host has seen other values.
    pub(crate) fixed_at: Option<u64>,
    /// The digests of other hosts' untried hook files, which may have the same mistake as the failed one.
    pub(crate) suspect_files: Vec<String>,
    /// Whether the values have passed with another hook file. It then halts only hosts with the failed file or a suspect one.
    pub(crate) is_of_file: bool,
}

/// The kind of failure that caused a halt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum HaltKind {
    /// A turn failed after files were replaced.
    #[default]
    FailedTurn,
    /// A turn failed before any file was replaced, so its host may try again.
    Rejection,
    /// A host lost a service after it had passed.
    LostService,
    /// Two hosts failed with values that the fleet has run before. Hosts that are down still get those values.
    FailedRecovery,
}

impl Halt {
    /// Returns whether this halt forbids a version of the keys.
    pub(crate) fn blocks(&self, view: &View) -> bool {
        // Block older versions too, because they may already contain the bad value.
        if view.index <= self.view.index {
            return true;
        }

        let predates_fix = self.fixed_at.is_none_or(|fix| view.index < fix);
        view.has_values_of(&self.view) && predates_fix
    }

    /// Returns whether the failed host may try the same values again, because it replaced nothing or now renders other files.
    pub(crate) fn exempts(&self, host: &str, view: &View) -> bool {
        let is_own_failure = self.host == host && view.has_values_of(&self.view);
        let renders_other_files = view.content != self.view.content;
        is_own_failure && (self.cause == HaltKind::Rejection || renders_other_files)
    }

    /// Returns whether a hook has the file that failed, or a suspect one.
    pub(crate) fn covers_file(&self, hook: &HookSettings) -> bool {
        let is_suspect = hook
            .file
            .as_ref()
            .is_some_and(|file| self.suspect_files.contains(file));
        self.hook.file == hook.file || is_suspect
    }

    /// Records the fix if a host has seen other values at a later index.
    pub(crate) fn note_version(&mut self, view: &View) {
        if view.index > self.view.index && !view.has_values_of(&self.view) {
            self.fixed_at = Some(self.fixed_at.map_or(view.index, |fix| fix.min(view.index)));
        }
    }
}
