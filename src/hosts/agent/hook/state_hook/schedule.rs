//! Schedules the debouncing and retries of a state hook. This module does no I/O, and takes the
//! time as a parameter.
//!
//! An event only marks the hook as changed. The hook acts once nothing has changed for `wait.min`,
//! or after `wait.max` at the latest. Unless the hook sets `wait`, a whole change and a change of
//! an expiring key need no such delay. An expiring key does not end the delay of other keys. A failed
//! rendering is retried with exponential backoff, until it succeeds or a new change arrives.

use std::time::{Duration, Instant};

use oxetcd_base::util::backoff::Backoff;
use oxetcd_hookfile::loaded_units::restarts_unit;
use oxetcd_hookfile::schema::wait::Wait;

/// The delay before the first retry. It doubles with each further retry.
const RETRY_AFTER: Duration = Duration::from_secs(1);

const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

/// The shortest time between two actions on expiring keys.
const EXPIRING_GAP: Duration = Duration::from_secs(1);

/// The same for a command that restarts a unit. systemd's default start limit allows five starts in
/// 10 s, and only the setting `restart` resets that count.
const RESTARTING_GAP: Duration = Duration::from_millis(2500);

/// The debounce state of pending changes: when the first one arrived, and when to apply them.
#[derive(Clone, Copy, Debug)]
struct Changed {
    first: Instant,
    due: Instant,
}

#[derive(Clone, Debug)]
struct Failed {
    /// The digest of the rendering error. A different error resets `tries`, and so the retry delay.
    digest: String,
    tries: u32,
    retry_at: Instant,
}

/// The keys that a rendering takes from the latest snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DueKeys {
    All,
    /// The permanent keys stay as they were last rendered, because their delay has not ended.
    Expiring,
}

/// The debounce and retry state that decides when a hook renders next.
#[derive(Clone, Debug)]
pub(super) struct Schedule {
    wait: Wait,
    /// The shortest time between two actions on expiring keys.
    expiring_gap: Duration,
    changed: Option<Changed>,
    /// The time at which a pending change of an expiring key is due. Further changes do not delay it.
    expiring_due: Option<Instant>,
    /// The time at which the hook last began to act on an expiring key.
    expiring_begun: Option<Instant>,
    failed: Option<Failed>,
}

impl Schedule {
    pub(crate) fn new(wait: Wait, command: &[String]) -> Self {
        let expiring_gap = if restarts_unit(command) {
            RESTARTING_GAP
        } else {
            EXPIRING_GAP
        };

        Self {
            wait,
            expiring_gap,
            changed: None,
            expiring_due: None,
            expiring_begun: None,
            failed: None,
        }
    }

    /// Records a change of the keys or files, and schedules a rendering after the debounce delay.
    pub(super) fn mark_changed(&mut self, now: Instant) {
        let first = self.changed.map_or(now, |changed| changed.first);
        let due = (now + self.wait.min).min(first + self.wait.max);
        self.changed = Some(Changed { first, due });
    }

    /// Records a change of an expiring key. The hook acts at once, but at most once in each gap.
    pub(super) fn mark_expiring(&mut self, now: Instant) {
        let due = self
            .expiring_begun
            .map_or(now, |begun| now.max(begun + self.expiring_gap));
        self.expiring_due.get_or_insert(due);
    }

    /// Ends the debounce delay of the pending changes, because they are known to be whole.
    pub(super) fn mark_whole(&mut self, now: Instant) {
        if self.changed.is_some() {
            self.mark_unknown(now);
        }
    }

    /// Schedules an immediate attempt to render the files. Used when the hook may have missed key
    /// changes.
    pub(super) fn mark_unknown(&mut self, now: Instant) {
        self.changed = Some(Changed {
            first: now,
            due: now,
        });
    }

    /// Schedules an immediate attempt when the cluster asks the hook to reread its keys. Does
    /// nothing if a change is already being debounced.
    pub(super) fn mark_probed(&mut self, now: Instant) {
        if self.changed.is_none() {
            self.mark_unknown(now);
        }
    }

    /// Returns the time of the next attempt; none if there is nothing to do.
    pub(crate) fn due_at(&self) -> Option<Instant> {
        let times = [self.find_full_due(), self.expiring_due];
        times.into_iter().flatten().min()
    }

    /// Returns the time of the next attempt with all keys. A retry does not end the delay of a change.
    fn find_full_due(&self) -> Option<Instant> {
        let changed = self.changed.map(|changed| changed.due);
        changed.or(self.failed.as_ref().map(|failed| failed.retry_at))
    }

    /// Returns the keys that are due to be rendered, if any, and resets their debounce state.
    pub(super) fn begin(&mut self, now: Instant) -> Option<DueKeys> {
        if self.due_at()? > now {
            return None;
        }

        if self.expiring_due.take().is_some() {
            self.expiring_begun = Some(now);
        }
        if self.find_full_due().is_none_or(|due| due > now) {
            return Some(DueKeys::Expiring);
        }

        self.changed = None;
        Some(DueKeys::All)
    }

