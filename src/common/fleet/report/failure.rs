//! The last failure of a hook, as its host reports it and as the API shows it.

use serde::{Deserialize, Serialize};

use oxetcd_base::api::Api;
use oxetcd_base::util::escape::escape_controls;

use super::{DETAIL_BYTES_MAX, FailureCause, NAME_BYTES_MAX, StepOutput, clean, format_time};
use crate::rollout::OUTPUT_BYTES_MAX;

/// The maximum total size of the systemd journal lines that are reported with one failure.
pub const JOURNAL_BYTES_MAX: usize = 4096;

/// The start of the heading above each unit's journal, in the output of a failure.
pub const JOURNAL_HEADING: &str = "-- journal of ";

/// The last failure of a hook. It is kept after the hook recovers, so that operators can still look up the cause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StepFailure {
    pub step: String,
    pub reason: String,
    /// The type of the failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<FailureCause>,
    /// The time of the failure, in seconds since 1970.
    pub time: u64,
    /// The index or revision of the keys that the hook was applying.
    pub index: u64,
    pub api: Api,
    /// The keys that the hook watched when it failed. A caller's permissions on these keys
    /// determine whether it may see `output`.
    pub keys: Vec<String>,
    pub output: StepOutput,
}

/// The space for the names of the masked keys of one output. A further key counts as not masked.
const MASKED_KEYS_BYTES_MAX: usize = 2048;

/// The most removed hooks whose failures a host reports.
pub const REMOVED_HOOKS_MAX: usize = 4;

/// The last failure of a hook whose key was removed, as by the undo of the change that added it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RemovedHook {
    pub name: String,
    pub failure: StepFailure,
}

/// A failure, with as much of its output as the caller may read.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListedFailure {
    pub hook: String,
    pub step: String,
    pub reason: String,
    /// The type of the failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<FailureCause>,
    pub time: u64,
    pub index: u64,
    /// The last output lines of the failed step, followed by the systemd journal lines of the hook's services.
    pub output: Option<String>,
    pub is_output_withheld: bool,
}

impl StepFailure {
    /// Truncates the step, reason and output to the size limits of a report.
    pub(super) fn bound(&mut self) {
        // Leave `self.keys` intact, because read access to those keys decides who can see the
        // output. With a truncated name, the wrong key's permissions would be checked.
        clean(&mut self.step, NAME_BYTES_MAX);
        clean(&mut self.reason, DETAIL_BYTES_MAX);
        if let Some(path) = self.cause.as_mut().and_then(|cause| cause.path.as_mut()) {
            clean(path, DETAIL_BYTES_MAX);
        }
        bound_output(&mut self.output);
    }
}

impl RemovedHook {
    pub(super) fn bound(&mut self) {
        clean(&mut self.name, NAME_BYTES_MAX);
        self.failure.bound();
    }
}

impl ListedFailure {
    pub fn summarize(&self) -> String {
        let time = format_time(self.time);
        let step = format!("{}: ", self.step);
        let result = self.reason.trim_prefix(&step);
        format!("at {time}, in the step {step}{result}")
    }
}

/// Splits the output of a listed failure into that of the step and the journals.
pub fn split_journals(output: &str) -> (&str, &str) {
    output.split_at(output.find(JOURNAL_HEADING).unwrap_or(output.len()))
}

/// Escapes control characters in the output of a hook's failed command or check. If the output
/// exceeds the size limits, keeps only its end.
pub fn bound_output(output: &mut StepOutput) {
    clean(&mut output.state, NAME_BYTES_MAX);
    keep_end(&mut output.text, OUTPUT_BYTES_MAX);
    keep_end(&mut output.journal, JOURNAL_BYTES_MAX);

    let mut bytes = 0;
    output.masked_keys.retain(|key| {
        bytes += key.len() + 1;
        bytes <= MASKED_KEYS_BYTES_MAX
    });
}

pub(super) fn keep_end(text: &mut String, bytes_max: usize) {
    let escaped = escape_controls(text);
    let start = escaped.ceil_char_boundary(escaped.len().saturating_sub(bytes_max));
    *text = escaped[start..].to_owned();
}
