//! Judges the differences between a site's directory and its commit.
//!
//! Only the paths that this site uses count, so a checkout may lack the rest of the repository.

use std::path::Path;

use super::DIRECTORIES;
use super::foreign::can_use;
use super::sources::{ANSIBLE_CONFIG, Sources, is_ignored, is_leftover};
use crate::checks::Check;
use crate::diagnostic::findings::Findings;
use crate::diagnostic::{Diagnostic, Reach};
use crate::git::DifferenceKind;
use crate::inventory::Inventory;

const SKIPPED: &str = "the commit has this path, but the checkout lacks it; run git sparse-checkout disable, \
    or git update-index --no-skip-worktree and git restore for this path";

const FLATTENED_LINK: &str = "the commit has a link here, but git has written it as a plain file; \
    run git config core.symlinks true, and git restore for this path";

const MISSING_SUBMODULE: &str =
    "this submodule is not checked out; run git submodule update --init --recursive";

const IGNORED_SITE: &str = "git ignores the site's whole directory, so no commit records what you apply; \
    commit the site with git add --force, or run git init in its directory";

const MOVED_SUBMODULE: &str = "this comes from another commit of a submodule than the recorded one; \
    run git submodule update --recursive, or commit the submodule's new state";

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
                        findings.report(Check::IgnoredFile, file, 1, describe_ignored(file, path));
                    }
                }
                _ if !is_used(path) => {}
                DifferenceKind::MovedSubmodule => {
                    is_dirty = true;
                    findings.report(Check::MovedSubmodule, path, 1, MOVED_SUBMODULE);
                }
                DifferenceKind::UnconfiguredFilter(filter) => {
                    findings.report(Check::UnconfiguredFilter, path, 1, describe_filter(filter))
                }
                DifferenceKind::Skipped => {
                    findings.report(Check::IncompleteCheckout, path, 1, SKIPPED)
                }
                DifferenceKind::FlattenedLink => {
                    findings.report(Check::IncompleteCheckout, path, 1, FLATTENED_LINK)
                }
                DifferenceKind::MissingSubmodule => {
                    findings.report(Check::IncompleteCheckout, path, 1, MISSING_SUBMODULE)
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

fn describe_filter(filter: &str) -> String {
    format!(
        "this file needs the git filter {filter}, which this clone has not configured, so the file may be encrypted \
         or incomplete; set up the filter, and check the file out again"
    )
}

/// Describes a file that git ignores. `ignored` is the file itself, or a directory that contains it.
fn describe_ignored(file: &str, ignored: &str) -> String {
    let subject = if ignored == file {
        String::from("this file")
    } else {
        format!("the directory {ignored}")
    };
    format!(
        "git ignores {subject}, so an apply from another checkout would lack it; commit it with git add --force, \
         or delete it, and pass any secret with --secrets"
    )
}