    /// Records a successful attempt, which cancels any pending retry.
    pub(crate) fn succeed(&mut self) {
        self.failed = None;
    }

    /// Records that rendering failed. `digest` identifies the error. Returns the number of
    /// consecutive failures with that error, and the delay before the retry.
    pub(crate) fn fail(&mut self, digest: &str, now: Instant) -> (u32, Duration) {
        let before = self.failed.take().filter(|failed| failed.digest == digest);
        let tries = before.map_or(0, |failed| failed.tries).saturating_add(1);
        let delay = Backoff::new(RETRY_AFTER, RETRY_AFTER_MAX).delay_after(tries - 1);
        self.failed = Some(Failed {
            digest: digest.to_owned(),
            tries,
            retry_at: now + delay,
        });
        (tries, delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn schedule() -> (Schedule, Instant) {
        let wait = Wait {
            min: 2 * SECOND,
            max: 7 * SECOND,
        };
        (Schedule::new(wait, &[]), Instant::now())
    }

    #[test]
    fn a_burst_is_one_action_after_the_quiet_period() {
        let (mut schedule, begin) = schedule();
        assert_eq!(schedule.due_at(), None);
        for index in 0..1000 {
            schedule.mark_changed(begin + Duration::from_millis(index));
        }
        let last = begin + Duration::from_millis(999);
        assert_eq!(schedule.begin(last + SECOND), None);
        assert_eq!(schedule.due_at(), Some(last + 2 * SECOND));
        assert_eq!(schedule.begin(last + 2 * SECOND), Some(DueKeys::All));
        assert_eq!(schedule.due_at(), None);
    }

    #[test]
    fn constant_changes_wait_no_longer_than_the_maximum() {
        let (mut schedule, begin) = schedule();
        let mut now = begin;
        while schedule.begin(now).is_none() {
            schedule.mark_changed(now);
            now += SECOND;
        }
        assert_eq!(now, begin + 7 * SECOND);
    }

    #[test]
    fn expiring_keys_are_acted_on_at_once_and_then_once_in_each_gap() {
        let (mut schedule, begin) = schedule();
        let mut actions = Vec::new();
        for millis in (0..2500).step_by(50) {
            let now = begin + Duration::from_millis(millis);
            schedule.mark_expiring(now);
            // A plain write beside them delays no action.
            schedule.mark_changed(now);
            if schedule.begin(now).is_some() {
                actions.push(millis);
            }
        }
        assert_eq!(actions, [0, 1000, 2000]);
        assert_eq!(schedule.due_at(), Some(begin + 3 * SECOND));
    }

    #[test]
    fn neither_an_expiring_key_nor_a_retry_ends_the_delay_of_plain_writes() {
        let (mut schedule, begin) = schedule();
        schedule.fail("a", begin);
        schedule.mark_changed(begin);
        schedule.mark_expiring(begin);

        assert_eq!(schedule.begin(begin), Some(DueKeys::Expiring));
        assert_eq!(schedule.begin(begin + SECOND), None);
        assert_eq!(schedule.begin(begin + 2 * SECOND), Some(DueKeys::All));
    }

    #[test]
    fn a_whole_change_ends_the_delay_unless_it_is_already_rendered() {
        let (mut schedule, begin) = schedule();
        schedule.mark_changed(begin);
        schedule.mark_whole(begin);
        assert_eq!(schedule.begin(begin), Some(DueKeys::All));

        schedule.mark_whole(begin);
        assert_eq!(schedule.due_at(), None);
    }

    #[test]
    fn a_failure_is_retried_with_growing_delays_until_it_succeeds() {
        let (mut schedule, mut now) = schedule();
        schedule.mark_unknown(now);
        for (tries, delay) in [
            (1, 1),
            (2, 2),
            (3, 4),
            (4, 8),
            (5, 16),
            (6, 32),
            (7, 60),
            (8, 60),
        ] {
            assert_eq!(schedule.begin(now), Some(DueKeys::All));
            assert_eq!(schedule.fail("a", now), (tries, delay * SECOND));
            assert_eq!(
                schedule.begin(now + delay * SECOND - Duration::from_millis(1)),
                None
            );
            now += delay * SECOND;
        }
        assert_eq!(schedule.begin(now), Some(DueKeys::All));
        schedule.succeed();
        assert_eq!(schedule.due_at(), None);
    }

    #[test]
    fn a_change_ends_the_delay_only_if_there_is_something_else_to_do() {
        let (mut schedule, begin) = schedule();
        schedule.mark_unknown(begin);
        assert_eq!(schedule.begin(begin), Some(DueKeys::All));
        for _ in 0..6 {
            schedule.fail("a", begin);
        }
        schedule.mark_changed(begin + SECOND);
        let due = begin + 3 * SECOND;
        assert_eq!(schedule.begin(due), Some(DueKeys::All));
        assert_eq!(schedule.due_at(), Some(begin + 32 * SECOND));
        assert_eq!(schedule.fail("b", due), (1, SECOND));
    }
}
