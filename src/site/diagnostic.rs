//! Errors and warnings about a site, each with its file and line.

use std::collections::BTreeSet;
use std::fmt;

use crate::yaml::report::escape_controls;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Diagnostic {
    /// The path of the file, relative to the site's directory.
    pub(crate) file: String,
    pub(crate) line: usize,
    pub(crate) is_error: bool,
    pub(crate) message: String,
}

/// The diagnostics found so far. A step reports all its mistakes, instead of stopping at the first.
#[derive(Default)]
pub(super) struct Findings {
    diagnostics: Vec<Diagnostic>,
    ignored_files: BTreeSet<String>,
}

impl Diagnostic {
    pub(super) fn error(file: &str, line: usize, message: impl Into<String>) -> Self {
        Self {
            file: file.to_owned(),
            line: line.max(1),
            is_error: true,
            message: message.into(),
        }
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let file = escape_controls(&self.file);
        let severity = if self.is_error { "error" } else { "warning" };
        let message = escape_controls(&self.message);
        write!(f, "{file}:{}: {severity}: {message}", self.line)
    }
}

impl Findings {
    /// Drops all further diagnostics about these files.
    pub(super) fn ignore(&mut self, files: BTreeSet<String>) {
        self.ignored_files.extend(files);
    }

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

    pub(super) fn warn(&mut self, file: &str, line: usize, message: impl Into<String>) {
        self.add(Diagnostic {
            is_error: false,
            ..Diagnostic::error(file, line, message)
        });
    }

    /// Fails with all diagnostics if one of them is an error.
    pub(super) fn check(&self) -> Result<(), Vec<Diagnostic>> {
        if self
            .diagnostics
            .iter()
            .any(|diagnostic| diagnostic.is_error)
        {
            return Err(self.to_sorted());
        }
        Ok(())
    }

    pub(super) fn to_sorted(&self) -> Vec<Diagnostic> {
        let mut sorted = self.diagnostics.clone();
        sorted.sort();
        sorted.dedup();
        sorted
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
