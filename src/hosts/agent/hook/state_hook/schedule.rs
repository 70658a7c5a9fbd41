//! Schedules the debouncing and retries of a state hook. This module does no I/O, and takes the
//! time as a parameter.
//!
//! An event only marks the hook as changed. The hook acts once nothing has changed for `wait.min`,
//! or after `wait.max` at the latest. With the default times, a whole change, a change of an expiring
//! key and a new value of the hook's sole key need no such delay. An expiring key does not end the delay
//! of other keys. A failed rendering is retried with exponential backoff, until it succeeds or a new
//! change arrives.

use std::time::{Duration, Instant};

use oxetcd_base::util::backoff::Backoff;
use oxetcd_hookfile::loaded_units::{RESTART_GAP, restarts_unit};
use oxetcd_hookfile::schema::wait::Wait;

/// The delay before the first retry. It doubles with each further retry.
const RETRY_AFTER: Duration = Duration::from_secs(1);

const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

/// The shortest time between two prompt actions of one kind.
const PROMPT_GAP: Duration = Duration::from_secs(1);

/// The shortest time between two trials of the sole key, while only other keys are written.
const TRIAL_GAP: Duration = Duration::from_millis(100);

/// The pacing of an action that skips the delay.
#[derive(Clone, Copy, Debug, Default)]
struct Prompt {
    is_wanted: bool,
    /// The time from which the action may begin. Further requests do not delay it.
    allowed_at: Option<Instant>,
}

impl Prompt {
    fn request(&mut self, now: Instant) {
        self.is_wanted = true;
        self.allowed_at.get_or_insert(now);
    }

    fn due_at(&self) -> Option<Instant> {
        if self.is_wanted {
            self.allowed_at
        } else {
            None
        }
    }

    /// Ends the pending request, if any, and allows the next action at `next`.
    fn serve(&mut self, next: Instant) {
        if std::mem::take(&mut self.is_wanted) {
            self.allowed_at = Some(next);
        }
    }
}

/// A rendering of the sole key that is under way. The delay goes on until that rendering is accepted.
#[derive(Clone, Copy, Debug)]
struct Trial {
    begun: Instant,
    /// Whether a change has arrived that the rendering may lack.
    is_outdated: bool,
}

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
    /// All keys, on trial: the result counts only if it reads nothing but a new value of the sole key.
    Sole,
}

/// The debounce and retry state that decides when a hook renders next.
#[derive(Clone, Debug)]
pub(super) struct Schedule {
    wait: Wait,
    /// The shortest time between two prompt actions of one kind.
    gap: Duration,
    changed: Option<Changed>,
    expiring: Prompt,
    sole: Prompt,
    trial: Option<Trial>,
    failed: Option<Failed>,
}

impl Schedule {
    pub(crate) fn new(wait: Wait, command: &[String]) -> Self {
        let gap = if restarts_unit(command) {
            RESTART_GAP
        } else {
            PROMPT_GAP
        };

        Self {
            wait,
            gap,
            changed: None,
            expiring: Prompt::default(),
            sole: Prompt::default(),
            trial: None,
            failed: None,
        }
    }

    /// Returns whether some changes skip the delay. Other times than the default apply to every change,
    /// because they are chosen to combine changes.
    pub(super) fn may_skip_delay(&self) -> bool {
        self.wait == Wait::default()
    }

    /// Records a change of the keys or files, and schedules a rendering after the debounce delay.
    pub(super) fn mark_changed(&mut self, now: Instant) {
        let first = self.changed.map_or(now, |changed| changed.first);
        let due = (now + self.wait.min).min(first + self.wait.max);
        self.changed = Some(Changed { first, due });
        self.outdate_trial();
    }

    /// Records a change of an expiring key. The hook acts at once, but at most once in each gap.
    pub(super) fn mark_expiring(&mut self, now: Instant) {
        self.expiring.request(now);
    }

    /// Records that a pending change may be a new value of the hook's sole key. If so, the hook acts at
    /// once, but at most once in each gap.
    pub(super) fn mark_sole(&mut self, now: Instant) {
        self.sole.request(now);
    }

    /// Ends the debounce delay of the pending changes, because they are known to be whole.
    pub(super) fn mark_whole(&mut self, now: Instant) {
        if self.changed.is_some() {
            self.end_delay(now);
        }
    }

