//! The limit on open files: raised for the hooks, and unchanged for their commands.

use std::fs;
use std::sync::OnceLock;

use nix::sys::resource::{Resource, getrlimit, rlim_t, setrlimit};

/// The descriptors that must be free below the original limit, for a new command and for the threads that write files.
const SPARE: rlim_t = 256;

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

/// Starts a command with the original limit: `select` breaks above 1024 descriptors, and some programs close every possible one.
///
/// A call between fork and exec needs unsafe code, and a wrapper would hide why a command cannot start. So this process lowers
/// its own limit for a moment, if it has descriptors to spare. All commands start on one thread.
pub(super) fn with_original_limit<T>(spawn: impl FnOnce() -> T) -> T {
    let is_lowered = lower_limit().is_some();
    let child = spawn();
    if is_lowered {
        crate::limits::raise_open_files();
    }
    child
}

fn lower_limit() -> Option<()> {
    let original = *ORIGINAL.get()?;
    let most = usize::try_from(original.checked_sub(SPARE)?).ok()?;
    if fs::read_dir("/proc/self/fd").ok()?.nth(most).is_some() {
        return None;
    }
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).ok()?;
    setrlimit(Resource::RLIMIT_NOFILE, original, hard).ok()
}
