//! Finds the repository of a directory, and runs git there.

use std::env;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

/// The variables that would direct git to another repository or index, as those of a git hook do, or
/// would change the meaning of a path.
const IGNORED_VARIABLES: [&str; 12] = [
    "GIT_ALTERNATE_OBJECT_DIRECTORIES",
    "GIT_COMMON_DIR",
    "GIT_DIR",
    "GIT_GLOB_PATHSPECS",
    "GIT_ICASE_PATHSPECS",
    "GIT_IMPLICIT_WORK_TREE",
    "GIT_INDEX_FILE",
    "GIT_NOGLOB_PATHSPECS",
    "GIT_OBJECT_DIRECTORY",
    "GIT_QUARANTINE_PATH",
    "GIT_SHALLOW_FILE",
    "GIT_WORK_TREE",
];

#[derive(Debug, thiserror::Error)]
pub enum GitError {
    #[error("cannot run git for the repository {root}: {cause}; install git")]
    CannotRun { root: PathBuf, cause: io::Error },
    #[error(
        "git fails in {root}; repair that repository, or use a fresh clone. git says: {message}"
    )]
    Failed { root: PathBuf, message: String },
    #[error(
        "git does not accept {0}/.git as the repository of that directory; repair or remove it"
    )]
    OtherRoot(PathBuf),
    #[error(
        "the index of the git repository {0} is missing or empty; run git reset there, or use a fresh clone"
    )]
    NoIndex(PathBuf),
}

/// A git repository with a working tree. A submodule is a repository of its own.
pub struct Repository {
    /// The canonical root of the working tree.
    pub(super) root: PathBuf,
    /// The value of `GIT_DIR`, for a working tree without `.git`.
    git_directory: Option<PathBuf>,
}

impl Repository {
    /// Returns the innermost repository that contains the canonical `directory`.
    ///
    /// It looks for `.git` itself, because git fails in the same way without a repository and with a broken one.
    pub fn find(directory: &Path) -> Option<Self> {
        let enclosing = directory.ancestors().find_map(Self::at);

        // Without GIT_WORK_TREE, git would take any current directory for the root, so prefer `.git`.
        if enclosing.is_some() && env::var_os("GIT_WORK_TREE").is_none() {
            return enclosing;
        }
        let named = Self::from_environment().filter(|named| directory.starts_with(&named.root));
        let candidates = named.into_iter().chain(enclosing);
        candidates.max_by_key(|repository| repository.root.components().count())
    }

    /// Returns the repository whose root is `directory`. An empty directory `.git` makes none.
    pub(super) fn at(directory: &Path) -> Option<Self> {
        let marker = directory.join(".git");
        let is_empty = marker
            .read_dir()
            .is_ok_and(|mut entries| entries.next().is_none());
        if is_empty || marker.symlink_metadata().is_err() {
            return None;
        }

        Some(Self {
            root: directory.to_owned(),
            git_directory: None,
        })
    }

    /// Returns the repository that `GIT_DIR` names, if it has a working tree.
    fn from_environment() -> Option<Self> {
        let git_directory = std::path::absolute(env::var_os("GIT_DIR")?).ok()?;
        let root = match env::var_os("GIT_WORK_TREE") {
            Some(root) => PathBuf::from(root),
            None => {
                let mut command = Command::new("git");
                let output = command.args(["rev-parse", "--show-toplevel"]).output();
                to_path(output.ok()?.stdout.strip_suffix(b"\n")?)
            }
        };

        Some(Self {
            root: root.canonicalize().ok()?,
            git_directory: Some(git_directory),
        })
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Fails unless git runs, and takes this working tree for the one of its repository.
    pub(super) fn check_root(&self) -> Result<(), GitError> {
        let printed = self.run(["rev-parse", "--show-toplevel"])?;
        let root = to_path(printed.trim_suffix(b"\n"));
        if root.canonicalize().is_ok_and(|root| root == self.root) {
            return Ok(());
        }
        Err(GitError::OtherRoot(self.root.clone()))
    }

    /// Runs git, and returns its output.
    pub(super) fn run(
        &self,
        arguments: impl IntoIterator<Item = impl AsRef<OsStr>>,
    ) -> Result<Vec<u8>, GitError> {
        let output = self.execute(arguments)?;
        if !output.status.success() {
            return Err(self.to_error(&output));
        }
        Ok(output.stdout)
    }

    /// Runs a command that says "no" with exit status 1, and returns its output if it says "yes".
    pub(super) fn ask(&self, arguments: &[&str]) -> Result<Option<String>, GitError> {
        let output = self.execute(arguments)?;
        match output.status.code() {
            Some(0) => Ok(Some(
                String::from_utf8_lossy(&output.stdout).trim().to_owned(),
            )),
            Some(1) => Ok(None),
            Some(_) | None => Err(self.to_error(&output)),
        }
    }

    fn execute(
        &self,
        arguments: impl IntoIterator<Item = impl AsRef<OsStr>>,
    ) -> Result<Output, GitError> {
        let mut command = Command::new("git");
        for variable in IGNORED_VARIABLES {
            command.env_remove(variable);
        }
        if let Some(git_directory) = &self.git_directory {
            command.env("GIT_DIR", git_directory);
            command.env("GIT_WORK_TREE", &self.root);
        }

        // Run at the root. In a subdirectory, git could obey the configuration of a bare repository that a
        // pull request has put there.
        command
            .current_dir(&self.root)
            .args(["--no-optional-locks", "--literal-pathspecs"])
            .args(arguments)
            .output()
            .map_err(|cause| GitError::CannotRun {
                root: self.root.clone(),
                cause,
            })
    }

    fn to_error(&self, output: &Output) -> GitError {
        let printed = String::from_utf8_lossy(&output.stderr);
        let mut message = Vec::from_iter(printed.split_whitespace()).join(" ");
        if message.is_empty() {
            message = output.status.to_string();
        }

        GitError::Failed {
            root: self.root.clone(),
            message,
        }
    }
}

/// Splits the output of a command with `-z`.
pub(super) fn split_records(output: &[u8]) -> impl Iterator<Item = &[u8]> {
    let records = output.split(|byte| *byte == 0);
    records.filter(|record| !record.is_empty())
}

pub(super) fn to_path(bytes: &[u8]) -> PathBuf {
    PathBuf::from(OsStr::from_bytes(bytes))
}
