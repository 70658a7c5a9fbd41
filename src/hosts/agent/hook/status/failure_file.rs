//! Keeps the current failure of a hook in `NAME.failure`, for `hook status`. Unlike the status file,
//! that file is private, because the output of a command may contain secrets.

use std::path::Path;

use oxetcd_fleet::report::{ListedFailure, StepFailure};
use oxetcd_system::host::atomic_file;

use super::HookStatus;

const EXTENSION: &str = "failure";

impl HookStatus {
    /// Returns the last failure, if it explains the hook's present condition.
    fn find_current_failure(&self) -> Option<&StepFailure> {
        let failure = self.failure.as_ref()?;
        let is_current = self.failing.as_ref().is_some_and(|failing| {
            failure.time >= failing.since || failing.cause.contains(&failure.reason)
        });
        (is_current || self.rolled_back.is_some()).then_some(failure)
    }
}

/// Writes or removes the file beside `status_file`. Ignores errors, because no hook depends on that file.
pub(super) fn update(status_file: &Path, status: Option<&HookStatus>) {
    let path = status_file.with_extension(EXTENSION);
    let failure = status.and_then(HookStatus::find_current_failure);
    let _ = match failure.and_then(|failure| serde_json::to_vec(failure).ok()) {
        Some(json) => atomic_file::write_unsynced(&path, &json, atomic_file::PRIVATE),
        None => atomic_file::remove_if_exists(&path),
    };
}

/// Returns the current failure of the hook `name`, if it has one and the caller may read it.
pub fn read_failure(directory: &Path, name: &str) -> Option<ListedFailure> {
    let failure: StepFailure =
        crate::saved_file::peek(&directory.join(format!("{name}.{EXTENSION}")))?;
    let output = format!("{}\n{}", failure.output.text, failure.output.journal);
    let output = output.trim_matches('\n');

    Some(ListedFailure {
        hook: name.to_owned(),
        step: failure.step,
        reason: failure.reason,
        cause: failure.cause,
        time: failure.time,
        index: failure.index,
        output: (!output.is_empty()).then(|| output.to_owned()),
        is_output_withheld: false,
    })
}
