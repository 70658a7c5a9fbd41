//! Raises the open-file limit of the hook process, but starts hook commands with the original
//! limit.

use std::fs;
use std::sync::OnceLock;

use nix::sys::resource::{Resource, getrlimit, rlim_t, setrlimit};

/// The number of file descriptors that must stay free while a command is spawned, for the spawn
/// itself and for concurrent file writes.
///
/// This process runs with a raised open-file limit, and lowers it during a spawn so that the
/// command inherits the original limit. It skips the lowering if fewer than `SPARE` descriptors
/// would stay free.
const SPARE: rlim_t = 256;

/// The soft limit on open files that this process started with. Set only if the limit was raised.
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

/// Calls `spawn` with the open-file limit temporarily lowered to its value at startup. This process
/// runs with a raised limit. A child should not inherit that, because a high limit harms programs
/// that use `select` or close every possible descriptor.
///
/// The limit stays raised if lowering it would leave this process too few free descriptors.
///
/// The change affects the whole process, but calls cannot race, because all commands are spawned on
/// one thread. Setting the limit only in the child would need either `pre_exec`, which is unsafe,
/// or a wrapper program, which would hide spawn errors.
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
