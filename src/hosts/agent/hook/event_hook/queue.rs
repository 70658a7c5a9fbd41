//! Schedules an event hook's commands. This module does no I/O and reads no clock.
//!
//! Changes of the same key are handled in order, and changes of different keys concurrently. A
//! directory's creation, removal or expiry is handled in order with the changes of the keys below
//! it. A key whose command fails holds up no other key.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oxetcd_base::api::Api;
use oxetcd_base::util::backoff::Backoff;
use oxetcd_client::watch::Change;

use crate::hook::plan::Rules;

/// The total size of queued changes, in bytes, at which the watch stops reading events. The last
/// change accepted may take the total above this limit.
const BYTES_MAX: usize = 8 << 20;

/// The separate limit for the changes of failing keys, which therefore leave room for other keys.
const FAILING_BYTES_MAX: usize = 64 << 20;

/// The size that a queued change has beyond its JSON.
const CHANGE_BYTES: usize = 512;

/// The size of what remains of a change that debouncing has replaced.
const REPLACED_BYTES: usize = 32;

/// The longest time for which debouncing may postpone the command while a key keeps changing, as a
/// multiple of the debounce time.
const DEBOUNCES_MAX: u32 = 10;

/// The delay before the first retry of a failed command. It doubles with each further retry.
const RETRY_AFTER: Duration = Duration::from_secs(1);

const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

/// A queued key change for which the hook's command has yet to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Item {
    /// The v2 index or v3 revision that orders this change. A watch event has its own index. A
    /// change that was found by listing the keys is assigned a synthetic index.
    pub(crate) position: u64,
    /// The event's position among the events of its v3 revision. `None` for v2, and for a change
    /// that was found by listing the keys instead of by a watch.
    pub(crate) place: Option<u64>,
    pub(crate) change: Arc<Change>,
}

impl Item {
    /// Creates an item for a v2 event, or for a change that was detected by rereading the keys.
    pub(crate) fn new(position: u64, change: Arc<Change>) -> Self {
        Self {
            position,
            place: None,
            change,
        }
    }

    fn count_bytes(&self) -> usize {
        CHANGE_BYTES + self.change.json.len()
    }
}

/// The changes that one run of the command covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Covered {
    /// The change that the command gets.
    pub(crate) item: Item,
    /// The position and the place of each earlier change that debouncing has replaced with `item`.
    pub(crate) replaced: Vec<(u64, Option<u64>)>,
}

/// A change whose command is to run now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Job {
    /// The key of the change; passed to [`Queue::complete`] when the command has ended.
    pub(crate) key: String,
    pub(crate) change: Arc<Change>,
    /// The number of failed runs before this one.
    pub(crate) failures: u32,
}

/// The result of one run of the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Attempt {
    Succeeded,
    Failed,
    /// The command has failed, and must not run again for this change.
    FailedForGood,
}

/// What becomes of a change after a run. Unless the command runs again, the caller must call
/// [`Queue::settle`] to let the key's next change run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Completion {
    Handled(Covered),
    /// The command failed, and has no retries left.
    Failed(Covered),
    /// The command failed, and runs again after this delay.
    Retry(Duration),
}

/// The waiting and running changes, in one FIFO queue per key.
pub(crate) struct Queue {
    rules: Rules,
    api: Api,
    by_key: BTreeMap<String, KeyQueue>,
    schedule: Schedule,
    /// The number of running commands. A finished command still counts until [`Queue::settle`]
    /// removes its change.
    running: usize,
    /// The size of all queued changes.
    bytes: usize,
    /// The part of `bytes` that belongs to failing keys.
    failing_bytes: usize,
    /// The sequence number (`age`) of the next entry.
    next: u64,
    /// The shortest time between the starts of two commands.
    gap: Duration,
    /// The end of the gap after the last start.
    gap_ends_at: Option<Instant>,
}

/// The queued changes of one key.
#[derive(Default)]
struct KeyQueue {
    entries: VecDeque<Entry>,
    bytes: usize,
    /// Whether the last run for this key has failed, and another one is to follow.
    is_failing: bool,
    /// The index of the last change that [`Queue::take_held_up`] has returned.
    listed: u64,
    /// The index of the change that has ended the retries of all earlier ones.
    corrected_at: u64,
}

