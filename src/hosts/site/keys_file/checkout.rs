//! Judges the differences between the files that a keys file uses and their commit.

use std::path::{Path, PathBuf};

use oxetcd_base::secrecy::is_secret;

use super::{KeysFile, ValueSource};
use crate::checks::checkout::{describe_fault, describe_ignored};
use crate::checks::{Check, Severity};
use crate::git::{Difference, DifferenceKind};

/// The checks that the field `allow` of a keys file can turn off.
pub(super) const ALLOWABLE: [Check; 4] = [
    Check::IgnoredFile,
    Check::MovedSubmodule,
    Check::UnconfiguredFilter,
    Check::DivergedBranch,
];

/// A difference from the commit that makes an apply of a keys file unsafe.
#[derive(Debug)]
pub struct CheckoutFault {
    pub text: String,
    /// The keys whose values come from the path. The fault refuses a change of these keys, and is a warning otherwise.
    /// Without keys, it refuses every change.
    pub keys: Vec<String>,
}

impl KeysFile {
    /// Lists the canonical paths from which the keys come: this file, its `!file`s, and its `!dir`s with the targets of
    /// their links. The list is empty for a stream.
    pub fn list_paths(&self) -> Vec<PathBuf> {
        let mut paths =
            Vec::from_iter(self.path.as_ref().and_then(|path| path.canonicalize().ok()));
        paths.extend(
            self.directories
                .iter()
                .filter_map(|name| self.resolve(name)),
        );

        for (_, path) in self.list_included() {
            if !paths.iter().any(|known| path.starts_with(known)) {
                paths.push(path);
            }
        }
        paths
    }

    pub fn allows(&self, check: Check) -> bool {
        self.allowed.contains(&check)
    }

    /// Judges the `differences` of [`Self::list_paths`]. The messages name paths from the repository's `root`.
    pub fn check_checkout(&self, root: &Path, differences: &[Difference]) -> Vec<CheckoutFault> {
        let name = |path: &Path| {
            path.strip_prefix(root)
                .unwrap_or(path)
                .display()
                .to_string()
        };
        let included = self.list_included();
        let mut faults = Vec::new();

        for Difference { path, kind } in differences {
            let mut affected =
                Vec::from_iter(included.iter().filter(|(_, file)| file.starts_with(path)));
            let (check, text) = if *kind == DifferenceKind::Ignored {
                // A secret belongs in no commit.
                affected.retain(|(key, _)| !self.has_secret_at(key));
                let Some((_, file)) = affected.first() else {
                    continue;
                };
                let (file, advice) = (name(file), "give a keys file with secrets `secret: true`");
                let text = describe_ignored(&file, &name(path), advice);
                (Check::IgnoredFile, format!("{file}: {text}"))
            } else if let Some((check, text)) = describe_fault(kind) {
                (check, format!("{}: {text}", name(path)))
            } else {
                continue;
            };
            if self.allows(check) {
                continue;
            }

            let mut keys = Vec::new();
            if check.severity() == Severity::Harm {
                keys.extend(affected.iter().map(|(key, _)| (*key).to_owned()));
            }
            let text = format!("{text} [{}]", check.name());
            faults.push(CheckoutFault { text, keys });
        }
        faults
    }

    fn has_secret_at(&self, key: &str) -> bool {
        let value = self.keys.get(key).map_or(&[][..], |found| &found.value);
        is_secret(key.as_bytes(), value, self.is_secret)
    }

    /// Lists each key whose value comes from another file, with the canonical path of that file.
    fn list_included(&self) -> Vec<(&str, PathBuf)> {
        let included = self
            .sources
            .iter()
            .filter_map(|(key, source)| match source {
                ValueSource::Included(name) => Some((key.as_str(), self.resolve(name)?)),
                ValueSource::Inline(_) => None,
            });
        included.collect()
    }

    fn resolve(&self, name: &str) -> Option<PathBuf> {
        self.path.as_ref()?.with_file_name(name).canonicalize().ok()
    }
}
