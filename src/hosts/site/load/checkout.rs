//! Judges the differences between a site's directory and its commit.
//!
//! Only the paths that this site uses count, so a checkout may lack the rest of the repository.

use std::path::Path;

use super::DIRECTORIES;
use super::foreign::can_use;
use super::sources::{ANSIBLE_CONFIG, Sources, is_ignored, is_leftover};
use crate::checks::Check;
use crate::checks::checkout::{describe_fault, describe_ignored};
use crate::diagnostic::findings::Findings;
use crate::diagnostic::{Diagnostic, Reach};
use crate::git::DifferenceKind;
use crate::inventory::Inventory;

const IGNORED_SITE: &str = "git ignores the site's whole directory, so no commit records what you apply; \
    commit the site with git add --force, or run git init in its directory";

impl Sources {
    /// Returns whether the sources differ from their commit, and the warnings about that. The paths of `differences`
    /// are relative to the site's directory.
    ///
    /// # Errors
    ///
    /// The checkout lacks a path that the site uses, so an apply would take that path for deleted.
    pub fn check_checkout(
        &self,
        differences: &[(String, DifferenceKind)],
    ) -> Result<(bool, Vec<Diagnostic>), Vec<Diagnostic>> {
        // Leave the mistakes of the site file to the compiler.
        let inventory = Inventory::read(self, &self.site_file, &mut Findings::default());
        let is_used = |path: &str| is_used(self, &inventory, path);
        let mut findings = Findings::default();
        let mut is_dirty = false;

        for (path, kind) in differences {
            match kind {
                DifferenceKind::Edited => is_dirty = true,
                DifferenceKind::Ignored if path.is_empty() => {
                    is_dirty = true;

                    // No other checkout has any part of this site, so it is like a directory outside a repository.
                    let found =
                        Diagnostic::new(Check::IgnoredFile, &self.site_file, 1, IGNORED_SITE);
                    findings.add(found.with_reach(Reach::Nothing));
                }
                DifferenceKind::Ignored => {
                    let is_covered = |file: &str| Path::new(file).starts_with(path);
                    let mut files = self.files.keys();
                    if let Some(file) = files.find(|file| is_covered(file) && is_used(file)) {
                        is_dirty = true;
                        let text = describe_ignored(file, path, "pass any secret with --secrets");
                        findings.report(Check::IgnoredFile, file, 1, text);
                    }
                }
                _ if !is_used(path) => {}
                DifferenceKind::MovedSubmodule
                | DifferenceKind::UnconfiguredFilter(_)
                | DifferenceKind::Skipped
                | DifferenceKind::FlattenedLink
                | DifferenceKind::MissingSubmodule => {
                    is_dirty |= *kind == DifferenceKind::MovedSubmodule;
                    if let Some((check, text)) = describe_fault(kind) {
                        findings.report(check, path, 1, text);
                    }
                }
            }
        }

        Ok((is_dirty, findings.check()?))
    }
}

/// Returns whether a file or a directory, which need not exist, can affect the site of `inventory`.
fn is_used(sources: &Sources, inventory: &Inventory, path: &str) -> bool {
    let mut certificates = inventory.header.list_certificates();
    if certificates.any(|certificate| certificate == path) {
        return true;
    }

    match Vec::from_iter(path.split('/'))[..] {
        [ANSIBLE_CONFIG] => {
            // A site takes only the banner from this file.
            let file = sources.files.get(path);
            file.is_none_or(|file| file.to_lossy_text().contains("ansible_managed"))
        }
        [name] => name == sources.site_file || DIRECTORIES.contains(&name),
        ["services", service, "files", ..] => {
            can_use(inventory, "services", service) && !is_leftover(path)
        }
        [directory, entry, ..] if DIRECTORIES.contains(&directory) => {
            can_use(inventory, directory, entry) && !is_ignored(path)
        }
        _ => false,
    }
}
