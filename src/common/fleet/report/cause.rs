//! The type of a hook's failure. Programs decide by it, and only show the text beside it.

use serde::{Deserialize, Serialize};

use super::{DETAIL_BYTES_MAX, TurnStep, clean};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct FailureCause {
    pub kind: CauseKind,
    pub step: TurnStep,
    /// The path that the host could not write, or refused to replace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The number of the system's error, as on Linux.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub errno: Option<i32>,
    /// The time limit that has expired.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CauseKind {
    /// A template has called `fail`, whose message the reason quotes.
    FailCall,
    /// The step's command has exceeded its time limit.
    Timeout,
    /// A path could not be written.
    Write,
    /// A site would replace a file that it has not written.
    ForeignFile,
    /// The user or the group of an `owner` does not exist.
    MissingOwner,
    /// systemd could not start a unit with its new files, so none was restarted.
    InvalidUnit,
    /// A service has ended after its start.
    ServiceDied,
    /// Any other failure of the step, such as a command's exit status.
    #[default]
    #[serde(other)]
    Other,
}

impl FailureCause {
    pub fn new(kind: CauseKind, step: TurnStep) -> Self {
        Self {
            kind,
            step,
            ..Self::default()
        }
    }

    pub(super) fn bound(&mut self) {
        if let Some(path) = &mut self.path {
            clean(path, DETAIL_BYTES_MAX);
        }
    }
}
