//! Runs the lock holder's command in its own process group, and terminates the group if the lock is
//! lost or the host is drained.

use std::io::Write;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::prctl::set_child_subreaper;
use nix::sys::signal::Signal::{self, *};
use nix::sys::signal::killpg;
use nix::unistd::{Pid, getpgrp};
use rustix::process::{WaitOptions, wait};

use oxetcd_system::host::program::explain_error;
use oxetcd_system::host::stderr;

use super::queue::KILL_AFTER;
use super::terminal::Terminal;
use super::{LockError, Signals, clock};
use crate::drain::DrainWatch;

/// The polling interval for two events that send this process no signal:
///
/// - A child of the command that runs under the lock exits.
/// - The shell's `fg` brings this process to the foreground.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The time that the command's remaining child processes get to clean up, after SIGINT or SIGQUIT
/// has killed the command itself.
const INTERRUPT_GRACE: Duration = Duration::from_secs(2);

/// The time that the command gets to exit after a host drain has sent it SIGTERM. The lock stays
/// held during this time.
pub const DRAIN_GRACE: Duration = Duration::from_secs(30);

/// A watchdog script that kills the command's process group (`$1`) if `etcdctl` dies. The script
/// detects that as EOF on its stdin. On a normal exit, `etcdctl` first sends a line, and the script
/// exits without killing anything.
const GUARD: &str = r#"trap '' HUP INT QUIT TERM USR1 USR2; read -r line || kill -s KILL -- "-$1""#;

/// The processes whose exit ends a job.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum JobScope {
    /// The command alone, as with etcd's `lock`.
    Command,
    /// Every process in the command's process group.
    Group,
}

/// The loss of a lock.
pub struct Loss {
    pub error: LockError,
    /// The time until the lock may expire, by which its job must have ended.
    pub time_left: Duration,
}

/// The process group of the command that runs while the lock is held.
pub struct Holder {
    group: Pid,
    scope: JobScope,
    terminal: Option<Terminal>,
    guard: Option<Child>,
    /// The command's exit status, once it has ended. Other processes in its group may still be
    /// running.
    status: Option<ExitStatus>,
    /// Whether the process group was stopped for using the terminal, and is waiting to become the foreground group.
    wants_terminal: bool,
    /// Whether this process has forwarded a signal to the command's process group.
    is_signalled: bool,
    /// Whether the command died of a SIGINT that this process did not send.
    is_interrupted: bool,
    /// The time at which to terminate processes that survive an interrupt, such as a shell's background jobs.
    terminate_at: Option<Duration>,
}

impl Holder {
    /// Runs a command, waits until the processes of `scope` have exited, and returns the command's
    /// exit status. `keeping` must renew the lock, and return when that is lost.
    ///
    /// # Errors
    ///
    /// The command cannot be started, or was terminated because the lock was lost or the host was
    /// drained.
    pub async fn run(
        command: Command,
        scope: JobScope,
        keeping: impl Future<Output = Loss>,
        signals: &mut Signals,
        drain: &DrainWatch,
    ) -> Result<ExitStatus, LockError> {
        signals.add_job_control()?;
        let mut holder = Self::start(command, scope)?;

        let result = tokio::select! {
            result = holder.supervise_until_drained(signals, drain) => result,
            loss = keeping => {
                holder.terminate(loss.time_left.min(KILL_AFTER), signals).await;
                Err(loss.error)
            }
        };
        holder.finish();
        result
    }

    fn start(mut command: Command, scope: JobScope) -> Result<Self, LockError> {
        // Become the parent of the command's orphaned descendants, so that this process can reap
        // them. In a container without an init process, they would stay zombies and keep the
        // process group alive.
        let _ = set_child_subreaper(true);

        let name = command.get_program().to_owned();
        let child = command
            .process_group(0)
            .spawn()
            .map_err(|error| LockError::Start(name.clone(), explain_error(&name, None, &error)))?;

        let group = Pid::from_raw(child.id().cast_signed());
        Ok(Self {
            group,
            scope,
            terminal: Terminal::open(group),
            guard: start_guard(group),
            status: None,
            wants_terminal: false,
            is_signalled: false,
            is_interrupted: false,
            terminate_at: None,
        })
    }

