//! Raises the open-file limit of the hook process, while its commands keep the original limit.

use std::fs;
use std::sync::OnceLock;

use nix::sys::resource::{Resource, getrlimit, rlim_t, setrlimit};

/// The number of file descriptors reserved for a spawn and for concurrent file writes. The original
/// limit is restored during a spawn only if it leaves this many descriptors free.
const SPARE: rlim_t = 256;

/// The soft limit before it was raised.
static ORIGINAL: OnceLock<rlim_t> = OnceLock::new();

/// Raises the soft limit on open files to the hard limit, and remembers the original for child processes.
pub(crate) fn raise_open_files() {
    if let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE)
        && soft < hard
    {
        ORIGINAL.get_or_init(|| soft);
        crate::limits::raise_open_files();
    }
}

/// Calls `spawn` under the original open-file limit, because a high limit harms some programs: `select` fails above
/// 1024 descriptors, and closing every possible descriptor is slow.
///
/// The limit of this process is lowered temporarily, if enough descriptors are free. (`pre_exec` would need unsafe code, and
/// a wrapper program would hide spawn errors.) Calls cannot race, because all commands are spawned on one thread.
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
