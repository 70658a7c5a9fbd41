//! Reads the hook files in a directory, and checks that they are safe to run.
//!
//! Whoever can edit a hook can run commands as root. The directory, its ancestors and its files
//! must therefore belong to root or the current user, and be writable by nobody else. An ancestor
//! with the sticky bit may be writable by others.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::unistd::geteuid;

use oxetcd_base::util::user_file;
use oxetcd_fleet::hook_keys::SOURCE_NAME;

use super::file::{self, Hook, Problem};
use super::locations::{SEPARATE_DIRECTORY, SHARED_DIRECTORY};
use super::misplaced::{self, EXTENSION, has_yaml_extension};

const WRITABLE_BY_OTHERS: u32 = 0o022;

/// The sticky bit. In a sticky directory, such as `/tmp`, users cannot rename each other's entries.
const STICKY: u32 = 0o1000;

/// A directory of hooks. Each hook is validated only when it is read.
pub struct HookDirectory {
    path: PathBuf,
    names: Vec<String>,
    /// The hooks that are already parsed, such as those from keys. They are also listed in `names`.
    parsed: BTreeMap<String, Hook>,
}

/// An unusable hook file or directory. Displayed as one line per problem: path, line, problem.
#[derive(Debug)]
pub struct HookError {
    path: PathBuf,
    cause: Cause,
}

#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error("cannot read it: {0}")]
    Unreadable(io::Error),
    #[error("not a regular file")]
    NotRegular,
    #[error("owned by user {0} (must be owned by {allowed})", allowed = if geteuid().is_root() { "root" } else { "root or you" })]
    Owner(u32),
    #[error("writable by other users, mode {0:04o} (must be writable by its owner only)")]
    Mode(u32),
    #[error("not a valid hook")]
    Content(Vec<Problem>),
}

impl fmt::Display for HookError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.path.display();
        let Cause::Content(problems) = &self.cause else {
            write!(f, "{path}: error: {}", self.cause)?;
            if self.is_of_foreign_directory() {
                // Giving the directory to root would lock etcd out of its certificates, and its tool would undo that.
                write!(
                    f,
                    "; leave it to its owner, and keep hooks.d, announce.d and client.conf in {SEPARATE_DIRECTORY} instead"
                )?;
            }
            return Ok(());
        };
        for (index, problem) in problems.iter().enumerate() {
            let newline = if index == 0 { "" } else { "\n" };
            let line = problem.line.map(|line| format!("{line}:"));
            let line = line.unwrap_or_default();
            write!(f, "{newline}{path}:{line} error: {problem}")?;
        }
        Ok(())
    }
}

impl HookError {
    /// Returns whether another user than root controls [`SHARED_DIRECTORY`].
    pub fn is_of_foreign_directory(&self) -> bool {
        self.path == Path::new(SHARED_DIRECTORY)
            && matches!(self.cause, Cause::Owner(_) | Cause::Mode(_))
    }

    /// Returns the first problem, for a line of a status.
    pub fn summarize(&self) -> String {
        let text = self.to_string();
        let first = text.lines().next().unwrap_or_default();
        first.replacen(" error:", "", 1)
    }
}

impl Cause {
    fn at(self, path: &Path) -> HookError {
        HookError {
            path: path.to_owned(),
            cause: self,
        }
    }
}

impl HookDirectory {
    /// Opens a hook directory, and reads the names of its hooks. Hidden files and files without the
    /// extension `.yaml` are ignored.
    ///
    /// # Errors
    ///
    /// - The directory cannot be read.
    /// - It or an ancestor is owned by someone other than root or the current user, or is writable
    ///   by other users.
    pub fn open(path: &Path) -> Result<Self, HookError> {
        check_parents(path)?;
        let names = read_names(path).map_err(|cause| cause.at(path))?;

        let path = path.to_owned();
        Ok(Self {
            path,
            names,
            parsed: BTreeMap::new(),
        })
    }

