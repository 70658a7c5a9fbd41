//! Errors and warnings about a site, each with its file and line.

mod expansion;
pub(crate) mod findings;
pub(crate) mod spelling;
pub(crate) mod syntax;
pub(crate) mod undefined;

use std::fmt;

use oxetcd_base::yaml::report::escape_controls;

use crate::checks::{Check, Severity};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Diagnostic {
    /// The path of the file, relative to the site's directory.
    pub file: String,
    pub line: usize,
    /// The check that has found the mistake. An error in the format, or a failure on a host, has none.
    pub check: Option<Check>,
    pub message: String,
    pub(crate) reach: Reach,
    /// Whether this harm affects a service that changes, which makes it an error.
    pub(crate) is_imminent: bool,
}

/// The part of a site through which a mistake reaches services.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reach {
    /// The diagnostic's file. One outside `services/` reaches all services.
    File,
    Variable(String),
    Secret(String),
    /// None, because the mistake is probably harmless in this place.
    Nothing,
}

impl Diagnostic {
    pub(crate) fn new(check: Check, file: &str, line: usize, message: impl Into<String>) -> Self {
        Self::error(file, line, message).with_check(check)
    }

    /// Creates an error that has no name, because nothing could exempt it.
    pub fn error(file: &str, line: usize, message: impl Into<String>) -> Self {
        Self {
            file: file.to_owned(),
            line: line.max(1),
            check: None,
            message: message.into(),
            reach: Reach::File,
            is_imminent: false,
        }
    }

    pub(crate) fn with_check(self, check: Check) -> Self {
        Self {
            check: Some(check),
            ..self
        }
    }

    pub(crate) fn with_reach(self, reach: Reach) -> Self {
        Self { reach, ..self }
    }

    pub fn is_error(&self) -> bool {
        self.is_imminent || self.severity() == Severity::Error
    }

    pub(crate) fn severity(&self) -> Severity {
        self.check.map_or(Severity::Error, Check::severity)
    }

    /// Returns the service in whose directory the diagnostic's file is.
    pub(crate) fn find_service(&self) -> Option<&str> {
        self.file.strip_prefix("services/")?.split('/').next()
    }

    /// Returns a note on how to allow this, if that is possible.
    pub fn describe_exemption(&self) -> Option<String> {
        let name = self.check.filter(|check| check.can_allow())?.name();
        let place = if self.file.starts_with("services/") {
            "service.yaml"
        } else {
            "the site file"
        };
        Some(format!(
            "note: if you mean it, add `allow: [{name}]` to {place}"
        ))
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let file = escape_controls(&self.file);
        let severity = if self.is_error() { "error" } else { "warning" };
        let message = escape_controls(&self.message);
        write!(f, "{file}:{}: {severity}: {message}", self.line)?;

        match self.check {
            Some(check) => write!(f, " [{}]", check.name()),
            None => Ok(()),
        }
    }
}

/// Returns the number of the first line of `text` that is wanted, or else 1.
pub(super) fn find_line(text: &str, is_wanted: impl Fn(&str) -> bool) -> usize {
    text.lines().position(is_wanted).unwrap_or(0) + 1
}
