//! Collects the diagnostics of a site while it is read and compiled.

use std::collections::BTreeSet;

use super::Diagnostic;
use super::expansion::Expansion;
use crate::checks::{Check, Policy};

/// The number of errors in the format after which no further file is read. Each may have cost a file's whole limit.
const FORMAT_ERRORS_MAX: usize = 50;

/// The diagnostics found so far. A step reports all its mistakes, instead of stopping at the first.
#[derive(Default)]
pub(crate) struct Findings {
    diagnostics: Vec<Diagnostic>,
    ignored_files: BTreeSet<String>,
    format_errors: usize,
    expansion: Expansion,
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

    /// Counts the values that `add` adds for `file`. Reports an error and returns `None` if the site becomes too large.
    pub(crate) fn expand(&mut self, file: &str, add: impl FnOnce(&mut Expansion)) -> Option<()> {
        if self.expansion.is_excessive() {
            return None;
        }

        add(&mut self.expansion);
        if self.expansion.is_excessive() {
            // Report this even for an ignored file, because the files after it stay unread.
            let error = Diagnostic::error(file, 1, Expansion::describe_excess());
            self.diagnostics.push(error);
            return None;
        }
        Some(())
    }

    /// Ends the search for further mistakes. The caller has reported an error.
    pub(crate) fn give_up(&mut self) {
        self.format_errors = FORMAT_ERRORS_MAX;
    }

    /// Returns whether the site is refused, and the search for further mistakes would take too long.
    pub(crate) fn has_given_up(&self) -> bool {
        self.expansion.is_excessive() || self.format_errors >= FORMAT_ERRORS_MAX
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
            self.format_errors += usize::from(diagnostic.check.is_none());
            self.diagnostics.push(diagnostic);
        }
    }
}