    /// Returns a directory that has only `hook`, for checking a draft. Its templates are relative to `path`.
    pub fn with_draft(path: &Path, name: &str, hook: Hook) -> Self {
        Self {
            path: path.to_owned(),
            names: vec![name.to_owned()],
            parsed: BTreeMap::from([(name.to_owned(), hook)]),
        }
    }

    /// Adds hooks defined in cluster keys. A local hook file with the same name takes precedence.
    pub fn add_key_hooks(&mut self, mut hooks: BTreeMap<String, Hook>) {
        hooks.retain(|name, hook| hook.site.is_some() || !self.names.contains(name));
        self.names.extend(hooks.keys().cloned());
        self.names.sort();
        self.names.dedup();
        self.parsed.extend(hooks);
    }

    /// Returns the sorted names of the hooks in the directory `path`. Does not check the
    /// directory's owner or permissions.
    pub fn list_names(path: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(path)? {
            let name = entry?.file_name();
            let name = name.to_string_lossy();
            if let Some(name) = name.strip_suffix(EXTENSION)
                && !name.is_empty()
                && !name.starts_with('.')
            {
                names.push(name.to_owned());
            }
        }
        names.sort();
        Ok(names)
    }

    /// Returns the directory's path as it was given to [`Self::open`].
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns whether `directory` has a file for the named hook, valid or not.
    pub fn has_file(directory: &Path, name: &str) -> bool {
        // If the directory is unreadable, assume that the file exists, so that callers do not treat
        // the hook as removed.
        let path = directory.join(format!("{name}{EXTENSION}"));
        path.try_exists().unwrap_or(true)
    }

    /// Returns metadata that changes whenever a hook's file in this directory is added, changed, replaced or removed.
    pub fn signature(directory: &Path) -> Vec<String> {
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
        let mut files: Vec<String> = entries
            .filter_map(|entry| {
                let name = entry.file_name();
                let name = name
                    .to_str()
                    .filter(|name| has_yaml_extension(name) || *name == SOURCE_NAME)?;
                let found = std::fs::metadata(entry.path()).ok()?;
                let id = found.ino();
                let changed = (found.ctime(), found.ctime_nsec());
                Some(format!("{name} {id} {changed:?} {}", found.len()))
            })
            .collect();

        // No file is read while others can write to the directory, so its repair is a change too.
        let rights = std::fs::metadata(directory).map(|found| (found.uid(), found.mode()));
        files.extend(rights.map(|rights| format!("{rights:?}")));

        files.sort();
        files
    }

    /// Warns about files that look like hooks but are ignored, for example because of the extension `.yml`.
    pub fn warn_of_misnamed(directory: &Path, print: PrintLine) {
        for warning in misplaced::list_inside(directory) {
            print(None, &format!("warning: {warning}"));
        }
    }

    /// Returns the sorted names of all hooks.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Reads and validates one hook.
    ///
    /// # Errors
    ///
    /// - The file is unreadable, not a regular file, larger than 1 MiB, or not UTF-8.
    /// - The file's owner is neither root nor the current user, or other users can write to it.
    /// - The content has [`Problem`]s.
    pub fn read(&self, name: &str) -> Result<Hook, HookError> {
        if let Some(hook) = self.parsed.get(name) {
            return Ok(hook.clone());
        }

        let path = self.path.join(format!("{name}{EXTENSION}"));
        let hook = read_text(&path).and_then(|text| file::parse(&text).map_err(Cause::Content));
        hook.map_err(|cause| HookError { path, cause })
    }
}

/// Parses a hook file, whoever owns it. The caller must not run the hook's commands.
///
/// # Errors
///
/// The file is unreadable or too large, or its content has [`Problem`]s.
pub fn read_draft(path: &Path) -> Result<Hook, HookError> {
    let text = open_regular(path).and_then(decode);
    let hook = text.and_then(|text| file::parse(&text).map_err(Cause::Content));
    hook.map_err(|cause| cause.at(path))
}