/// One pending run of the command.
struct Entry {
    age: u64,
    covered: Covered,
    is_started: bool,
    /// Whether the last run has ended, so that the entry only waits for [`Queue::settle`].
    is_completed: bool,
    failures: u32,
    /// The time at which the first of the covered changes was queued.
    since: Instant,
    not_before: Instant,
}

/// The keys that have a waiting change and no running command, each by the age of that change.
#[derive(Default)]
struct Schedule {
    /// The keys that wait for the end of a debounce time or of a retry delay.
    delayed: BTreeMap<(Instant, u64), String>,
    /// The keys that are due. The flag is true for a failing key, which thus comes last.
    due: BTreeMap<(bool, u64), String>,
}

impl Queue {
    /// Creates an empty queue. The caller enforces the size limit by checking [`Queue::has_room`] before each push.
    pub(crate) fn new(rules: Rules, api: Api) -> Self {
        Self {
            rules,
            api,
            by_key: BTreeMap::new(),
            schedule: Schedule::default(),
            running: 0,
            bytes: 0,
            failing_bytes: 0,
            next: 0,
            gap: Duration::ZERO,
            gap_ends_at: None,
        }
    }

    /// Makes the queue start at most one command in each `gap`.
    pub(crate) fn with_gap(self, gap: Duration) -> Self {
        Self { gap, ..self }
    }

    pub(crate) fn has_room(&self) -> bool {
        self.bytes - self.failing_bytes < BYTES_MAX && self.failing_bytes < FAILING_BYTES_MAX
    }

    /// Returns whether no change is waiting or running.
    pub(crate) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// Returns whether a change is waiting for its command to start.
    pub(crate) fn has_waiting(&self) -> bool {
        !self.schedule.delayed.is_empty() || !self.schedule.due.is_empty()
    }

    /// Returns whether a later change of `key` is waiting behind the oldest one.
    pub(crate) fn has_later_change(&self, key: &str) -> bool {
        let queue = self.by_key.get(key);
        queue.is_some_and(|queue| queue.entries.len() > 1)
    }

    /// Returns whether the command is running for `key`, or is yet to run for it.
    pub(super) fn is_pending(&self, key: &str) -> bool {
        let latest = self.by_key.get(key).and_then(|queue| queue.entries.back());
        latest.is_some_and(|entry| !entry.is_completed)
    }

    /// Queues a change. With debouncing, it replaces the previous change of the same key, unless
    /// the command has started for that change.
    pub(crate) fn push(&mut self, item: Item, now: Instant) {
        let key = item.change.event.node.key.clone();
        let debounce = self.rules.debounce;
        let queue = self.by_key.entry(key.clone()).or_default();
        let length = queue.entries.len();
        let mut bytes = queue.bytes + item.count_bytes();

        if let Some(last) = queue.entries.back_mut()
            && !debounce.is_zero()
            && !last.is_started
            && !(last.is_of_directory() || is_of_directory(&item.change))
        {
            let earlier = std::mem::replace(&mut last.covered.item, item);
            last.covered
                .replaced
                .push((earlier.position, earlier.place));
            bytes = bytes + REPLACED_BYTES - earlier.count_bytes();

            self.schedule.remove(last);
            last.not_before = (now + debounce).min(last.since + debounce * DEBOUNCES_MAX);
            if length == 1 {
                self.schedule.add(&key, last);
            }
        } else {
            let entry = Entry {
                age: self.next,
                covered: Covered {
                    item,
                    replaced: Vec::new(),
                },
                is_started: false,
                is_completed: false,
                failures: 0,
                since: now,
                not_before: now + debounce,
            };
            self.next += 1;
            if length == 0 {
                self.schedule.add(&key, &entry);
            }
            queue.entries.push_back(entry);
        }

        let is_failing = queue.is_failing;
        self.account(&key, bytes, is_failing);
    }

