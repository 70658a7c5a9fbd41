//! Raises the open-file limit of the hook process, but starts hook commands with the original
//! limit.

use std::fs;
use std::sync::OnceLock;

use nix::sys::resource::{Resource, getrlimit, rlim_t, setrlimit};

/// The number of file descriptors that must stay free while the open-file limit is lowered to spawn
/// a command. The spawn itself and concurrent file writes need them.
const SPARE: rlim_t = 256;

/// The soft limit on open files that this process started with. Set only if the limit was raised.
static ORIGINAL: OnceLock<rlim_t> = OnceLock::new();

/// Raises the soft limit on open files to the hard limit, and remembers the original for child processes.
pub fn raise_open_files() {
    if let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE)
        && soft < hard
    {
        ORIGINAL.get_or_init(|| soft);
        oxetcd_system::limits::raise_open_files();
    }
}

/// Calls `spawn` with the open-file limit lowered to its value at startup, if possible. A child
/// should not inherit the raised limit, which harms programs that use `select` or close every
/// possible descriptor.
///
/// The limit applies to the whole process, so all commands must be spawned on one thread.
pub(super) fn with_original_limit<T>(spawn: impl FnOnce() -> T) -> T {
    // Lower the limit for the whole process. Lowering it only in the child would need the unsafe
    // `pre_exec`, or a wrapper program that hides spawn errors.
    let is_lowered = lower_limit().is_some();
    let child = spawn();
    if is_lowered {
        oxetcd_system::limits::raise_open_files();
    }
    child
}

fn lower_limit() -> Option<()> {
    let original = *ORIGINAL.get()?;
    let most = usize::try_from(original.checked_sub(SPARE)?).ok()?;
    // Keep the raised limit if the original would leave fewer than `SPARE` descriptors free.
    if fs::read_dir("/proc/self/fd").ok()?.nth(most).is_some() {
        return None;
    }

    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).ok()?;
    setrlimit(Resource::RLIMIT_NOFILE, original, hard).ok()
}
