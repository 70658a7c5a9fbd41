//! Schedules an event hook's commands. This module does no I/O and reads no clock.
//!
//! Changes of the same key are handled in order, and changes of different keys concurrently. A
//! directory's creation, removal or expiry is handled in order with the changes of the keys below
//! it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oxetcd_base::util::backoff::Backoff;
use oxetcd_client::watch::Change;

use crate::hook::plan::Rules;

/// The maximum number of waiting and running changes. At this limit, the watch stops reading events.
pub(crate) const CHANGES_MAX: usize = 1024;

/// The total size of queued changes, in bytes, at which the queue accepts no more. The last change
/// accepted may take the total above this limit.
const BYTES_MAX: usize = 8 << 20;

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

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Completion {
    /// The command succeeded for these changes. There are several if debouncing merged them.
    ///
    /// The caller must call [`Queue::settle`] to let the key's next change run.
    Handled(Vec<Item>),
    /// The command failed, and has no retries left. Holds the changes that the run covered. The
    /// caller decides whether they count as handled.
    Failed(Vec<Item>),
    /// The command failed, and runs again after this delay.
    Retry(Duration),
}

/// The waiting and running changes, in one FIFO queue per key.
pub(crate) struct Queue {
    rules: Rules,
    by_key: BTreeMap<String, VecDeque<Entry>>,
    /// The keys that have a waiting change and no running command. Each is indexed by the sequence
    /// number of its oldest change.
    ready_keys: BTreeMap<u64, String>,
    /// The number of running commands. A finished command still counts until [`Queue::settle`]
    /// removes its change.
    running: usize,
    count: usize,
    bytes: usize,
    /// The sequence number (`age`) of the next entry.
    next: u64,
}

/// One pending command run: a key's latest change, and the earlier changes that debouncing merged into it.
struct Entry {
    age: u64,
    items: Vec<Item>,
    failures: u32,
    /// The time at which the first of `items` was queued.
    since: Instant,
    not_before: Instant,
}

impl Queue {
    /// Creates an empty queue. The caller enforces the size limit by checking [`Queue::has_room`] before each push.
    pub(crate) fn new(rules: Rules) -> Self {
        Self {
            rules,
            by_key: BTreeMap::new(),
            ready_keys: BTreeMap::new(),
            running: 0,
            count: 0,
            bytes: 0,
            next: 0,
        }
    }

    pub(crate) fn has_room(&self) -> bool {
        self.count < CHANGES_MAX && self.bytes < BYTES_MAX
    }

    /// Returns whether no change is waiting or running.
    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Queues a change. With debouncing, the change may be merged with the previous queued change
    /// of the same key.
    pub(crate) fn push(&mut self, item: Item, now: Instant) {
        self.count += 1;
        self.bytes += item.change.json.len();

        let key = item.change.event.node.key.clone();
        let debounce = self.rules.debounce;
        let entries = self.by_key.entry(key.clone()).or_default();
        let is_last_unstarted = entries.back().is_some_and(|last| {
            let awaits_first_attempt =
                self.ready_keys.contains_key(&last.age) && last.failures == 0;
            awaits_first_attempt || entries.len() > 1
        });
        if let Some(last) = entries.back_mut()
            && is_last_unstarted
            && !debounce.is_zero()
            && !(last.is_of_directory() || is_of_directory(&item.change))
        {
            last.items.push(item);
            last.not_before = (now + debounce).min(last.since + debounce * DEBOUNCES_MAX);
            return;
        }

        let age = self.next;
        self.next += 1;
        if entries.is_empty() {
            self.ready_keys.insert(age, key);
        }
        entries.push_back(Entry {
            age,
            items: vec![item],
            failures: 0,
            since: now,
            not_before: now + debounce,
        });
    }

    /// Returns the next due job and counts it as running, unless the concurrency limit is reached.
    pub(crate) fn start(&mut self, now: Instant) -> Option<Job> {
        if self.running >= self.rules.concurrency {
            return None;
        }

        let (key, entry) = self
            .list_ready()
            .find(|(key, entry)| entry.not_before <= now && !self.is_behind(key, entry))?;
        let age = entry.age;
        let job = Job {
            change: Arc::clone(&entry.items.last()?.change),
            failures: entry.failures,
            key: key.clone(),
        };

        self.ready_keys.remove(&age);
        self.running += 1;
        Some(job)
    }

    /// Returns the time at which the next debounce or retry delay ends. Returns `None` if no change
    /// is delayed, or if the concurrency limit is reached.
    pub(crate) fn due_at(&self, now: Instant) -> Option<Instant> {
        if self.running >= self.rules.concurrency {
            return None;
        }

        self.list_ready()
            .map(|(_, entry)| entry.not_before)
            .filter(|at| *at > now)
            .min()
    }

    /// Records the result of the command for `key`, and schedules a retry if it failed and has attempts left.
    pub(crate) fn complete(&mut self, key: &str, succeeded: bool, now: Instant) -> Completion {
        let retries = self.rules.retries;
        let Some(entry) = self.by_key.get_mut(key).and_then(VecDeque::front_mut) else {
            return Completion::Handled(Vec::new());
        };

        if succeeded {
            return Completion::Handled(entry.items.clone());
        }
        if entry.failures >= retries {
            return Completion::Failed(entry.items.clone());
        }

        let pause = Backoff::new(RETRY_AFTER, RETRY_AFTER_MAX).delay_after(entry.failures);
        entry.failures += 1;
        entry.not_before = now + pause;
        self.ready_keys.insert(entry.age, key.to_owned());
        self.running -= 1;
        Completion::Retry(pause)
    }

    /// Removes the completed change of `key`, so that the key's next change may run.
    pub(crate) fn settle(&mut self, key: &str) {
        let Some(entries) = self.by_key.get_mut(key) else {
            return;
        };

        if let Some(entry) = entries.pop_front() {
            self.running -= 1;
            self.count -= entry.items.len();
            let bytes = entry.items.iter().map(|item| item.change.json.len());
            self.bytes -= bytes.sum::<usize>();
        }

        match entries.front() {
            Some(next) => {
                self.ready_keys.insert(next.age, key.to_owned());
            }
            None => {
                self.by_key.remove(key);
            }
        }
    }

    /// Lists the ready keys with their next entries, oldest first.
    fn list_ready(&self) -> impl Iterator<Item = (&String, &Entry)> {
        let keys = self.ready_keys.values();
        keys.filter_map(|key| Some((key, self.by_key.get(key)?.front()?)))
    }

    /// Returns whether `entry` must wait for an older queued change. A change waits for changes of
    /// its parent directories. A change of a directory also waits for changes of the keys below it.
    fn is_behind(&self, key: &str, entry: &Entry) -> bool {
        let above = key.match_indices('/').skip(1).map(|(end, _)| &key[..end]);
        let is_older =
            |other: &VecDeque<Entry>| other.front().is_some_and(|front| front.age < entry.age);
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
        below.any(|(_, entries)| is_older(entries))
    }
}

impl Entry {
    fn is_of_directory(&self) -> bool {
        self.items.iter().any(|item| is_of_directory(&item.change))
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
