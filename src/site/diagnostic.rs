//! Errors and warnings about a site, each with its file and line.

use std::collections::BTreeSet;
use std::fmt;

use super::checks::{Check, Extent, Policy, Release};
use super::document::read_names;
use crate::yaml::node::Node;
use crate::yaml::report::escape_controls;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Diagnostic {
    /// The path of the file, relative to the site's directory.
    pub(crate) file: String,
    pub(crate) line: usize,
    /// The check that has found the mistake. An error in the format, or a failure on a host, has none.
    pub(crate) check: Option<Check>,
    pub(crate) message: String,
}

/// The diagnostics found so far. A step reports all its mistakes, instead of stopping at the first.
#[derive(Default)]
pub(super) struct Findings {
    diagnostics: Vec<Diagnostic>,
    ignored_files: BTreeSet<String>,
    /// The exemptions read so far. They also apply to earlier diagnostics.
    pub(super) policy: Policy,
}

impl Diagnostic {
    pub(crate) fn new(check: Check, file: &str, line: usize, message: impl Into<String>) -> Self {
        Self::error(file, line, message).with_check(check)
    }

    /// Creates an error that has no name, because nothing could exempt it.
    pub(crate) fn error(file: &str, line: usize, message: impl Into<String>) -> Self {
        Self {
            file: file.to_owned(),
            line: line.max(1),
            check: None,
            message: message.into(),
        }
    }

    pub(crate) fn with_check(self, check: Check) -> Self {
        Self {
            check: Some(check),
            ..self
        }
    }

    pub(crate) fn is_error(&self) -> bool {
        self.check.is_none_or(Check::is_error)
    }

    /// Returns a note on how to allow this, if that is possible.
    pub(crate) fn describe_exemption(&self) -> Option<String> {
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

    /// Returns whether `--strict` refuses this in a site that has opted in to the checks of `release`.
    pub(crate) fn fails_strict(&self, release: Release) -> bool {
        self.check
            .is_none_or(|check| check.is_error() || check.since() <= release)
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

impl Findings {
    /// Drops all further diagnostics about these files.
    pub(super) fn ignore(&mut self, files: BTreeSet<String>) {
        self.ignored_files.extend(files);
    }

    /// Exempts `extent` from the checks in the setting `allow` of `section`.
    pub(super) fn read_allow(&mut self, section: &Node, extent: &Extent) {
        let names = read_names(section, "allow");
        for check in Check::list_allowable().filter(|check| names.contains_key(check.name())) {
            self.policy.allow(check, extent.clone());
        }
    }

    pub(super) fn report(
        &mut self,
        check: Check,
        file: &str,
        line: usize,
        message: impl Into<String>,
    ) {
        self.add(Diagnostic::new(check, file, line, message));
    }

    /// Adds an error in the format.
    pub(super) fn error(&mut self, file: &str, line: usize, message: impl Into<String>) {
        self.add(Diagnostic::error(file, line, message));
    }

    /// Adds an error where a value was expected, and returns `None` in its place.
    pub(super) fn reject<T>(
        &mut self,
        file: &str,
        line: usize,
        message: impl Into<String>,
    ) -> Option<T> {
        self.error(file, line, message);
        None
    }

    /// Returns the warnings in order, or fails with all diagnostics if one of them is an error.
    pub(super) fn check(&self) -> Result<Vec<Diagnostic>, Vec<Diagnostic>> {
        let mut sorted = self.diagnostics.clone();
        sorted.sort();
        sorted.dedup();
        self.policy.judge(sorted)
    }

    fn add(&mut self, diagnostic: Diagnostic) {
        if !self.ignored_files.contains(&diagnostic.file) {
            self.diagnostics.push(diagnostic);
        }
    }
}

/// Returns the first line of `text` that contains `part`, or else line 1.
pub(super) fn find_line(text: &str, part: &str) -> usize {
    let index = text.lines().position(|line| line.contains(part));
    index.unwrap_or(0) + 1
}
