//! Defines rollout halts, and decides which versions of the keys a halt blocks.

use serde::{Deserialize, Serialize};

use super::backoff::Backoff;
use super::participant::HookSettings;
use crate::rollout::View;

/// The record of a failure that has halted a rollout. It keeps hosts from applying the version of
/// the keys that failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Halt {
    /// The value of `FleetState::revision` when the halt began. It is unrelated to the v3 revision.
    pub revision: u64,
    pub cause: HaltKind,
    pub host: String,
    /// The settings of the failed host's hook at the time of the failure.
    pub hook: HookSettings,
    /// The version of the keys that failed.
    pub view: View,
    pub reason: String,
    /// The time of the failure, in seconds since 1970.
    pub time: u64,
    /// The name of the failed step, such as `verify`.
    pub step: String,
    /// The failed command's output, if the halt was recorded at cluster version 5. Later versions
    /// leave this field empty, because the output may contain secrets.
    pub output: String,
    /// The first store index at which a host saw that the failed values had been replaced. The new
    /// values are presumed to fix the failure.
    pub fixed_at: Option<u64>,
    /// The digests of hook files on other hosts that might have the same mistake as the file that
    /// failed. They are suspected because they were added or edited, and had not succeeded yet.
    pub suspect_files: Vec<String>,
    /// Whether the halt is blamed on the hook file. That is the case if the same key values have
    /// succeeded with a different hook file.
    ///
    /// If set, the halt blocks only the hosts whose hook file is the failed file or is in
    /// `suspect_files`.
    pub is_of_file: bool,
    /// The record of the failed tries, if this halt is due to a failed turn.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backoff: Option<Backoff>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HaltKind {
    /// A host failed during its turn, after it had replaced its files.
    #[default]
    FailedTurn,
    /// A turn failed before any file was replaced, so its host may try again.
    Rejection,
    /// A service went down on a host after the host had successfully applied the change.
    LostService,
    /// A second host failed with values that had worked before. (The first such failure is blamed
    /// on the host, and does not halt the rollout.)
    ///
    /// A host whose services are already down is still allowed to apply those values, so that it
    /// can try to recover.
    FailedRecovery,
}

impl Halt {
    /// Returns the Unix time until which this halt lasts even if other keys are written.
    pub fn retry_at(&self) -> Option<u64> {
        self.backoff.as_ref()?.retry_at
    }

    /// Returns whether the halt lasts until a correction, because the failed host is gone.
    pub fn awaits_correction(&self) -> bool {
        let backoff = self.backoff.as_ref();
        backoff.is_some_and(|backoff| backoff.awaits_correction)
    }

    /// Returns whether the halt lasts even if other keys are written.
    pub(crate) fn outlasts_writes(&self) -> bool {
        self.retry_at().is_some() || self.awaits_correction()
    }

    /// Returns whether `host` must not apply `view`, a version of the keys.
    pub(crate) fn forbids(&self, host: &str, view: &View) -> bool {
        (self.blocks(view) || self.outlasts_writes()) && !self.exempts(host, view)
    }

    /// Returns whether a version of the keys has the failed values, or may have them.
    pub fn blocks(&self, view: &View) -> bool {
        // Block older versions too, because they may already contain the bad value.
        if view.index <= self.view.index {
            return true;
        }

        let predates_fix = self.fixed_at.is_none_or(|fix| view.index < fix);
        view.has_values_of(&self.view) && predates_fix
    }

    /// Returns whether `host` caused this halt, and is allowed to retry the failed values.
    pub fn exempts(&self, host: &str, view: &View) -> bool {
        let is_own_failure = self.host == host && view.has_values_of(&self.view);
        let renders_other_files = view.content != self.view.content;
        // A `Rejection` replaced no file, so it is harmless to retry. Any other failure is worth a
        // retry only if the rendered files or the hook's settings have changed since.
        is_own_failure && (self.cause == HaltKind::Rejection || renders_other_files)
    }

    /// Returns whether `hook` is defined by the hook file that caused this halt, or by a hook file
    /// that may contain the same mistake (`suspect_files`).
    pub(crate) fn covers_file(&self, hook: &HookSettings) -> bool {
        let is_suspect = hook
            .file
            .as_ref()
            .is_some_and(|file| self.suspect_files.contains(file));
        self.hook.file == hook.file || is_suspect
    }

    /// Updates `fixed_at` after a host has seen the version `view` of the keys.
    pub(crate) fn note_version(&mut self, view: &View) {
        // Presume that the first change of the values after the failure is the fix.
        if view.index > self.view.index && !view.has_values_of(&self.view) {
            self.fixed_at = Some(self.fixed_at.map_or(view.index, |fix| fix.min(view.index)));
        }
    }
}
