//! Warnings that do not affect a hook's state: template warnings, and files that other programs have changed.

use std::cmp::Reverse;
use std::ops::Not;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{DETAIL_BYTES_MAX, Level, NAME_BYTES_MAX, clean, clean_all, format_time};

/// The maximum number of warnings of a hook.
const NOTICES_MAX: usize = 8;

/// The maximum number of [`Drift`] notices of a hook.
const DRIFT_MAX: usize = 32;

/// The maximum number of [`KeptMode`] notices of a hook. The rest follow once these are resolved.
const KEPT_MODES_MAX: usize = 32;

/// The maximum number of [`Leftover`] notices of a hook.
const LEFTOVERS_MAX: usize = 32;

const WORLD_READABLE: u32 = 0o004;

/// The time, in seconds, for which a hook warns that another program has edited a rendered file. If
/// the hook has not restored the file, the warning stays beyond this time.
const DRIFT_WARNS_FOR: i64 = 24 * 3600;

/// The words of the warning about a secret in a world-readable file whose hook sets no `mode`.
pub const EXPOSED_SECRET: &str = "is world-readable and has the secret";

/// The warnings of one hook. They never contain key values, and [`rate_notice`] says which of them fail `doctor`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Notices {
    /// The warnings from the last time that the hook's templates were rendered.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The last change that another program made to each rendered file.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub drift: Vec<Drift>,
    /// Whether the hook has yet to render its files, so that warnings may be missing or outdated.
    #[serde(rename = "warningsPending", skip_serializing_if = "Not::not")]
    pub is_pending: bool,
    /// The files that a site's `plan` and `apply` warn of.
    #[serde(rename = "keptModes", skip_serializing_if = "Vec::is_empty")]
    pub kept_modes: Vec<KeptMode>,
    /// The paths that an undo names. The item of `hooks-from` has those of removed hooks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub leftovers: Vec<Leftover>,
}

/// A path that a hook no longer names, and has neither removed nor restored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Leftover {
    pub hook: String,
    pub path: String,
    /// The saved copy of what the hook has replaced or removed at `path`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub original: Option<String>,
    /// The index for which the hook has created, displaced or adopted the path, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
}

/// A site's file that is private although its `default-mode` is world-readable, or the reverse. It can
/// also be a private directory above an adopted file that is world-readable.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeptMode {
    pub path: String,
    pub mode: u32,
    /// The file's owner, as `USER:GROUP`.
    pub owner: String,
}

/// A change or removal of a rendered file by another program.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Drift {
    pub path: String,
    /// The time of the change, in seconds since 1970.
    pub time: u64,
    /// Whether the hook has since rewritten the file, undoing the external change.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub is_restored: bool,
    /// Whether the path already differed at the end of its own turn, in a site.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub is_from_turn: bool,
    /// Whether a site's service has kept running since the path was restored.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub awaits_restart: bool,
    /// Whether the service has since restarted outside a turn, perhaps in order to load the lost edit.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub has_foreign_restart: bool,
    /// Whether the turn that repaired the drift has restarted the service.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub has_caused_restart: bool,
    /// The saved copy of the edited file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<String>,
}

/// Returns the level of a line from [`Notices::describe`].
pub fn rate_notice(line: &str) -> Level {
    if line.contains(EXPOSED_SECRET) {
        Level::Problem
    } else {
        Level::Warning
    }
}

impl Notices {
    /// Returns a line for each warning, and for each rendered file that another program has edited.
    /// Omits an edit if it is older than `DRIFT_WARNS_FOR` and the hook has restored the file.
    pub fn describe(&self, now: Timestamp) -> Vec<String> {
        let mut lines = self.warnings.clone();
        lines.extend(self.list_notable_drift(now).iter().map(Drift::describe));
        lines
    }

    pub fn list_notable_drift(&self, now: Timestamp) -> Vec<Drift> {
        let notable = self.drift.iter().filter(|drift| drift.is_notable(now));
        notable.cloned().collect()
    }

    /// Limits the number and length of the warnings and [`Drift`] notices, so that they fit in a
    /// host report. Keeps the newest drift notices.
    pub(super) fn bound(&mut self) {
        if self.warnings.len() > NOTICES_MAX {
            let more = self.warnings.split_off(NOTICES_MAX - 1).len();
            self.warnings.push(format!("{more} more warnings"));
        }
        clean_all(&mut self.warnings, DETAIL_BYTES_MAX);

        self.drift.sort_by_key(|drift| Reverse(drift.time));
        self.drift.truncate(DRIFT_MAX);
        for drift in &mut self.drift {
            clean(&mut drift.path, NAME_BYTES_MAX);
            clean_all(&mut drift.copy, DETAIL_BYTES_MAX);
        }

        self.kept_modes.truncate(KEPT_MODES_MAX);
        for kept in &mut self.kept_modes {
            clean(&mut kept.path, DETAIL_BYTES_MAX);
            clean(&mut kept.owner, NAME_BYTES_MAX);
        }

        Leftover::keep_latest(&mut self.leftovers);
        for leftover in &mut self.leftovers {
            clean(&mut leftover.hook, NAME_BYTES_MAX);
            clean(&mut leftover.path, DETAIL_BYTES_MAX);
            clean_all(&mut leftover.original, DETAIL_BYTES_MAX);
        }
    }
}

impl Leftover {
    /// Keeps as many leftovers as a report takes: the latest, and among those the displaced paths.
    pub fn keep_latest(leftovers: &mut Vec<Self>) {
        leftovers.sort_by_key(|leftover| Reverse((leftover.index, leftover.original.is_some())));
        leftovers.truncate(LEFTOVERS_MAX);
    }

    /// Returns whether a host may have omitted some of its leftovers beside `reported`.
    pub fn may_be_truncated(reported: &[Self]) -> bool {
        reported.len() >= LEFTOVERS_MAX
    }
}

impl KeptMode {
    /// Returns whether exactly one of the two modes is world-readable.
    pub fn contradicts(mode: u32, default: u32) -> bool {
        ((mode ^ default) & WORLD_READABLE) != 0
    }

    pub fn is_world_readable(&self) -> bool {
        (self.mode & WORLD_READABLE) != 0
    }
}

impl Drift {
    /// Returns whether the change is recent, or may still have an effect.
    fn is_notable(&self, now: Timestamp) -> bool {
        let age = now.as_second().saturating_sub_unsigned(self.time);
        !self.is_restored || self.awaits_restart || age < DRIFT_WARNS_FOR
    }

    fn describe(&self) -> String {
        let result = if self.is_restored {
            "restored"
        } else {
            "not restored"
        };
        let time = format_time(self.time);
        let mut line = format!(
            "{} was changed by another program at {time} ({result})",
            self.path
        );
        if self.has_caused_restart {
            line += ", so the service was restarted";
        }
        line
    }
}
