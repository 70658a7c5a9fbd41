//! The git checkout of a site or a keys file, and the relation of its commit to the one that was applied last.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use oxetcd_fleet::history::{HistoryEntry, HistoryQuery};
use oxetcd_fleet::site_names::{COMMIT_LABEL, DIRTY_MARK, split_commit};
use oxetcd_site::git::{Difference, GitError, Relation, Repository};

use crate::Exit;
use crate::frame::session::Session;
use crate::frame::terminal::diff::to_safe_line;
use crate::wait::progress::print_progress;

pub(crate) const ALLOW_OLDER_HELP: &str =
    "Accept a commit that is an ancestor of the applied one, or has diverged from it.";

/// The number of changes in one request for the history.
const PAGE_SIZE: usize = 1000;

/// The part of a git repository that a site or a keys file uses.
pub(crate) struct Checkout {
    pub(crate) repository: Repository,
    /// The canonical directory of the site or the keys file.
    pub(crate) directory: PathBuf,
    /// The canonical files and directories that it uses.
    pub(crate) paths: Vec<PathBuf>,
    /// The checked-out commit, or `None` before the first one.
    commit: Option<String>,
    pub(crate) differences: Vec<Difference>,
    pub(crate) is_dirty: bool,
}

impl Checkout {
    /// Asks git about `paths` in the repository of `directory`. Returns `None` outside a repository.
    pub(crate) fn read(directory: &Path, paths: Vec<PathBuf>) -> Result<Option<Self>, GitError> {
        let Some(repository) = Repository::find(directory) else {
            return Ok(None);
        };

        Ok(Some(Self {
            differences: repository.compare(&paths)?,
            commit: repository.read_head()?,
            repository,
            directory: directory.to_owned(),
            paths,
            is_dirty: false,
        }))
    }

    /// Returns `message` with the commit as its last line.
    pub(crate) fn append_to(&self, message: &str) -> String {
        let Some(commit) = &self.commit else {
            return message.to_owned();
        };

        let mark = if self.is_dirty { DIRTY_MARK } else { "" };
        let text = format!("{}\n{COMMIT_LABEL}{commit}{mark}", message.trim_end());
        text.trim_start().to_owned()
    }

    /// Returns a note if this checkout is older than the commit `applied`.
    pub(crate) fn describe_age(&self, applied: &str) -> Option<String> {
        if !matches!(self.repository.relate(applied), Ok(Relation::Newer)) {
            return None;
        }
        Some(format!(
            "this checkout is older than the applied commit {applied:.12}"
        ))
    }

    /// Fails if this checkout is older than the commit `applied`. Prints a note if a shallow clone cannot tell.
    pub(crate) fn refuse_older(&self, session: &Session, applied: &str) -> Result<(), Exit> {
        let lacking = match self.repository.relate(applied)? {
            Relation::Newer => {
                return Err(Exit::refused(format!(
                    "commit {:.12} is older than the applied commit {applied:.12}, so nothing was changed; \
                     update your checkout, or pass --allow-older",
                    self.commit.as_deref().unwrap_or_default()
                )));
            }
            Relation::Disconnected => "the history of the applied commit",
            Relation::Unknown if self.repository.is_shallow()? => "the applied commit",
            Relation::Contained | Relation::Diverged | Relation::Unknown => return Ok(()),
        };

        let note = format!(
            "etcdctl: note: this shallow clone lacks {lacking} {applied:.12}, and may be older"
        );
        print_progress(session, &note);
        Ok(())
    }

    /// Returns the refusal if an apply would take back changes of the commit `applied` that this checkout has never had.
    pub(crate) fn describe_divergence(&self, applied: &str) -> Result<Option<String>, GitError> {
        let remedy = match self.repository.relate(applied)? {
            Relation::Diverged if !self.repository.has_changes_of(applied, &self.paths)? => {
                "merge that commit"
            }
            // A shallow clone also lacks the commits from which it descends.
            Relation::Unknown if !self.repository.is_shallow()? => {
                "run git fetch, and merge that commit"
            }
            Relation::Contained
            | Relation::Diverged
            | Relation::Disconnected
            | Relation::Newer
            | Relation::Unknown => return Ok(None),
        };

        Ok(Some(format!(
            "this branch does not contain the applied commit {applied:.12}, so the plan would take its changes back; \
             {remedy}, or pass --allow-older"
        )))
    }
}

impl From<GitError> for Exit {
    fn from(error: GitError) -> Self {
        Self::usage(to_safe_line(error.to_string().as_bytes()))
    }
}

/// Returns the commit from which `file` was applied last, among the changes that `query` selects.
pub(crate) async fn fetch_applied(
    session: &Session,
    mut query: HistoryQuery,
    file: &str,
) -> Result<Option<String>, Exit> {
    query.limit = Some(PAGE_SIZE);
    let mut changes = Vec::new();

    loop {
        let page = session.client.fetch_history(&query).await?;
        query.before = page.changes.last().map(|change| change.id);
        changes.extend(page.changes);

        let applied = find_applied(&changes, file);
        if applied.is_some() || !page.more || query.before.is_none() {
            return Ok(applied.map(str::to_owned));
        }
    }
}

/// Returns the last recorded commit of `file` that was not undone. `changes` are sorted newest first.
fn find_applied<'c>(changes: &'c [HistoryEntry], file: &str) -> Option<&'c str> {
    let mut undone = BTreeSet::new();

    for change in changes {
        if undone.contains(&change.id) {
            continue;
        }
        undone.extend(change.undoes);
        if change.file.as_deref() == Some(file)
            && let (_, Some(commit)) = split_commit(change)
        {
            return Some(commit.trim_end_matches(DIRTY_MARK));
        }
    }
    None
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
            assert_eq!(find_applied(&changes, "site:live"), expected);
            assert_eq!(find_applied(&changes, "ops/keys.yaml"), None);
        }
    }
}