    /// Waits for the command's process group to exit, and terminates the group if the host is drained.
    async fn supervise_until_drained(
        &mut self,
        signals: &mut Signals,
        drain: &DrainWatch,
    ) -> Result<ExitStatus, LockError> {
        let reason = tokio::select! {
            biased;
            status = self.supervise(signals) => return Ok(status),
            reason = drain.drained() => reason,
        };

        self.terminate(DRAIN_GRACE, signals).await;
        Err(LockError::Drained(reason))
    }

    /// Sends SIGTERM to the command's process group. Sends SIGKILL if any process remains after
    /// `grace`.
    async fn terminate(&mut self, grace: Duration, signals: &mut Signals) {
        self.scope = JobScope::Group;
        for (signal, limit) in [(SIGTERM, grace), (SIGKILL, KILL_AFTER)] {
            self.send(signal);
            if clock::timeout(limit, self.supervise(signals))
                .await
                .is_some()
            {
                break;
            }
        }
    }

    /// Forwards signals to the process group until the job has ended. Returns the command's exit status.
    async fn supervise(&mut self, signals: &mut Signals) -> ExitStatus {
        loop {
            if let Ok(signal) = tokio::time::timeout(POLL_INTERVAL, signals.next()).await {
                self.handle(signal);
            }

            self.reap();
            let is_group_empty = || killpg(self.group, None) == Err(Errno::ESRCH);
            if let Some(status) = self.status
                && (self.scope == JobScope::Command || is_group_empty())
            {
                return status;
            }

            if self.wants_terminal && self.terminal.as_ref().is_some_and(Terminal::lend) {
                self.wants_terminal = false;
            }

            if self.terminate_at.is_some_and(|time| time <= clock::now()) {
                self.terminate_at = None;
                self.send(SIGTERM);
            }
        }
    }

    fn handle(&mut self, signal: Signal) {
        if signal == SIGTSTP {
            // Refuse to suspend, because a stopped process cannot renew the lock.
            stderr::line("etcdctl: cannot suspend a command that holds a lock");
            let _ = killpg(self.group, SIGCONT);
        } else if matches!(signal, SIGTTIN | SIGTTOU) {
            self.terminal.iter().for_each(Terminal::reclaim);
        } else if signal == SIGWINCH {
            let _ = killpg(self.group, signal);
        } else if signal != SIGCHLD {
            self.send(signal);
        }
    }

    /// Reaps child processes that have exited, and handles those that were stopped by a signal.
    fn reap(&mut self) {
        while let Ok(Some((child, status))) = wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
            let to_signal = |number| Signal::try_from(number).ok();
            if let Some(signal) = status.stopping_signal().and_then(to_signal) {
                self.wants_terminal |= matches!(signal, SIGTTIN | SIGTTOU);
                if signal == SIGTSTP {
                    self.handle(signal);
                }
            } else if child.as_raw_nonzero().get() == self.group.as_raw() {
                let signal = status.terminating_signal();
                self.status = Some(ExitStatus::from_raw(status.as_raw()));
                self.is_interrupted = signal == Some(SIGINT as i32) && !self.is_signalled;
                if matches!(signal.and_then(to_signal), Some(SIGINT | SIGQUIT)) {
                    self.terminate_at = Some(clock::now() + INTERRUPT_GRACE);
                }
            }
        }
    }

    /// Sends `signal` to the process group, followed by SIGCONT so that stopped processes act on it.
    fn send(&mut self, signal: Signal) {
        self.is_signalled = true;
        let _ = killpg(self.group, signal).and_then(|()| killpg(self.group, SIGCONT));
    }

    fn finish(self) {
        if let Some(mut guard) = self.guard {
            let _ = guard.stdin.take().map(|mut pipe| pipe.write_all(b"\n"));
            let _ = guard.wait();
        }

        let had_terminal = self.terminal.is_some_and(|terminal| terminal.is_lent());
        if had_terminal && self.is_interrupted {
            // Send SIGINT to our own process group, so that a calling script stops too. Ctrl-C
            // reached only the command, which was in the terminal's foreground.
            let _ = killpg(getpgrp(), SIGINT);
        }
    }
}

fn start_guard(group: Pid) -> Option<Child> {
    Command::new("/bin/sh")
        .args(["-c", GUARD, "etcdctl-lock-guard", &group.to_string()])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()
        .inspect_err(|error| {
            stderr::line(format_args!("warning: the command will survive a SIGKILL of etcdctl: cannot start /bin/sh: {error}"));
        })
        .ok()
}
