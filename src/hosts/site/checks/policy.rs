//! The exemptions of a site. They decide only what is reported, and never reach its keys.

use std::collections::BTreeSet;

use super::Check;
use crate::diagnostic::Diagnostic;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Policy {
    exemptions: Vec<(Check, Extent)>,
}

/// The part of a site's directory to which an exemption applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Extent {
    Site,
    Directory(String),
    File(String),
    Lines(String, BTreeSet<usize>),
}

impl Policy {
    pub(crate) fn allow(&mut self, check: Check, extent: Extent) {
        self.exemptions.push((check, extent));
    }

    pub(crate) fn allows(&self, diagnostic: &Diagnostic) -> bool {
        self.exemptions
            .iter()
            .any(|(check, extent)| diagnostic.check == Some(*check) && extent.contains(diagnostic))
    }

    /// Returns the warnings that are not exempt.
    ///
    /// # Errors
    ///
    /// All diagnostics that are not exempt, if one of them is an error.
    pub(crate) fn judge(
        &self,
        mut diagnostics: Vec<Diagnostic>,
    ) -> Result<Vec<Diagnostic>, Vec<Diagnostic>> {
        diagnostics.retain(|diagnostic| !self.allows(diagnostic));
        if diagnostics.iter().any(Diagnostic::is_error) {
            return Err(diagnostics);
        }
        Ok(diagnostics)
    }
}

impl Extent {
    fn contains(&self, diagnostic: &Diagnostic) -> bool {
        match self {
            Self::Site => true,
            Self::Directory(directory) => diagnostic
                .file
                .strip_prefix(directory.as_str())
                .is_some_and(|rest| rest.starts_with('/')),
            Self::File(file) => diagnostic.file == *file,
            Self::Lines(file, lines) => {
                diagnostic.file == *file && lines.contains(&diagnostic.line)
            }
        }
    }
}
