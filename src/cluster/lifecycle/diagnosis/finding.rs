//! The results of the checks.

use serde::Serialize;

pub use oxetcd_fleet::report::Level;

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The severity.
    pub level: Level,
    /// The name of the check.
    pub check: &'static str,
    /// The observation.
    #[serde(rename = "finding")]
    pub text: String,
    /// The remedy; empty if none is needed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub advice: String,
}

/// Creates a finding.
pub fn finding(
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
