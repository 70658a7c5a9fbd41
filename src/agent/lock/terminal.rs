//! The controlling terminal, which this process lends to the command's process group.

use std::fs::File;
use std::io::{IsTerminal, stdin};
use std::os::unix::fs::FileTypeExt;

use nix::sys::signal::{SigSet, Signal, killpg};
use nix::unistd::{Pid, getpgrp, tcgetpgrp, tcsetpgrp};

/// The terminal. Dropping it takes the foreground back.
pub(super) struct Terminal {
    device: File,
    command: Pid,
}

impl Terminal {
    /// Opens the terminal, if there is one. The command must have started, or it would inherit the signal mask.
    pub(super) fn open(command: Pid) -> Option<Self> {
        let device = File::open("/dev/tty").ok()?;
        // This lets a background process write messages and take the foreground back.
        SigSet::from(Signal::SIGTTOU).thread_block().ok()?;
        let terminal = Self { device, command };
        if !may_be_shared() {
            terminal.lend();
        }
        Some(terminal)
    }

    /// Gives the foreground to the command. Returns `false` while another job has it.
    pub(super) fn lend(&self) -> bool {
        // The command may have been stopped for using the terminal before it had the foreground.
        (self.is_lent() || self.pass(getpgrp(), self.command))
            && killpg(self.command, Signal::SIGCONT).is_ok()
    }

    /// Returns whether the command has the foreground.
    pub(super) fn is_lent(&self) -> bool {
        tcgetpgrp(&self.device) == Ok(self.command)
    }

    /// Takes the foreground back, and continues the processes of this job that wait for it.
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

/// Returns whether another process of this job may use the terminal: a pager behind a pipe, or a script that started this
/// process with `&` and so with `/dev/null` as stdin. The command then gets the foreground on its first use of it.
fn may_be_shared() -> bool {
    let kind = |path| std::fs::metadata(path).map(|metadata| metadata.file_type());
    kind("/dev/stdout").is_ok_and(|kind| kind.is_fifo())
        || !stdin().is_terminal() && kind("/dev/stdin").is_ok_and(|kind| kind.is_char_device())
}
