//! Keeps the most recent v2 events, so that a watch can start at a past index.

use std::sync::Arc;

use imbl::Vector;

use super::event_filter::EventFilter;
use crate::{Code, Error, Event, Interest};

/// Maximum number of events that one call of
/// [`Store::history_since`](crate::Store::history_since) examines. At this limit, the call
/// returns the index to continue from.
pub const SCAN_MAX: usize = 2_000;

/// The fixed overhead of an event in bytes, counted in addition to its keys and values.
const EVENT_BYTES: usize = 256;

/// The fixed overhead of each key in `Event::removed` in bytes, counted in addition to the key's
/// length.
const REMOVED_BYTES: usize = 40;

/// The limits of the event history. The oldest events are dropped until both limits are met, even
/// if that empties the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryLimits {
    /// Maximum number of past v2 events that are kept for watches. The default is 100,000.
    pub events: usize,
    /// Maximum total size of the events in bytes, estimated from the lengths of their keys and
    /// values.
    pub bytes: usize,
}

impl Default for HistoryLimits {
    fn default() -> Self {
        Self {
            events: 100_000,
            bytes: 64 << 20,
        }
    }
}

/// One page of results from a search of the event history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PastEvents {
    /// The matching events, oldest first.
    pub events: Vec<Arc<Event>>,
    /// The index at which to continue the search, if it stopped early and more events may match.
    pub resume_at: Option<u64>,
}

/// The recent v2 events, oldest first, kept so that a watch can start at a past index. Cloning is
/// cheap.
#[derive(Clone)]
pub(crate) struct History {
    slots: Vector<Slot>,
    limits: HistoryLimits,
    /// The estimated total size of the events, which is checked against `limits.bytes`.
    bytes: usize,
    /// The index of the newest event that was dropped; 0 if none was.
    dropped: u64,
    /// The number of events ever added to this `History`, including those dropped since.
    pub(crate) pushed: u64,
}

/// An event with its Bloom filter, which lets a search skip most non-matching events cheaply.
#[derive(Clone)]
struct Slot {
    event: Arc<Event>,
    filter: EventFilter,
}

impl History {
    /// Creates an empty history. Events up to and including the index `dropped` count as no longer
    /// available.
    pub(crate) fn new(limits: HistoryLimits, dropped: u64) -> Self {
        Self {
            slots: Vector::new(),
            limits,
            bytes: 0,
            dropped,
            pushed: 0,
        }
    }

    /// Appends an event, and drops the oldest events while the history exceeds its limits.
    pub(crate) fn push(&mut self, event: Arc<Event>) {
        self.pushed += 1;
        self.bytes += cost(&event);
        let filter = EventFilter::from_event(&event);
        self.slots.push_back(Slot { event, filter });
        while self.slots.len() > self.limits.events || self.bytes > self.limits.bytes {
            let Some(oldest) = self.slots.pop_front() else {
                break;
            };
            self.bytes -= cost(&oldest.event);
            self.dropped = oldest.event.index();
        }
    }

    pub(crate) fn limits(&self) -> HistoryLimits {
        self.limits
    }

    /// Returns the index up to which events have been dropped. A watch must start after it.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Returns the estimated total size of the events, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns all events, oldest first.
    pub(crate) fn events(&self) -> impl Iterator<Item = &Arc<Event>> {
        self.slots.iter().map(|slot| &slot.event)
    }

    /// Returns up to `limit` events that match `interest`, starting at index `since`. `index` is
    /// the store index to report in an error.
    ///
    /// # Errors
    ///
    /// [`Code::EventIndexCleared`]: events at or after index `since` may have been dropped.
    pub(crate) fn since(
        &self,
        interest: &Interest,
        since: u64,
        limit: usize,
        index: u64,
    ) -> Result<PastEvents, Error> {
        if since <= self.dropped {
            let first = self.dropped + 1;
            return Err(Error {
                code: Code::EventIndexCleared,
                cause: format!("the requested history has been cleared [{first}/{since}]"),
                index,
            });
        }

        let from = self
            .slots
            .binary_search_by_key(&since, |slot| slot.event.index())
            .unwrap_or_else(|from| from);
        let wanted = EventFilter::wanted(interest);

        let mut events = Vec::new();
        for (scanned, slot) in self.slots.focus().narrow(from..).into_iter().enumerate() {
            let resume_at = Some(slot.event.index());
            if scanned == SCAN_MAX {
                return Ok(PastEvents { events, resume_at });
            }

            if slot.filter.may_match(wanted, interest.recursive) && interest.matches(&slot.event) {
                if events.len() == limit {
                    return Ok(PastEvents { events, resume_at });
                }
                events.push(Arc::clone(&slot.event));
            }
        }

        Ok(PastEvents {
            events,
            resume_at: None,
        })
    }
}

/// Estimates the size of an event in bytes. The estimate does not depend on the allocator, so all
/// members agree on it.
pub(crate) fn cost(event: &Event) -> usize {
    let value = event.node.value.as_ref().map_or(0, |value| value.len());
    let before = event
        .prev_node
        .as_ref()
        .and_then(|node| node.value.as_ref());
    let removed = event
        .removed
        .iter()
        .map(|path| path.text().len() + REMOVED_BYTES);
    EVENT_BYTES
        + event.node.path.text().len()
        + value
        + before.map_or(0, |value| value.len())
        + removed.sum::<usize>()
}
