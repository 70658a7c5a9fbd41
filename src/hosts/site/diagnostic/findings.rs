//! Collects the diagnostics of a site while it is read and compiled.

use std::collections::BTreeSet;

use super::Diagnostic;
use crate::checks::{Check, Policy};

/// The diagnostics found so far. A step reports all its mistakes, instead of stopping at the first.
#[derive(Default)]
pub(crate) struct Findings {
    diagnostics: Vec<Diagnostic>,
    ignored_files: BTreeSet<String>,
    /// The exemptions read so far. They also apply to earlier diagnostics.
    pub(crate) policy: Policy,
}

impl Findings {
    /// Drops all further diagnostics about these files.
    pub(crate) fn ignore(&mut self, files: BTreeSet<String>) {
        self.ignored_files.extend(files);
    }

    pub(crate) fn report(
        &mut self,
        check: Check,
        file: &str,
        line: usize,
        message: impl Into<String>,
    ) {
        self.add(Diagnostic::new(check, file, line, message));
    }

    /// Adds an error in the format.
    pub(crate) fn error(&mut self, file: &str, line: usize, message: impl Into<String>) {
        self.add(Diagnostic::error(file, line, message));
    }

    /// Adds an error where a value was expected, and returns `None` in its place.
    pub(crate) fn reject<T>(
        &mut self,
        file: &str,
        line: usize,
        message: impl Into<String>,
    ) -> Option<T> {
        self.error(file, line, message);
        None
    }

    /// Returns the warnings in order, or fails with all diagnostics if one of them is an error.
    pub(crate) fn check(&self) -> Result<Vec<Diagnostic>, Vec<Diagnostic>> {
        let mut sorted = self.diagnostics.clone();
        sorted.sort();
        sorted.dedup();
        self.policy.judge(sorted)
    }

    pub(crate) fn add(&mut self, diagnostic: Diagnostic) {
        if !self.ignored_files.contains(&diagnostic.file) {
            self.diagnostics.push(diagnostic);
        }
    }
}