    /// Returns the next due job and counts it as running, unless the concurrency limit is reached.
    pub(crate) fn start(&mut self, now: Instant) -> Option<Job> {
        if self.running >= self.rules.concurrency {
            return None;
        }

        if self.gap_ends_at.is_some_and(|end| now < end) {
            return None;
        }
        self.gap_ends_at = None;

        self.end_delays(now);
        let mut due = self.schedule.due.iter();
        let (&rank, _) = due.find(|(_, key)| !self.is_behind(key))?;
        let key = self.schedule.due.remove(&rank)?;
        let entry = self.by_key.get_mut(&key)?.entries.front_mut()?;

        entry.is_started = true;
        if !self.gap.is_zero() {
            self.gap_ends_at = Some(now + self.gap);
        }
        self.running += 1;
        Some(Job {
            change: Arc::clone(&entry.covered.item.change),
            failures: entry.failures,
            key,
        })
    }

    /// Returns the time at which the gap, or else the next debounce or retry delay, ends. Returns `None` if no
    /// change is delayed, or if the concurrency limit is reached.
    pub(crate) fn due_at(&self) -> Option<Instant> {
        if self.running >= self.rules.concurrency {
            return None;
        }
        if self.gap_ends_at.is_some() && self.has_waiting() {
            return self.gap_ends_at;
        }
        self.schedule.delayed.keys().next().map(|(at, _)| *at)
    }

    /// Returns the changes for which the command of `key` is running.
    pub(crate) fn find_running(&self, key: &str) -> Option<&Covered> {
        Some(&self.by_key.get(key)?.entries.front()?.covered)
    }

    /// Ends the delay of each change that waits for a retry.
    pub(crate) fn retry_now(&mut self, now: Instant) {
        for (key, queue) in &mut self.by_key {
            self.schedule.hurry(key, queue, now);
        }
    }

    /// Returns the latest change of each key whose earlier change is failing, unless it was returned before.
    pub(crate) fn take_held_up(&mut self) -> Vec<Arc<Change>> {
        let mut changes = Vec::new();
        for queue in self.by_key.values_mut() {
            if queue.is_failing
                && queue.entries.len() > 1
                && let Some(latest) = queue.entries.back()
                && queue.listed != latest.index()
            {
                queue.listed = latest.index();
                changes.push(Arc::clone(&latest.covered.item.change));
            }
        }
        changes
    }

    /// Leaves each change of `key` before the correction at `index` one more run, without a delay.
    pub(crate) fn end_retries(&mut self, key: &str, index: u64, now: Instant) {
        if let Some(queue) = self.by_key.get_mut(key) {
            queue.corrected_at = index;
            self.schedule.hurry(key, queue, now);
        }
    }

    /// Returns whether a correction is waiting behind the oldest change of `key`.
    pub(crate) fn is_corrected(&self, key: &str) -> bool {
        self.by_key.get(key).is_some_and(|queue| {
            let oldest = queue.entries.front();
            oldest.is_some_and(|oldest| oldest.index() < queue.corrected_at)
        })
    }

    /// Records the result of the command for `key`, and schedules a retry if it failed and has
    /// attempts left. Returns `None` if no change of that key is queued.
    pub(crate) fn complete(
        &mut self,
        key: &str,
        attempt: Attempt,
        now: Instant,
    ) -> Option<Completion> {
        let queue = self.by_key.get_mut(key)?;
        let has_later_change = queue.entries.len() > 1;
        let entry = queue.entries.front_mut()?;

        let (completion, is_failing) = match attempt {
            Attempt::Succeeded => (Completion::Handled(entry.covered.clone()), false),
            Attempt::Failed if entry.failures < self.rules.retries => {
                let pause = Backoff::new(RETRY_AFTER, RETRY_AFTER_MAX).delay_after(entry.failures);
                entry.failures += 1;
                entry.not_before = now + pause;
                self.schedule.add(key, entry);
                self.running -= 1;
                (Completion::Retry(pause), true)
            }
            Attempt::Failed | Attempt::FailedForGood => {
                // Without retries, a failure delays nothing, so the changes keep their order.
                let is_failing = has_later_change && self.rules.retries > 0;
                (Completion::Failed(entry.covered.clone()), is_failing)
            }
        };
        entry.is_completed = !matches!(completion, Completion::Retry(_));

        let bytes = queue.bytes;
        self.account(key, bytes, is_failing);
        Some(completion)
    }

