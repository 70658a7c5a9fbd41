//! The progress line during a run, on a terminal only.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::client::Shared;
use crate::frame::terminal::progress::Progress;

/// The time between two updates.
pub(super) const PERIOD: Duration = Duration::from_millis(500);

/// The progress line.
pub(super) struct Line {
    progress: Progress,
    done: u64,
    at: Duration,
}

impl Line {
    pub(super) fn new() -> Self {
        Self {
            progress: Progress::new(),
            done: 0,
            at: Duration::ZERO,
        }
    }

    /// Show the number of requests, and the rate since the last update.
    pub(super) fn show(&mut self, shared: &Shared) {
        let done = shared.done.load(Ordering::Relaxed);
        let failed = shared.failed.load(Ordering::Relaxed);
        let at = shared.start.elapsed();
        #[expect(clippy::cast_precision_loss, reason = "shown to three digits")]
        let rate = (done - self.done) as f64 / (at - self.at).as_secs_f64().max(1e-9);
        (self.done, self.at) = (done, at);
        self.progress.show(&format!(
            "{:6.1} s  {done:>10} done  {rate:>9.0} /s  {failed} failed",
            at.as_secs_f64()
        ));
    }

    /// Clear the line.
    pub(super) fn clear(&self) {
        self.progress.clear();
    }
}
