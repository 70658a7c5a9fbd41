//! The faults of a git checkout, for sites and for keys files.

use super::Check;
use crate::git::DifferenceKind;

const SKIPPED: &str = "the commit has this path, but the checkout lacks it; run git sparse-checkout disable, \
    or git update-index --no-skip-worktree and git restore for this path";

const FLATTENED_LINK: &str = "the commit has a link here, but git has written it as a plain file; \
    run git config core.symlinks true, and git restore for this path";

const MISSING_SUBMODULE: &str =
    "this submodule is not checked out; run git submodule update --init --recursive";

const MOVED_SUBMODULE: &str = "this comes from another commit of a submodule than the recorded one; \
    run git submodule update --recursive, or commit the submodule's new state";

/// Returns the check that a tracked path fails with this difference, and the message.
pub(crate) fn describe_fault(kind: &DifferenceKind) -> Option<(Check, String)> {
    let (check, text) = match kind {
        DifferenceKind::Edited | DifferenceKind::Ignored => return None,
        DifferenceKind::UnconfiguredFilter(filter) => {
            return Some((Check::UnconfiguredFilter, describe_filter(filter)));
        }
        DifferenceKind::MovedSubmodule => (Check::MovedSubmodule, MOVED_SUBMODULE),
        DifferenceKind::Skipped => (Check::IncompleteCheckout, SKIPPED),
        DifferenceKind::FlattenedLink => (Check::IncompleteCheckout, FLATTENED_LINK),
        DifferenceKind::MissingSubmodule => (Check::IncompleteCheckout, MISSING_SUBMODULE),
    };
    Some((check, text.to_owned()))
}

fn describe_filter(filter: &str) -> String {
    format!(
        "this file needs the git filter {filter}, which this clone has not configured, so the file may be encrypted \
         or incomplete; set up the filter, and check the file out again"
    )
}

/// Describes a file that git ignores. `ignored` is the file itself, or a directory that contains it.
/// `for_secrets` says how to supply a secret without a commit.
pub(crate) fn describe_ignored(file: &str, ignored: &str, for_secrets: &str) -> String {
    let subject = if ignored == file {
        String::from("this file")
    } else {
        format!("the directory {ignored}")
    };
    format!(
        "git ignores {subject}, so an apply from another checkout would lack it; commit it with git add --force, \
         or delete it, and {for_secrets}"
    )
}
