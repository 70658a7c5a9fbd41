//! The results of the checks of `doctor`.

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    /// Nothing is wrong.
    Good,
    /// It will, or may, become a problem.
    Warning,
    /// It needs an operator now.
    Problem,
}

impl Level {
    /// Its name in the output.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Good => "ok",
            Self::Warning => "warning",
            Self::Problem => "problem",
        }
    }
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    /// The severity.
    pub(crate) level: Level,
    /// The name of the check.
    pub(crate) check: &'static str,
    /// The observation.
    pub(crate) text: String,
    /// The remedy; empty if none is needed.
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
