//! Loads hooks for `etcdctl render`, and writes their rendered files to an output directory.
//!
//! The command runs on a machine that may lack the target host's users, so the `user` and `owner`
//! settings are ignored. The ownership of the hook files is not checked either.

use std::ffi::OsString;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use oxetcd_base::api::Api;
use oxetcd_base::util::user_file;
use oxetcd_hookfile::schema::file::{Hook, Problem, parse};
use oxetcd_hookfile::schema::key_hook::parse_key_hook;
use oxetcd_hookfile::schema::path_item::PathKind;
use oxetcd_hookfile::wanted::{Content, Rendered};
use oxetcd_system::host::atomic_file::{self, Attributes};
use oxetcd_system::host::target::{Missing, open_target};

use crate::hook::plan::TIMEOUT;
use crate::hook::process::command::{self, CommandSpec, Input};
use crate::hook::process::shutdown::Shutdown;

/// The permissions of a rendered file whose template sets no `mode`. A hook on a real host uses the
/// same default for a new file.
const DEFAULT_MODE: u32 = 0o644;
const DIRECTORY_MODE: u32 = 0o755;

/// A hook that `etcdctl render` has loaded from a file or a key.
pub struct CheckoutHook {
    pub hook: Hook,
    /// The directory against which the templates' relative `source` paths are resolved.
    pub directory: PathBuf,
}

/// A failure to load a hook, or to write or check its rendered files.
#[derive(Debug, thiserror::Error)]
pub enum CheckoutError {
    #[error("cannot read {0}: {1}")]
    Unreadable(String, io::Error),
    #[error("{}", format_problems(.0, .1))]
    Invalid(String, Vec<Problem>),
    /// A hook that is stored in a key is invalid. Holds the key's name and the error.
    #[error("{0}: {1}")]
    InvalidKey(String, String),
    #[error("cannot write {0}: {1}")]
    Write(PathBuf, io::Error),
    /// A template's check command failed. Holds the rendered file's path, and how the command
    /// ended.
    #[error("the check of {0} {1}")]
    Check(PathBuf, String),
}

impl CheckoutHook {
    /// Loads a hook from a YAML file. Accepts a file of any owner, whereas a host checks the owner
    /// before it runs a hook.
    pub fn from_file(path: &Path) -> Result<Self, CheckoutError> {
        let origin = path.display().to_string();
        let bytes = if path.is_file() {
            user_file::read_bytes(path, user_file::SIZE_MAX)
        } else {
            Err(io::Error::other("not a regular file"))
        };

        let text = decode(&origin, bytes)?;
        Ok(Self {
            hook: parse(&text).map_err(|problems| CheckoutError::Invalid(origin, problems))?,
            directory: path.parent().map(PathBuf::from).unwrap_or_default(),
        })
    }

    /// Parses a hook definition stored in a key.
    pub fn from_key(api: Api, key: &str, value: &[u8]) -> Result<Self, CheckoutError> {
        let hook = parse_key_hook(api, key, value)
            .map_err(|problems| CheckoutError::InvalidKey(key.to_owned(), problems.to_string()))?;
        Ok(Self {
            hook,
            directory: PathBuf::new(),
        })
    }

    /// Creates `wanted` below `root`, and returns the absolute path of each that is not absent.
    pub fn write(root: &Path, wanted: &[Rendered]) -> Result<Vec<PathBuf>, CheckoutError> {
        let mut paths = Vec::new();
        for path in wanted {
            let written = write_below(root, path);
            paths.extend(written.map_err(|error| CheckoutError::Write(path.dest.clone(), error))?);
        }
        Ok(paths)
    }

    /// Returns whether the `check` of a file lacks `{{path}}`, so that [`Self::check`] cannot run it.
    pub fn has_file_check_in_place(&self) -> bool {
        let template_checks = self.hook.templates.iter().map(|template| &template.check);
        let checks = template_checks.chain(self.hook.paths.iter().map(|item| &item.check));
        checks.flatten().any(|check| !check.names_path())
    }

