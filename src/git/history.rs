//! Relates the checked-out commit to another one.

use super::repository::{GitError, Repository};

/// The place of a commit in a repository, as seen from `HEAD`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Relation {
    /// The commit descends from `HEAD`.
    Newer,
    /// The commit is `HEAD`, an ancestor, or on another branch.
    Known,
    Unknown,
}

impl Repository {
    /// Returns the ID of `HEAD`, or `None` before the first commit.
    pub(crate) fn read_head(&self) -> Result<Option<String>, GitError> {
        let head = self.ask(&["rev-parse", "--quiet", "--verify", "HEAD"])?;

        // Tell a new branch from a damaged one, for which `rev-parse` gives the same result.
        if head.is_none() {
            self.run(["symbolic-ref", "HEAD"])?;
        }
        Ok(head)
    }

    /// Relates the hexadecimal ID `commit` to `HEAD`.
    pub(crate) fn relate(&self, commit: &str) -> Result<Relation, GitError> {
        let Some(head) = self.read_head()? else {
            return Ok(Relation::Unknown);
        };
        if head == commit {
            return Ok(Relation::Known);
        }

        let as_commit = format!("{commit}^{{commit}}");
        let stored = self.ask(&["rev-parse", "--quiet", "--verify", &as_commit])?;
        if stored.is_none() {
            let is_ancestor = self.is_cut_off_parent(commit)?;
            return Ok(if is_ancestor {
                Relation::Known
            } else {
                Relation::Unknown
            });
        }

        match self.ask(&["merge-base", "--is-ancestor", &head, commit])? {
            Some(_) => Ok(Relation::Newer),
            None => Ok(Relation::Known),
        }
    }

    /// Returns whether one of the oldest commits of a shallow clone names `commit` as its parent.
    fn is_cut_off_parent(&self, commit: &str) -> Result<bool, GitError> {
        let oldest = self.run(["rev-list", "--max-parents=0", "HEAD", "--"])?;

        for id in String::from_utf8_lossy(&oldest).lines() {
            let object = self.run(["cat-file", "commit", id])?;
            let text = String::from_utf8_lossy(&object);
            let mut header = text.lines().take_while(|line| !line.is_empty());
            if header.any(|line| line.strip_prefix("parent ") == Some(commit)) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
