//! Executes the command of a committed entry, and keeps its response and its events.
//!
//! A long entry is executed in the background, on a clone of the store. Raft keeps running
//! meanwhile, and readers see the store as it was before the entry.

use std::sync::Arc;

use oxetcd_store::mvcc::{Operation, Reply, WatchIndex};
use oxetcd_store::{Code, Event, LogEntry, Store};

use super::metrics::Metrics;
use super::operation_counts::ApplyTimer;
use super::response::{Position, Refused, Responder, Response, V2Written, V3Written};

/// The component that executes commands. It buffers their results until they are delivered.
pub(super) struct Executor {
    pub(super) watches: Arc<WatchIndex>,
    pub(super) events: Vec<Arc<Event>>,
    pub(super) responses: Vec<Response>,
    metrics: Arc<Metrics>,
    timer: ApplyTimer,
}

/// The place of an entry in the Raft log.
#[derive(Clone, Copy)]
pub(super) struct Logged {
    pub(super) index: u64,
    pub(super) term: u64,
}

/// A long entry to execute on a background thread.
pub struct EntryJob {
    pub(super) executor: Executor,
    pub(super) store: Store,
    pub(super) entry: LogEntry,
    pub(super) logged: Logged,
    /// This member's term, for the response.
    pub(super) term: u64,
    pub(super) responder: Option<Responder>,
}

/// The store after a long entry, with the entry's response and events.
pub struct ExecutedEntry {
    executor: Executor,
    store: Store,
}

impl EntryJob {
    /// Executes the entry. Pass the result to [`Core::entry_executed`](super::core::Core::entry_executed).
    pub fn run(self) -> Box<ExecutedEntry> {
        let Self {
            mut executor,
            mut store,
            entry,
            logged,
            term,
            responder,
        } = self;
        executor.execute(&mut store, &entry, logged, term, responder);
        Box::new(ExecutedEntry { executor, store })
    }
}

impl Executor {
    pub(super) fn new(watches: Arc<WatchIndex>, metrics: Arc<Metrics>) -> Self {
        Self {
            watches,
            events: Vec::new(),
            responses: Vec::new(),
            metrics,
            timer: ApplyTimer::default(),
        }
    }

    /// Creates an executor for a background job.
    pub(super) fn fork(&self) -> Self {
        Self::new(self.watches.clone(), self.metrics.clone())
    }

    /// Takes over the response and the events of a background job, and returns the job's store.
    pub(super) fn join(&mut self, executed: ExecutedEntry) -> Store {
        self.events.extend(executed.executor.events);
        self.responses.extend(executed.executor.responses);
        executed.store
    }

    /// Applies a command to the store. If a client of this member is waiting for the write, keeps
    /// the response to send to that client.
    pub(super) fn execute(
        &mut self,
        store: &mut Store,
        entry: &LogEntry,
        logged: Logged,
        term: u64,
        responder: Option<Responder>,
    ) {
        let (author, inner) = entry.split_author();

        let v3_result = match inner {
            LogEntry::V3 { stamp, id, command } => {
                if matches!(command.operation, Operation::Maintain) {
                    self.watches.retain_before_sweep(store.keyspace());
                }
                let started = self.timer.start(&command.operation);
                let keys = store.keyspace().count();
                let result = store.apply_v3_entry(*stamp, *id, logged.term, command, author);

                let counts = &self.metrics.operations;
                if let Some(result) = &result {
                    let took = self.timer.stop(&command.operation, started);
                    counts.add_duration(&command.operation, result.is_ok(), took);
                    if let Ok(Reply::Kv(result)) = result {
                        counts.count(result);
                    } else {
                        let ended_with_lease = keys.saturating_sub(store.keyspace().count());
                        counts.deletes.add(ended_with_lease as u64);
                    }
                }
                Some(result)
            }
            LogEntry::Renewals {
                stamp,
                id,
                renewals,
            } => Some(store.apply_renewals(*stamp, *id, logged.term, renewals)),
            LogEntry::Command(_)
            | LogEntry::Raise { .. }
            | LogEntry::KeyRenewals { .. }
            | LogEntry::Permits { .. }
            | LogEntry::Hosts { .. }
            | LogEntry::Records { .. }
            | LogEntry::Decision { .. }
            | LogEntry::History { .. }
            | LogEntry::Authored { .. }
            | LogEntry::Capacity { .. }
            | LogEntry::ClientUrls { .. } => None,
        };

        if let Some(result) = v3_result {
            if let Some(Responder::V3(sender)) = responder {
                let revision = store.keyspace().revision();
                let written = result.map(|result| V3Written {
                    result,
                    revision,
                    term,
                });
                let written = written.ok_or(Refused::Unanswered);
                self.responses.push(Response::V3(sender, written));
            }
            return;
        }

        let result = store.apply_entry(entry, logged.term, &mut self.events);
        let Some(Responder::V2(sender)) = responder else {
            return;
        };

        let store_index = match &result {
            Ok(Some(outcome)) => outcome.index(),
            Err(error) => error.index,
            Ok(None) => store.index(),
        };
        let position = Position {
            index: store_index,
            raft_index: logged.index,
            raft_term: term,
        };
        let is_duplicate = matches!(
            (&result, inner),
            (Err(error), LogEntry::Command(stamped))
                if error.code == Code::InvalidField && store.has_evicted_response(&stamped.command)
        );

        let written = result.transpose().map(|result| V2Written {
            result,
            position,
            is_duplicate,
        });
        // There is no result if the store skipped the command as a duplicate. Report the outcome as
        // unknown in that case.
        let written = written.ok_or(Refused::Unanswered);
        self.responses.push(Response::V2(sender, written));
    }
}
