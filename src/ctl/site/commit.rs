//! Finds the git commit of a site, and compares it with the commit that was applied last.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::api::Api;
use crate::ctl::Exit;
use crate::ctl::rollout::print_progress;
use crate::ctl::session::Session;
use crate::ctl::site_names::{COMMIT_LABEL, DIRTY_MARK, split_commit};
use crate::fleet::history::{HistoryEntry, HistoryQuery};
use crate::fleet::site::layout;

/// The commit that a site's directory has checked out.
pub(super) struct Checkout {
    directory: PathBuf,
    commit: String,
    is_dirty: bool,
}

impl Checkout {
    /// Returns `None` without git, outside a repository, or before the first commit.
    pub(super) fn find(site_file: &Path) -> Option<Self> {
        let directory = site_file.canonicalize().ok()?.parent()?.to_owned();
        let head = run_git(&directory, &["rev-parse", "--verify", "HEAD"])?;
        if !head.status.success() {
            return None;
        }

        let status = run_git(
            &directory,
            &[
                "status",
                "--porcelain",
                "--untracked-files=normal",
                "--",
                ".",
            ],
        )?;
        Some(Self {
            directory,
            commit: String::from_utf8_lossy(&head.stdout).trim().to_owned(),
            is_dirty: !status.status.success() || !status.stdout.is_empty(),
        })
    }

    /// Returns `message` with the commit as its last line.
    pub(super) fn append_to(&self, message: &str) -> String {
        let mark = if self.is_dirty { DIRTY_MARK } else { "" };
        let text = format!(
            "{}\n{COMMIT_LABEL}{}{mark}",
            message.trim_end(),
            self.commit
        );
        text.trim_start().to_owned()
    }

    /// Fails if the applied commit descends from this one, as when an old CI job is run again.
    pub(super) async fn refuse_older(&self, session: &Session, site: &str) -> Result<(), Exit> {
        let query = HistoryQuery {
            key: Some(format!("{}/{site}", layout::SITES_PREFIX)),
            api: Some(Api::V2),
            ..HistoryQuery::default()
        };
        let changes = session.client.fetch_history(&query).await?.changes;
        let Some(applied) = find_applied(&changes).filter(|applied| *applied != self.commit) else {
            return Ok(());
        };

        let ancestry = run_git(
            &self.directory,
            &["merge-base", "--is-ancestor", &self.commit, applied],
        );
        match ancestry.and_then(|output| output.status.code()) {
            Some(0) => Err(Exit::refused(format!(
                "commit {:.12} is older than the applied commit {applied:.12}, so nothing was changed; \
                 update your checkout, or pass --allow-older",
                self.commit
            ))),
            Some(1) => Ok(()),
            Some(_) | None => {
                let note = format!(
                    "etcdctl: note: this checkout lacks the applied commit {applied:.12}, and may be older"
                );
                print_progress(session, &note);
                Ok(())
            }
        }
    }
}

/// Returns the last recorded commit that was not undone. `changes` are sorted newest first.
fn find_applied(changes: &[HistoryEntry]) -> Option<&str> {
    let mut undone = BTreeSet::new();

    for change in changes {
        if undone.contains(&change.id) {
            continue;
        }
        undone.extend(change.undoes);
        if let (_, Some(commit)) = split_commit(change) {
            return Some(commit.trim_end_matches(DIRTY_MARK));
        }
    }
    None
}

fn run_git(directory: &Path, arguments: &[&str]) -> Option<Output> {
    Command::new("git")
        .current_dir(directory)
        .arg("--no-optional-locks")
        .args(arguments)
        .output()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply(id: u64, commit: &str) -> HistoryEntry {
        HistoryEntry {
            id,
            file: Some("site:live".to_owned()),
            message: Some(format!("Deploy\nCommit: {commit}")),
            ..HistoryEntry::default()
        }
    }

    fn undo(id: u64, undone: u64) -> HistoryEntry {
        HistoryEntry {
            id,
            undoes: Some(undone),
            ..HistoryEntry::default()
        }
    }

    #[test]
    fn an_undone_commit_is_not_the_applied_one() {
        for (changes, expected) in [
            (vec![apply(2, "bb+dirty"), apply(1, "aa")], Some("bb")),
            (vec![undo(3, 2), apply(2, "bb"), apply(1, "aa")], Some("aa")),
            (vec![undo(4, 3), undo(3, 2), apply(2, "bb")], Some("bb")),
            (vec![apply(1, "--help")], None),
        ] {
            assert_eq!(find_applied(&changes), expected);
        }
    }
}
