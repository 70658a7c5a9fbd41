//! The results of the checks of `doctor`.

use serde::Serialize;

pub(crate) use oxetcd_fleet::report::Level;

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Finding {
    /// The severity.
    pub(crate) level: Level,
    /// The name of the check.
    pub(crate) check: &'static str,
    /// The observation.
    #[serde(rename = "finding")]
    pub(crate) text: String,
    /// The remedy; empty if none is needed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) advice: String,
}

/// Creates a finding.
pub(super) fn finding(
    level: Level,
    check: &'static str,
    text: impl Into<String>,
    advice: impl Into<String>,
) -> Finding {
    Finding {
        level,
        check,
        text: text.into(),
        advice: advice.into(),
    }
}

/// Returns the name of a severity in the output.
pub(super) fn name_level(level: Level) -> &'static str {
    match level {
        Level::Ok => "ok",
        Level::Warning => "warning",
        Level::Problem => "problem",
    }
}
