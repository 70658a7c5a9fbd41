//! Makes the command's process group the terminal's foreground group, so that interactive commands
//! work under a lock.

use std::fs::File;
use std::io::{IsTerminal, stdin};
use std::os::unix::fs::FileTypeExt;

use nix::sys::signal::{SigSet, Signal, killpg};
use nix::unistd::{Pid, getpgrp, tcgetpgrp, tcsetpgrp};

/// A handle to the controlling terminal. Dropping it takes the foreground back from the command
/// that runs under the lock.
pub(super) struct Terminal {
    device: File,
    command: Pid,
}

impl Terminal {
    /// Opens the controlling terminal, if any, and blocks SIGTTOU. Spawn the command before calling
    /// this, so that the command does not inherit the signal mask.
    pub(super) fn open(command: Pid) -> Option<Self> {
        let device = File::open("/dev/tty").ok()?;
        // Block SIGTTOU, so that this process can print messages and reclaim the terminal from the background.
        SigSet::from(Signal::SIGTTOU).thread_block().ok()?;

        let terminal = Self { device, command };
        // Give the command the terminal now, unless another process may need it. In that case, the
        // command gets the terminal only when it tries to use it.
        if !may_be_shared() {
            terminal.lend();
        }
        Some(terminal)
    }

    /// Makes the command the terminal's foreground process group. Returns `false` if another shell job is in the foreground.
    pub(super) fn lend(&self) -> bool {
        let is_foreground = self.is_lent() || self.pass(getpgrp(), self.command);
        // Send SIGCONT, because the command may have been stopped for using the terminal from the background.
        is_foreground && killpg(self.command, Signal::SIGCONT).is_ok()
    }

    /// Returns whether the command is the terminal's foreground process group.
    pub(super) fn is_lent(&self) -> bool {
        tcgetpgrp(&self.device) == Ok(self.command)
    }

    /// Moves this process's group back to the foreground, and resumes any of its processes that were stopped.
    pub(super) fn reclaim(&self) {
        if self.pass(self.command, getpgrp()) {
            let _ = killpg(getpgrp(), Signal::SIGCONT);
        }
    }

    fn pass(&self, from: Pid, to: Pid) -> bool {
        tcgetpgrp(&self.device) == Ok(from) && tcsetpgrp(&self.device, to).is_ok()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.reclaim();
    }
}

/// Returns whether another process in this shell job may need the terminal. That is assumed in two
/// cases:
///
/// - Stdout is a pipe, which may lead to a pager.
/// - Stdin is a device such as `/dev/null`, as when a script starts this process with `&`.
fn may_be_shared() -> bool {
    let kind = |path| std::fs::metadata(path).map(|metadata| metadata.file_type());
    kind("/dev/stdout").is_ok_and(|kind| kind.is_fifo())
        || !stdin().is_terminal() && kind("/dev/stdin").is_ok_and(|kind| kind.is_char_device())
}
