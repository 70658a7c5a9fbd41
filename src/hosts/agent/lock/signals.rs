//! Handlers for the signals that would end or stop this process.

use std::future::poll_fn;
use std::task::Poll;

use nix::libc::{SIGRTMAX, SIGRTMIN};
use nix::sys::signal::Signal::{self, *};
use tokio::signal::unix::{self, SignalKind};

use super::LockError;

/// The signals that terminate a process by default. The list omits SIGPIPE, which this process
/// ignores, and fault signals such as SIGSEGV.
const FATAL: [Signal; 16] = [
    SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SIGALRM, SIGVTALRM, SIGPROF, SIGXCPU,
    SIGXFSZ, SIGIO, SIGPWR, SIGABRT, SIGTRAP, SIGSYS,
];

#[derive(Default)]
pub struct Signals {
    streams: Vec<(Signal, unix::Signal)>,
    /// Whether SIGTERM has arrived.
    pub is_terminating: bool,
}

impl Signals {
    /// Handles all fatal signals from now on. Real-time signals are reported as SIGTERM.
    pub fn fatal() -> Result<Self, LockError> {
        let mut signals = Self::of(&FATAL)?;
        signals.add(SIGRTMIN()..=SIGRTMAX())?;
        Ok(signals)
    }

    /// Handles SIGINT and SIGTERM from now on. Other signals keep their inherited disposition, so `nohup` still works.
    pub fn interrupts() -> Result<Self, LockError> {
        Self::of(&[SIGINT, SIGTERM])
    }

    /// Handles the `listed` signals from now on.
    pub fn of(listed: &[Signal]) -> Result<Self, LockError> {
        let mut signals = Self::default();
        signals.add(listed.iter().map(|signal| *signal as i32))?;
        Ok(signals)
    }

    /// Adds handlers for `SIGWINCH`, `SIGCHLD` and the terminal's job control signals. Called just
    /// before the command starts.
    pub(super) fn add_job_control(&mut self) -> Result<(), LockError> {
        self.add([SIGTSTP, SIGTTIN, SIGTTOU, SIGWINCH, SIGCHLD].map(|signal| signal as i32))
    }

    fn add(&mut self, numbers: impl IntoIterator<Item = i32>) -> Result<(), LockError> {
        for number in numbers {
            match (
                Signal::try_from(number),
                unix::signal(SignalKind::from_raw(number)),
            ) {
                (signal, Ok(stream)) => self.streams.push((signal.unwrap_or(SIGTERM), stream)),
                (Ok(signal), Err(error)) => {
                    return Err(LockError::Signal(signal, error));
                }
                // Ignore a failure to install the handler for a real-time signal, because CPU
                // emulators reserve some of those signals.
                (Err(_), Err(_)) => {}
            }
        }
        Ok(())
    }

    /// Waits for the next signal. Cancel safe.
    pub async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            for (signal, stream) in &mut self.streams {
                if stream.poll_recv(context).is_ready() {
                    self.is_terminating |= *signal == SIGTERM;
                    return Poll::Ready(*signal);
                }
            }
            Poll::Pending
        })
        .await
    }
}
