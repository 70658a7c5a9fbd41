//! Graceful shutdown on SIGINT and SIGTERM, escalating in stages.

use std::io;
use std::time::Duration;

use tokio::sync::watch;

use crate::hook::status::notify;
use crate::lock::Signals;

/// The time that a command has to exit after SIGTERM, before it gets SIGKILL.
pub(super) const KILL_AFTER: Duration = Duration::from_secs(5);

/// The time that running commands have to finish at shutdown, if no timeout is configured.
const GRACE: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    Running,
    /// The hook was removed or replaced. It finishes its current change, including any rollback, but starts no new change.
    Retiring,
    /// No new commands start, but running commands may finish.
    Stopping,
    /// Running commands get SIGTERM.
    Terminating,
    /// Running commands get SIGKILL.
    Killing,
}

/// A handle to the signal listener, which publishes the current shutdown stage.
pub struct Shutdown {
    grace: watch::Sender<Duration>,
    pub(crate) stage: watch::Receiver<Stage>,
}

impl Shutdown {
    /// Starts listening for SIGINT and SIGTERM. Must be called in a Tokio runtime.
    ///
    /// - At the first signal, no more commands are started.
    /// - After the grace period, running commands get SIGTERM.
    /// - After a further [`KILL_AFTER`], they get SIGKILL.
    ///
    /// Each additional signal skips the current wait.
    ///
    /// # Errors
    ///
    /// The system's error if a signal handler cannot be installed.
    pub fn listen() -> io::Result<Self> {
        let mut signals = Signals::interrupts().map_err(io::Error::other)?;
        let (grace, grace_of_task) = watch::channel(GRACE);
        let (sender, stage) = watch::channel(Stage::Running);

        tokio::spawn(async move {
            signals.next().await;
            notify::send_stopping();
            sender.send_replace(Stage::Stopping);

            let grace = *grace_of_task.borrow();
            for (limit, next) in [(grace, Stage::Terminating), (KILL_AFTER, Stage::Killing)] {
                // Advance to the next stage at the next signal or at the timeout, whichever comes
                // first.
                let _ = tokio::time::timeout(limit, signals.next()).await;
                sender.send_replace(next);
            }

            // Keep the sender alive forever, so that receivers never see a closed channel.
            std::future::pending::<()>().await;
        });
        Ok(Self { grace, stage })
    }

    /// Waits for the first shutdown signal.
    pub async fn requested(&self) {
        let mut stage = self.stage.clone();
        let _ = stage.wait_for(|stage| *stage >= Stage::Stopping).await;
    }

    /// Sets the shutdown grace period to the longest of `timeouts`. Leaves it unchanged if there are none.
    pub fn set_grace(&self, timeouts: impl Iterator<Item = Duration>) {
        if let Some(longest) = timeouts.max() {
            self.grace.send_replace(longest);
        }
    }
}

/// Awaits `work`. Returns `None` if `stage` reaches `last` first.
pub(crate) async fn run_until<T>(
    mut stage: watch::Receiver<Stage>,
    last: Stage,
    work: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        biased;
        result = work => Some(result),
        _ = stage.wait_for(|stage| *stage >= last) => None,
    }
}
