//! The limit on open files: raised for the hooks, and unchanged for their commands.

use std::ffi::OsString;
use std::path::Path;
use std::sync::OnceLock;

use nix::sys::resource::{Resource, getrlimit, rlim_t};

/// Sets a limit between fork and exec, which otherwise needs unsafe code. Part of util-linux, like `setpriv`.
const PRLIMIT: &str = "/usr/bin/prlimit";

/// The soft limit before it was raised.
static ORIGINAL: OnceLock<rlim_t> = OnceLock::new();

/// Raises the soft limit of this process to the hard one.
pub(crate) fn raise_open_files() {
    if let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE)
        && soft < hard
    {
        ORIGINAL.get_or_init(|| soft);
        crate::limits::raise_open_files();
    }
}

/// Returns the words that run a command with the original limit: `select` breaks above 1024 descriptors, and some programs
/// close every possible one.
pub(super) fn restoring_prefix() -> Vec<OsString> {
    match ORIGINAL.get() {
        Some(soft) if Path::new(PRLIMIT).exists() => vec![
            PRLIMIT.into(),
            format!("--nofile={soft}:").into(),
            "--".into(),
        ],
        _ => Vec::new(),
    }
}
