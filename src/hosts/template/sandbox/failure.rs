//! The resource limits and errors of the child process that renders templates.

use std::io;
use std::time::Duration;

use crate::engine::RenderError;

/// The CPU time limit per template. A wall-clock limit would fail a healthy template on a busy host.
pub(super) const CPU_TIME_MAX: Duration = Duration::from_secs(4);

/// The CPU time limit for all templates of a hook together.
pub(super) const JOB_CPU_TIME_MAX: Duration = Duration::from_secs(8);

/// The limit on the rendered files of a hook together, in bytes.
pub const OUTPUT_BYTES_MAX: usize = 64 << 20;

/// The limit on a child process's heap and stack together, in bytes.
pub(super) const MEMORY_BYTES_MAX: u64 = 512 << 20;

#[derive(Debug, thiserror::Error)]
pub enum SandboxError {
    /// The template engine rejected a template or a `vars` document.
    #[error(transparent)]
    Template(#[from] RenderError),
    /// The named template exceeded a limit or crashed the child process.
    #[error("{0}: {1}")]
    Runaway(String, Runaway),
    /// A failure of the host rather than of a template, so a retry may succeed.
    #[error("the process that renders templates has failed: {0}")]
    Unavailable(#[from] io::Error),
    #[error("the rendering was cancelled")]
    Cancelled,
}

/// The limit that a template exceeded, or the crash that it caused.
#[derive(Debug, thiserror::Error)]
pub enum Runaway {
    #[error(
        "the template takes too long (more than {} s of CPU time); look for nested loops, or a value that grows in a loop",
        CPU_TIME_MAX.as_secs()
    )]
    Time,
    #[error(
        "with it, the hook's templates exceed the limit of {} s of CPU time together; split the hook",
        JOB_CPU_TIME_MAX.as_secs()
    )]
    TotalTime,
    #[error(
        "with it, the hook's rendered files exceed the limit of {} MiB together; split the hook",
        OUTPUT_BYTES_MAX >> 20
    )]
    TotalSize,
    #[error(
        "the template needs too much memory (more than {} MiB, or than this process may use); look for a value that grows in a loop",
        MEMORY_BYTES_MAX >> 20
    )]
    Memory,
    #[error(
        "its process was killed, probably because it needs too much memory for this host or unit; look for a value that grows in a loop"
    )]
    Killed,
    #[error(
        "a value is nested too deeply; look for one that contains itself, or is wrapped in a loop"
    )]
    Stack,
    #[error(
        "the template engine has crashed ({0}); simplify the template, and report this as a bug"
    )]
    Crash(String),
}

impl SandboxError {
    /// Returns whether the templates of a job have exceeded a limit together. Rendering them one by
    /// one would evade that limit.
    pub fn is_of_whole_job(&self) -> bool {
        matches!(
            self,
            Self::Runaway(_, Runaway::TotalTime | Runaway::TotalSize)
        )
    }

    /// Returns a short description that is safe for the world-readable status line, if the error has one.
    pub fn summary(&self) -> Option<&str> {
        match self {
            Self::Template(error) => error.fail_message.as_deref(),
            Self::Runaway(_, Runaway::Time | Runaway::TotalTime) => Some("takes too long"),
            Self::Runaway(_, Runaway::TotalSize) => Some("the files are too large"),
            Self::Runaway(_, Runaway::Memory) => Some("needs too much memory"),
            Self::Runaway(_, Runaway::Killed) => Some("killed, probably needs too much memory"),
            Self::Runaway(_, Runaway::Stack) => Some("a value is nested too deeply"),
            Self::Runaway(_, Runaway::Crash(_)) | Self::Unavailable(_) | Self::Cancelled => None,
        }
    }
}
