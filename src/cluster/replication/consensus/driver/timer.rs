//! A timerfd-based timer that wakes the driver at its next deadline.

use std::io;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// The minimum time before a newly armed timer is moved to a later deadline. Moving it costs a
/// system call, while keeping the earlier deadline risks only a spurious wakeup.
const POSTPONE_EVERY: Duration = Duration::from_millis(10);

/// A timer for the Raft driver's next deadline, which changes with almost every input.
///
/// It uses a timerfd instead of tokio's timers. Those fire a millisecond late, wake an idle thread
/// several times for a distant deadline, and cost another wakeup whenever they are reset.
pub(crate) struct Timer {
    /// The instant from which deadlines are measured.
    origin: Instant,
    file: AsyncFd<OwnedFd>,
    /// The deadline for which the timer is armed, or `None` if no deadline is pending.
    until: Option<Duration>,
    /// The time at which the timer was last armed.
    set: Duration,
}

impl Timer {
    /// Creates a timer whose deadlines are measured from `origin`. Must be called inside a tokio runtime.
    ///
    /// # Errors
    ///
    /// The timerfd cannot be created, for example because the process is out of file descriptors.
    pub(crate) fn new(origin: Instant) -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let file = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        #[expect(
            deprecated,
            reason = "unsound for what may not own its file, and an OwnedFd does"
        )]
        let file = AsyncFd::with_interest(file, Interest::READABLE)?;

        Ok(Self {
            origin,
            file,
            until: None,
            set: Duration::ZERO,
        })
    }

    /// Sleeps until `at`. It may return early, so the caller must check the time again.
    ///
    /// # Errors
    ///
    /// An error of the operating system, which is not expected for a valid timerfd.
    pub(crate) async fn sleep_until(&mut self, at: Duration) -> io::Result<()> {
        let now = self.origin.elapsed();
        let is_set = self.until.is_some_and(|until| {
            until == at || until < at && now.saturating_sub(self.set) < POSTPONE_EVERY
        });
        if !is_set {
            self.set(at.saturating_sub(now))?;
            self.until = Some(at);
            self.set = now;
        }

        // There is no need to read the timerfd, because re-arming it resets its expiration count.
        self.file.readable().await?.clear_ready();
        self.until = None;
        Ok(())
    }

    fn set(&self, pause: Duration) -> io::Result<()> {
        // Wait at least a nanosecond, because zero would disarm the timer.
        let pause = pause.max(Duration::from_nanos(1));
        let zero = Timespec::default();
        let value = Itimerspec {
            it_interval: zero,
            it_value: pause.try_into().unwrap_or(zero),
        };
        timerfd_settime(&self.file, TimerfdTimerFlags::empty(), &value)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn it_wakes_in_time_whatever_it_was_set_to_before() {
        let origin = Instant::now();
        let mut timer = Timer::new(origin).expect("a timer");
        let [early, late] = [20, 3_600_000].map(Duration::from_millis);
        let is_waiting = timeout(early / 4, timer.sleep_until(late)).await.is_err();
        assert!(is_waiting);
        for _ in 0..2 {
            timer.sleep_until(early).await.expect("it is set");
            assert!(origin.elapsed() >= early, "a time that is over is no error");
        }
        // Set to a later time at once, it may wake spuriously, but only once.
        let soon = origin.elapsed() + POSTPONE_EVERY / 2;
        let _ = timeout(Duration::ZERO, timer.sleep_until(soon)).await;
        let _ = timeout(early, timer.sleep_until(late)).await;
        let is_waiting = timeout(early, timer.sleep_until(late)).await.is_err();
        assert!(is_waiting);
    }
}