    /// Schedules an immediate attempt to render the files. Used when the hook may have missed key
    /// changes.
    pub(super) fn mark_unknown(&mut self, now: Instant) {
        self.end_delay(now);
        self.outdate_trial();
    }

    /// Schedules an immediate attempt when the cluster asks the hook to reread its keys. A change that
    /// is already being debounced keeps its delay.
    pub(super) fn mark_probed(&mut self, now: Instant) {
        if self.changed.is_none() {
            self.end_delay(now);
        }
        self.outdate_trial();
    }

    fn end_delay(&mut self, now: Instant) {
        self.changed = Some(Changed {
            first: now,
            due: now,
        });
    }

    fn outdate_trial(&mut self) {
        if let Some(trial) = &mut self.trial {
            trial.is_outdated = true;
        }
    }

    /// Returns the time of the next attempt; none if there is nothing to do.
    pub(crate) fn due_at(&self) -> Option<Instant> {
        let times = [
            self.find_full_due(),
            self.expiring.due_at(),
            self.sole.due_at(),
        ];
        times.into_iter().flatten().min()
    }

    /// Returns the time of the next attempt with all keys. A retry does not end the delay of a change.
    fn find_full_due(&self) -> Option<Instant> {
        let changed = self.changed.map(|changed| changed.due);
        changed.or(self.failed.as_ref().map(|failed| failed.retry_at))
    }

    /// Returns the keys that are due to be rendered, if any, and resets their debounce state.
    pub(super) fn begin(&mut self, now: Instant) -> Option<DueKeys> {
        let is_due = |time: Option<Instant>| time.is_some_and(|time| time <= now);

        if is_due(self.find_full_due()) {
            self.changed = None;
            self.expiring.serve(now + self.gap);
            self.sole.serve(now + self.gap);
            Some(DueKeys::All)
        } else if is_due(self.sole.due_at()) {
            self.sole.serve(now + TRIAL_GAP);
            self.trial = Some(Trial {
                begun: now,
                is_outdated: false,
            });
            Some(DueKeys::Sole)
        } else if is_due(self.expiring.due_at()) {
            self.expiring.serve(now + self.gap);
            Some(DueKeys::Expiring)
        } else {
            None
        }
    }

    /// Records that a rendering has ended. If it was on trial and is accepted, it replaces the delayed one.
    pub(super) fn end_trial(&mut self, is_accepted: bool) {
        if let Some(trial) = self.trial.take()
            && is_accepted
        {
            self.sole.allowed_at = Some(trial.begun + self.gap);
            if !trial.is_outdated {
                self.changed = None;
            }
        }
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
    fn a_sole_key_is_acted_on_at_once_and_then_once_in_each_gap() {
        let (mut schedule, begin) = schedule();
        let mut actions = Vec::new();
        for millis in (0..9000).step_by(50) {
            let now = begin + Duration::from_millis(millis);
            if millis < 2500 {
                schedule.mark_changed(now);
                schedule.mark_sole(now);
            }
            if schedule.begin(now).is_some() {
                schedule.end_trial(true);
                actions.push(millis);
            }
        }
        assert_eq!(actions, [0, 1000, 2000, 3000]);
    }

    #[test]
    fn a_discarded_trial_keeps_the_delay_and_does_not_use_up_the_gap() {
        let (mut schedule, begin) = schedule();
        schedule.mark_changed(begin);
        schedule.mark_sole(begin);
        assert_eq!(schedule.begin(begin), Some(DueKeys::Sole));
        schedule.end_trial(false);
        assert_eq!(schedule.due_at(), Some(begin + 2 * SECOND));

        let later = begin + SECOND / 2;
        schedule.mark_changed(later);
        schedule.mark_sole(later);
        assert_eq!(schedule.begin(later), Some(DueKeys::Sole));
    }

    #[test]
    fn what_arrives_during_a_trial_is_rendered_afterwards() {
        for mark in [
            Schedule::mark_changed,
            Schedule::mark_probed,
            Schedule::mark_unknown,
        ] {
            let (mut schedule, begin) = schedule();
            schedule.mark_changed(begin);
            schedule.mark_sole(begin);
            assert_eq!(schedule.begin(begin), Some(DueKeys::Sole));

            mark(&mut schedule, begin);
            schedule.end_trial(true);
            assert_eq!(schedule.begin(begin + 2 * SECOND), Some(DueKeys::All));
        }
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
