//! Relates the checked-out commit to another one.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::PathBuf;

use super::repository::{GitError, Repository, split_records};

/// The place of a commit in a repository, as seen from `HEAD`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The commit descends from `HEAD`.
    Newer,
    /// The commit is `HEAD` or an ancestor.
    Contained,
    /// The commit is on another branch, or a rebase or a squashed merge has replaced it.
    Diverged,
    /// The repository is a shallow clone that has the commit, but not the history that could connect it to `HEAD`.
    Disconnected,
    Unknown,
}

/// The path of a file, and the ID of its content.
type Version = (Vec<u8>, Vec<u8>);

impl Repository {
    /// Returns the ID of `HEAD`, or `None` before the first commit.
    pub fn read_head(&self) -> Result<Option<String>, GitError> {
        let head = self.ask(&["rev-parse", "--quiet", "--verify", "HEAD"])?;

        // Tell a new branch from a damaged one, for which `rev-parse` gives the same result.
        if head.is_none() {
            self.run(["symbolic-ref", "HEAD"])?;
        }
        Ok(head)
    }

    /// Relates the hexadecimal ID `commit` to `HEAD`.
    pub fn relate(&self, commit: &str) -> Result<Relation, GitError> {
        let Some(head) = self.read_head()? else {
            return Ok(Relation::Unknown);
        };
        if head == commit {
            return Ok(Relation::Contained);
        }

        let as_commit = format!("{commit}^{{commit}}");
        let stored = self.ask(&["rev-parse", "--quiet", "--verify", &as_commit])?;
        if stored.is_none() {
            let is_ancestor = self.is_cut_off_parent(commit, &head)?;
            return Ok(if is_ancestor {
                Relation::Contained
            } else {
                Relation::Unknown
            });
        }

        if self.is_ancestor(commit, &head)? {
            return Ok(Relation::Contained);
        }
        if self.is_ancestor(&head, commit)? {
            return Ok(Relation::Newer);
        }

        // A CI runner that reuses its shallow clone keeps the commits of earlier jobs, without the ones between them.
        if self.is_shallow()? {
            return Ok(Relation::Disconnected);
        }
        Ok(Relation::Diverged)
    }

    /// Returns whether `HEAD` has the changes that the diverged `commit` has made at or below the absolute `paths`, as
    /// after a rebase or a squashed merge. A later commit may have edited those files again.
    pub fn has_changes_of(&self, commit: &str, paths: &[PathBuf]) -> Result<bool, GitError> {
        let Some(base) = self.ask(&["merge-base", commit, "HEAD"])? else {
            return Ok(false);
        };

        let wanted = self.list_versions(&["diff-tree", "-r", &base, commit], paths)?;
        let range = format!("{base}..HEAD");
        let log = [
            "log",
            "--format=",
            "--no-show-signature",
            "--no-follow",
            "--full-history",
            "-m",
            &range,
        ];
        Ok(wanted.is_subset(&self.list_versions(&log, paths)?))
    }

    /// Lists the path and the object of each version of a file that the diffs of a git `command` lead to.
    fn list_versions(
        &self,
        command: &[&str],
        paths: &[PathBuf],
    ) -> Result<BTreeSet<Version>, GitError> {
        let options = [
            "--raw",
            "-z",
            "--no-abbrev",
            "--no-renames",
            "--ignore-submodules=none",
            "--",
        ];
        let words = command.iter().chain(&options).map(OsStr::new);
        let output = self.run(words.chain(paths.iter().map(|path| path.as_os_str())))?;

        // Each change has two records: `:MODE MODE OBJECT OBJECT STATUS`, and the path.
        let mut versions = BTreeSet::new();
        let mut records = split_records(&output);
        while let Some((summary, path)) = records.next().zip(records.next()) {
            let object = summary.rsplit(|byte| *byte == b' ').nth(1);
            versions.insert((path.to_vec(), object.unwrap_or_default().to_vec()));
        }
        Ok(versions)
    }

    /// Returns whether the repository is a clone with only a part of the history.
    pub fn is_shallow(&self) -> Result<bool, GitError> {
        let answer = self.run(["rev-parse", "--is-shallow-repository"])?;
        Ok(answer.trim_ascii_end() == b"true")
    }

    /// Returns whether the repository shows that `descendant` descends from `commit`. It must have both.
    fn is_ancestor(&self, commit: &str, descendant: &str) -> Result<bool, GitError> {
        let answer = self.ask(&["merge-base", "--is-ancestor", commit, descendant])?;
        Ok(answer.is_some() || self.is_cut_off_parent(commit, descendant)?)
    }

    /// Returns whether a shallow clone ends the history of `descendant` at a commit whose parent is `commit`.
    fn is_cut_off_parent(&self, commit: &str, descendant: &str) -> Result<bool, GitError> {
        let oldest = self.run(["rev-list", "--max-parents=0", descendant, "--"])?;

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