    /// Runs each `check` that has `{{path}}` on its file, and stops at the first failure.
    /// `paths` is the result of [`Self::write`].
    pub async fn check(
        &self,
        name: &str,
        paths: &[PathBuf],
        hides_output: bool,
        shutdown: &Shutdown,
    ) -> Result<(), CheckoutError> {
        // Redirect the check's output, because stdout is reserved for the result of `etcdctl render`.
        let redirection = if hides_output {
            r#"exec "$@" >/dev/null 2>&1"#
        } else {
            r#"exec "$@" >&2"#
        };

        let items = self
            .hook
            .paths
            .iter()
            .filter(|item| item.kind != PathKind::Absent);
        let checks = self.hook.templates.iter().map(|template| &template.check);
        for (check, path) in checks.chain(items.map(|item| &item.check)).zip(paths) {
            let Some(check) = check.as_ref().filter(|check| check.names_path()) else {
                continue;
            };

            let mut command = check.command(&path.to_string_lossy());
            if check.is_script_of(&self.hook) {
                command.insert(1, String::from("-e"));
            }
            let shell = ["/bin/sh", "-c", redirection, "check"].map(String::from);
            let words = shell.into_iter().chain(command);
            let spec = CommandSpec {
                words: words.map(OsString::from).collect(),
                environment: self.hook.environment.clone(),
                user: None,
                json: false,
                timeout: Some(self.hook.timeout.unwrap_or(TIMEOUT)),
                stops_at_failure: false,
            };
            let input = Input {
                context: vec![("ETCD_HOOK_NAME", name.to_owned())],
                ..Input::default()
            };

            let outcome = command::run(Arc::new(spec), input, shutdown.stage.clone()).await;
            if !outcome.is_success() {
                return Err(CheckoutError::Check(path.clone(), outcome.to_string()));
            }
        }
        Ok(())
    }
}

fn decode(origin: &str, bytes: io::Result<Vec<u8>>) -> Result<String, CheckoutError> {
    let text = bytes.and_then(user_file::decode);
    text.map_err(|error| CheckoutError::Unreadable(origin.to_owned(), error))
}

/// Creates or removes a path below `root`, and returns its absolute path unless it is absent.
/// Neither `..` nor a symlink can escape `root`.
fn write_below(root: &Path, wanted: &Rendered) -> io::Result<Option<PathBuf>> {
    let missing = if wanted.content == Content::Absent {
        Missing::Tolerated
    } else {
        Missing::Created
    };
    let Some(target) = open_target(root, &wanted.dest, missing)? else {
        return Ok(None);
    };

    let is_directory = target.symlink_metadata().is_ok_and(|found| found.is_dir());
    if !is_directory {
        atomic_file::remove_if_exists(&target)?;
    } else if wanted.content != Content::Directory {
        fs::remove_dir(&*target)?;
    }

    // Drop setuid and setgid, because this copy belongs to the current user instead of `owner`.
    let mode = wanted.mode.map(|mode| mode & 0o777);
    match &wanted.content {
        Content::File(bytes) => {
            atomic_file::create(
                &target,
                &bytes[..],
                Attributes::from_mode(mode.unwrap_or(DEFAULT_MODE)),
            )?;
        }
        Content::Directory => {
            // Keep the directory writable for the current user, who has yet to fill it.
            let mode = mode.unwrap_or(DIRECTORY_MODE) | 0o700;
            fs::create_dir_all(&*target)?;
            fs::set_permissions(&*target, fs::Permissions::from_mode(mode))?;
        }
        Content::Link(link_target) => symlink(link_target, &*target)?,
        Content::Absent => return Ok(None),
    }

    let directory = fs::canonicalize(target.parent().unwrap_or(root))?;
    Ok(target.file_name().map(|name| directory.join(name)))
}

fn format_problems(origin: &str, problems: &[Problem]) -> String {
    let lines = problems.iter().map(|problem| match problem.line {
        Some(line) => format!("{origin}:{line}: {problem}"),
        None => format!("{origin}: {problem}"),
    });
    lines.collect::<Vec<_>>().join("; ")
}
