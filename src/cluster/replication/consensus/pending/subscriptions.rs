//! Delivers v2 events to the open watches of this member. The store's [`WatcherIndex`] finds the
//! watchers of each event.
//!
//! If an event matches many long polls, they are served in batches, so that the Raft driver can
//! handle other inputs in between. A later event cannot overtake the delayed one, because a long
//! poll is unregistered at its first match.

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

use oxetcd_store::{Event, Interest, Store, WatcherIndex};

use crate::consensus::driver::wakes::{Waiter, batch_wakeups};
use crate::consensus::input::{
    Delivery, InputSender, LiveWatch, StartedWatch, WatchNotice, WatchRest, WatchTask, WatcherId,
};
use crate::consensus::metrics::Metrics;
use crate::consensus::response::Position;

/// Maximum number of past events that one history search returns. A streaming watch searches again for the rest.
const PAST_EVENTS_MAX: usize = 1_000;

/// Maximum number of undelivered events per watch. A watch that falls further behind is ended, and
/// its client resumes after the last event that it received.
const LIVE_EVENTS_MAX: usize = 1024;

/// Maximum number of long polls to which an event is delivered before the driver handles other inputs.
const SLICE: usize = 128;

/// The v2 watches of this member that wait for future events.
pub(crate) struct Subscriptions {
    index: WatcherIndex<Subscriber>,
    next_id: u64,
    inputs: InputSender,
    metrics: Arc<Metrics>,
}

struct Subscriber {
    events: mpsc::Sender<WatchNotice>,
    stream: bool,
}

impl Subscriptions {
    /// Creates an empty set of watches. When a watch is dropped, it queues its own removal through `inputs`.
    pub(crate) fn new(inputs: InputSender, metrics: Arc<Metrics>) -> Self {
        Self {
            index: WatcherIndex::default(),
            next_id: 0,
            inputs,
            metrics,
        }
    }

    /// Starts a watch. Returns the past events from index `since`, and a queue for future events.
    ///
    /// No event can slip in between, because this runs on the thread that applies log entries.
    pub(crate) fn subscribe(
        &mut self,
        store: &Store,
        position: Position,
        interest: Interest,
        stream: bool,
        since: Option<u64>,
    ) -> StartedWatch {
        let after = store.index() + 1;
        let from = since.filter(|&since| since != 0).unwrap_or(after);
        let found = search_history(store, position, &interest, stream, from);

        match found.rest {
            // Switch to live events, because the search has reached the end of the history.
            WatchRest::MoreHistory(next) if next == after => StartedWatch {
                rest: WatchRest::Live(self.add_live(interest, stream, from.max(after))),
                ..found
            },
            WatchRest::MoreHistory(_) | WatchRest::Live(_) | WatchRest::Done => found,
        }
    }

    pub(crate) fn deliver(&mut self, events: impl Iterator<Item = Arc<Event>>) {
        let mut deliveries = Vec::new();
        batch_wakeups(Waiter::Stream, || {
            deliveries.extend(events.filter_map(|event| self.send_to_streams(event)))
        });

        batch_wakeups(Waiter::LongPoll, || {
            deliveries
                .into_iter()
                .for_each(|delivery| self.send_slice(delivery))
        });
        self.publish_count();
    }

    /// Sends an event to the next batch of waiting long-poll watches.
    pub(crate) fn continue_delivery(&self, delivery: Delivery) {
        batch_wakeups(Waiter::LongPoll, || self.send_slice(delivery));
    }

    /// Wakes idle watches so that they recheck their client's permissions. Busy watches recheck with their next event.
    pub(crate) fn notify_rules_changed(&self) {
        batch_wakeups(Waiter::Stream, || {
            for Subscriber { events, .. } in self.index.subscribers() {
                if events.capacity() == events.max_capacity() {
                    // Ignore the error, because the client may have disconnected.
                    let _ = events.try_send(WatchNotice::RulesChanged);
                }
            }
        });
    }

    pub(crate) fn remove(&mut self, id: &WatcherId) {
        self.index.remove(id.number, &id.path);
        self.publish_count();
    }

    /// Ends all watches after a snapshot has replaced the store. Their clients resume from the new
    /// store's event history.
    pub(crate) fn remove_all(&mut self) {
        self.index = WatcherIndex::default();
        self.publish_count();
    }

    /// Sends an event to the matching streaming watches. Unregisters the matching long polls, and
    /// returns them as a `Delivery` for the caller to send. Returns `None` if no long poll matches.
    fn send_to_streams(&mut self, event: Arc<Event>) -> Option<Delivery> {
        let ended = self.index.extract_matches(&event, |subscriber| {
            if !subscriber.stream {
                return true;
            }

            // Drop the subscriber if its queue is full, because the client reads too slowly. The
            // client's stream ends after the events that are already queued.
            let sent = subscriber
                .events
                .try_send(WatchNotice::Event(event.clone()));
            if matches!(sent, Err(TrySendError::Full(_))) {
                self.metrics.lagged_watches.add(1);
            }
            sent.is_err()
        });

        let long_polls = ended.into_iter().filter(|subscriber| !subscriber.stream);
        let watchers: Vec<_> = long_polls.map(|subscriber| subscriber.events).collect();
        let watchers = watchers.into_iter();
        (watchers.len() > 0).then_some(Delivery { event, watchers })
    }

    fn send_slice(&self, mut delivery: Delivery) {
        for watcher in delivery.watchers.by_ref().take(SLICE) {
            // Ignore the error, because the client may have disconnected.
            let _ = watcher.try_send(WatchNotice::Event(delivery.event.clone()));
        }

        if delivery.watchers.len() > 0 {
            // Queue the delivery to the remaining watchers, so that other requests can run first.
            // If this member stops before the delivery, those clients get the event when they
            // resume their watches.
            WatchTask::Deliver(delivery).submit(&self.inputs);
        }
    }

    fn publish_count(&self) {
        self.metrics.watches.set(self.index.len() as u64);
    }

    fn add_live(&mut self, interest: Interest, stream: bool, since: u64) -> LiveWatch {
        let number = self.next_id;
        self.next_id += 1;

        // Give a long poll's channel a capacity of two, so that its single event still fits if a
        // `RulesChanged` notice is already queued.
        let (events, receiver) = mpsc::channel(if stream { LIVE_EVENTS_MAX } else { 2 });
        self.index
            .add(number, &interest, since, Subscriber { events, stream });
        self.publish_count();

        let id = WatcherId {
            number,
            path: interest.path,
        };
        LiveWatch::new((id, stream), receiver, self.inputs.clone(), since)
    }
}

/// Searches the event history for matching events, starting at index `from`.
///
/// For a streaming watch, or if no event matched, the result also has the index at which to
/// continue.
pub(crate) fn search_history(
    store: &Store,
    position: Position,
    interest: &Interest,
    stream: bool,
    from: u64,
) -> StartedWatch {
    let limit = if stream { PAST_EVENTS_MAX } else { 1 };
    let (past, rest) = match store.history_since(interest, from, limit) {
        Ok(past) if stream || past.events.is_empty() => {
            let next = past.resume_at.unwrap_or(store.index() + 1);
            (Ok(past.events), WatchRest::MoreHistory(next))
        }
        Ok(past) => (Ok(past.events), WatchRest::Done),
        Err(error) => (Err(error), WatchRest::Done),
    };

    StartedWatch {
        position,
        past,
        rest,
    }
}