    /// Removes the completed change of `key`, so that the key's next change may run.
    pub(crate) fn settle(&mut self, key: &str) {
        let Some(queue) = self.by_key.get_mut(key) else {
            return;
        };
        let Some(Entry { covered, .. }) = queue.entries.pop_front() else {
            return;
        };
        self.running -= 1;

        if let Some(next) = queue.entries.front() {
            self.schedule.add(key, next);
        }

        let freed = covered.item.count_bytes() + covered.replaced.len() * REPLACED_BYTES;
        let bytes = queue.bytes - freed;
        let is_failing = queue.is_failing;
        let is_empty = queue.entries.is_empty();
        self.account(key, bytes, is_failing);
        if is_empty {
            self.by_key.remove(key);
        }
    }

    /// Sets the size of the changes of `key`, and the limit against which they count.
    fn account(&mut self, key: &str, bytes: usize, is_failing: bool) {
        let Some(queue) = self.by_key.get_mut(key) else {
            return;
        };

        self.bytes = self.bytes + bytes - queue.bytes;
        if queue.is_failing {
            self.failing_bytes -= queue.bytes;
        }
        if is_failing {
            self.failing_bytes += bytes;
        }

        queue.bytes = bytes;
        queue.is_failing = is_failing;
    }

    fn end_delays(&mut self, now: Instant) {
        let ended = ..=(now, u64::MAX);
        for ((_, age), key) in self.schedule.delayed.extract_if(ended, |_, _| true) {
            let is_failing = self.by_key.get(&key).is_some_and(|queue| queue.is_failing);
            self.schedule.due.insert((is_failing, age), key);
        }
    }

    /// Returns whether the oldest change of `key` must wait for an older one. A change waits for changes
    /// of its parent directories. A change of a directory also waits for changes of the keys below it.
    fn is_behind(&self, key: &str) -> bool {
        let Some(entry) = self.by_key.get(key).and_then(|queue| queue.entries.front()) else {
            return false;
        };
        let is_older = |other: &KeyQueue| {
            // A v3 key is no directory, so the keys below it need not wait for its retries.
            let is_ignored = self.api == Api::V3 && other.is_failing;
            !is_ignored
                && other
                    .entries
                    .front()
                    .is_some_and(|front| front.age < entry.age)
        };

        let above = key.match_indices('/').skip(1).map(|(end, _)| &key[..end]);
        if above
            .filter_map(|directory| self.by_key.get(directory))
            .any(is_older)
        {
            return true;
        }

        if !entry.is_of_directory() {
            return false;
        }

        let mut below = self.by_key.range(to_range_below(key));
        below.any(|(_, queue)| is_older(queue))
    }
}

impl Schedule {
    fn add(&mut self, key: &str, entry: &Entry) {
        let rank = (entry.not_before, entry.age);
        self.delayed.insert(rank, key.to_owned());
    }

    /// Ends the delay of the oldest change in `queue`, if that waits for a retry.
    fn hurry(&mut self, key: &str, queue: &mut KeyQueue, now: Instant) {
        if let Some(entry) = queue.entries.front_mut()
            && entry.failures > 0
            && self.remove(entry)
        {
            entry.not_before = now;
            self.add(key, entry);
        }
    }

    /// Removes `entry`, and returns whether it was scheduled.
    fn remove(&mut self, entry: &Entry) -> bool {
        self.delayed
            .remove(&(entry.not_before, entry.age))
            .is_some()
            || self.due.remove(&(false, entry.age)).is_some()
            || self.due.remove(&(true, entry.age)).is_some()
    }
}

impl Entry {
    fn index(&self) -> u64 {
        self.covered.item.change.event.node.modified_index
    }

    fn is_of_directory(&self) -> bool {
        is_of_directory(&self.covered.item.change)
    }
}

fn is_of_directory(change: &Change) -> bool {
    let event = &change.event;
    event.node.dir || event.prev_node.as_ref().is_some_and(|node| node.dir)
}

/// Returns the range of the keys below `directory`.
pub(super) fn to_range_below(directory: &str) -> Range<String> {
    // The character after `/` is `0`.
    let directory = directory.trim_end_matches('/');
    format!("{directory}/")..format!("{directory}0")
}