/// Checks the owner and mode of every ancestor of `path`, both as written and with symbolic links resolved.
fn check_parents(path: &Path) -> Result<(), HookError> {
    let unreadable = |error| Cause::Unreadable(error).at(path);
    let written = std::path::absolute(path).map_err(unreadable)?;
    let resolved = path.canonicalize().map_err(unreadable)?;

    // Check every ancestor directory, because renaming one would replace the files below it.
    for above in written
        .ancestors()
        .skip(1)
        .chain(resolved.ancestors().skip(1))
    {
        let found = std::fs::metadata(above).map_err(|error| Cause::Unreadable(error).at(above))?;
        if found.mode() & STICKY == 0 || !is_trusted(found.uid()) {
            check_owner_and_mode(&found).map_err(|cause| cause.at(above))?;
        }
    }
    Ok(())
}

fn is_trusted(user: u32) -> bool {
    user == 0 || user == geteuid().as_raw()
}

/// Reads a file that hooks trust, such as a template, with the same ownership and permission checks
/// as a hook file.
///
/// # Errors
///
/// The same as for [`HookDirectory::read`], except that the text is not parsed as a hook.
pub fn read_safe_text(path: &Path) -> Result<String, HookError> {
    check_parents(path)?;
    read_text(path).map_err(|cause| cause.at(path))
}

/// Checks that only root and the current user can change or replace a file.
pub fn check_private_file(path: &Path) -> Result<(), HookError> {
    check_parents(path)?;

    let metadata = std::fs::metadata(path).map_err(Cause::Unreadable);
    metadata
        .and_then(|found| check_owner_and_mode(&found))
        .map_err(|cause| cause.at(path))
}

fn read_names(path: &Path) -> Result<Vec<String>, Cause> {
    check_owner_and_mode(&std::fs::metadata(path).map_err(Cause::Unreadable)?)?;
    HookDirectory::list_names(path).map_err(Cause::Unreadable)
}

fn read_text(path: &Path) -> Result<String, Cause> {
    let file = open_regular(path)?;
    check_owner_and_mode(&file.metadata().map_err(Cause::Unreadable)?)?;
    decode(file)
}

fn open_regular(path: &Path) -> Result<File, Cause> {
    // Check the file type first, because opening a named pipe would block.
    let kind = std::fs::metadata(path).map_err(Cause::Unreadable)?;
    if !kind.is_file() {
        return Err(Cause::NotRegular);
    }

    File::open(path).map_err(Cause::Unreadable)
}

fn decode(file: File) -> Result<String, Cause> {
    // Preserve line endings, because a template passes them on to the rendered file.
    let bytes = user_file::read_bytes_from(file, user_file::SIZE_MAX);
    bytes.and_then(user_file::decode).map_err(Cause::Unreadable)
}

fn check_owner_and_mode(metadata: &Metadata) -> Result<(), Cause> {
    let owner = metadata.uid();
    let mode = metadata.mode();

    if !is_trusted(owner) {
        return Err(Cause::Owner(owner));
    }
    if mode & WRITABLE_BY_OTHERS != 0 {
        return Err(Cause::Mode(mode & 0o7777));
    }
    Ok(())
}

/// A callback that prints one log line, with the name of the hook that it concerns.
pub type PrintLine = fn(hook: Option<&str>, text: &str);

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn nobody_else_can_replace_the_directory() {
        let scratch = tempfile::tempdir().expect("a directory");
        let (above, directory) = (
            scratch.path().join("etc"),
            scratch.path().join("etc/hooks.d"),
        );
        fs::create_dir_all(&directory).expect("a directory");
        let allow =
            |mode| fs::set_permissions(&above, Permissions::from_mode(mode)).expect("changed");
        let problem = |path: &Path| {
            HookDirectory::open(path)
                .err()
                .map(|error| error.to_string())
        };
        allow(0o755);
        assert_eq!(problem(&directory), None);
        allow(0o775);
        let text = problem(&directory).expect("anyone of the group can rename it");
        assert!(
            text.starts_with(&format!(
                "{}: error: writable by other users",
                above.display()
            )),
            "{text}"
        );
        // By another path as well.
        symlink(&directory, scratch.path().join("link")).expect("a link");
        assert!(problem(&scratch.path().join("link")).is_some());
        allow(0o1777);
        assert_eq!(problem(&directory), None);
    }
}
