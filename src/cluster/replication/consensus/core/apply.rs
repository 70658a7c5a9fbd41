//! Applies committed entries to the store, then delivers responses to pending writes and events to watches.

use std::collections::VecDeque;
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};

use raft::eraftpb::{self, EntryType};
use raft::{RawNode, StateRole};
use tracing::{error, info};

use oxetcd_base::cluster::{Member, MemberId};
use oxetcd_store::mvcc::WatchIndex;
use oxetcd_store::{Command, HistoryLimits, Interest, LogEntry, Stamped, Store, codec};

use crate::consensus::adapter::raft_log::RaftLog;
use crate::consensus::applied_state::{AppliedState, RaftStatus};
use crate::consensus::change_logger::ChangeLogger;
use crate::consensus::driver::wakes::{Waiter, batch_wakeups};
use crate::consensus::executor::{EntryJob, ExecutedEntry, Executor, Logged};
use crate::consensus::input::{Delivery, LoadStore, StartedWatch, WatcherId};
use crate::consensus::pending::member_changes::{self, Changes};
use crate::consensus::pending::subscriptions::Subscriptions;
use crate::consensus::pending::writes::PendingWrites;
use crate::consensus::response::Response;
use crate::consensus::settings::{APPLY_BYTES_MAX, Settings};
use crate::wal::{Configuration, SnapshotMeta};

/// The size of a store with its current keys counted twice, as a multiple of the member's capacity,
/// above which a long entry gets no clone. A full store reaches 2, before and after a delete of every key.
const CLONED_CAPACITIES_MAX: u64 = 3;

/// The component that applies committed entries to the store. Nothing else writes to
/// `AppliedState`.
pub(crate) struct Applier {
    applied: Arc<RwLock<AppliedState>>,
    subscriptions: Subscriptions,
    pub(super) executor: Executor,
    configuration: Configuration,
    applied_index: u64,
    hash_every: u64,
    pub(super) long_entry_keys: usize,
    pub(super) capacity: Option<u64>,
    /// The committed entries that are not applied yet. They wait here while the first one is long.
    backlog: VecDeque<eraftpb::Entry>,
    background: Background,
    /// The commit index at startup. Entries up to this index are replayed from before the restart,
    /// so `logger` does not print their changes again.
    replayed_index: u64,
    logger: ChangeLogger,
}

/// The progress of the background job for the first entry of the backlog.
enum Background {
    Idle,
    Running,
    Done(Box<ExecutedEntry>),
}

#[derive(Default)]
pub(crate) struct ApplyOutcome {
    /// The number of applied log entries.
    pub(crate) entries: usize,
    /// The long entry at which the batch has stopped.
    pub(crate) job: Option<Box<EntryJob>>,
    /// The store from before a long entry.
    pub(crate) replaced: Option<Box<Store>>,
    /// The total payload size of the applied log entries.
    pub(crate) bytes: u64,
    /// Whether the member list or the Raft configuration (voters and learners) changed.
    pub(crate) members_changed: bool,
    /// The last store hash computed in this batch, as `(log index, hash)`. Members compare these
    /// hashes to detect divergence.
    pub(crate) hash: Option<(u64, u64)>,
}

impl Applier {
    /// Creates an applier. The store in `applied` must reflect the log up to `applied_index`.
    pub(crate) fn new(
        applied: Arc<RwLock<AppliedState>>,
        subscriptions: Subscriptions,
        watches: Arc<WatchIndex>,
        applied_index: u64,
        configuration: Configuration,
        settings: &Settings,
        replayed_index: u64,
    ) -> Self {
        let metrics = lock(&applied).metrics.clone();
        Self {
            applied,
            subscriptions,
            executor: Executor::new(watches, metrics),
            configuration,
            applied_index,
            hash_every: settings.hash_every,
            long_entry_keys: settings.long_entry_keys,
            capacity: settings.capacity,
            backlog: VecDeque::new(),
            background: Background::Idle,
            replayed_index,
            logger: ChangeLogger::default(),
        }
    }

    /// Queues committed entries for [`Applier::apply`].
    pub(crate) fn add(&mut self, committed: Vec<eraftpb::Entry>) {
        self.backlog.extend(committed);
    }

    /// Records the result of the job that [`Applier::apply`] has returned.
    pub(crate) fn record_executed(&mut self, executed: Box<ExecutedEntry>) {
        self.background = Background::Done(executed);
    }

    /// Returns whether any committed entry is queued or being executed.
    pub(crate) fn is_behind(&self) -> bool {
        !self.backlog.is_empty()
    }

    pub(crate) fn can_apply(&self) -> bool {
        self.is_behind() && !matches!(self.background, Background::Running)
    }

    /// Applies a batch of the queued entries under a single write lock, if [`Applier::can_apply`]. Stops at a long
    /// entry, and returns a job for it. Responses and events are buffered until [`Applier::deliver`].
    pub(crate) fn apply(
        &mut self,
        raft: &mut RawNode<RaftLog>,
        writes: &mut PendingWrites,
        changes: &mut Changes,
        raft_status: RaftStatus,
    ) -> ApplyOutcome {
        let mut outcome = ApplyOutcome::default();
        let applied = self.applied.clone();
        let mut applied = lock(&applied);
        let rules = applied.store.access_hash();
        let mut logged = applied.store.last_change_id();

        while outcome.bytes < APPLY_BYTES_MAX
            && let Some(entry) = self.backlog.pop_front()
        {
            let decoded = match entry.get_entry_type() {
                EntryType::EntryNormal => self.command(&entry),
                EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
                    outcome.members_changed = true;
                    Some(self.membership(&entry, raft))
                }
            };
            if let Some((_, LogEntry::Command(Stamped { command, .. }))) =
                decoded.as_ref().map(LogEntry::split_author)
            {
                outcome.members_changed |= matches!(
                    command,
                    Command::PutMember(_)
                        | Command::RemoveMember { .. }
                        | Command::ReplaceMember { .. }
                );
            }

            let id = decoded.as_ref().and_then(LogEntry::id);
            if let Background::Done(executed) =
                std::mem::replace(&mut self.background, Background::Idle)
            {
                let store = self.executor.join(*executed);
                outcome.replaced = Some(Box::new(std::mem::replace(&mut applied.store, store)));
            } else if let Some(decoded) = &decoded {
                let responder = id.and_then(|id| writes.take(id));
                let (store, term) = (&mut applied.store, raft_status.term);
                let logged = Logged {
                    index: entry.index,
                    term: entry.term,
                };

                if store.is_long_entry(decoded, self.long_entry_keys) && self.can_clone(store) {
                    outcome.job = Some(Box::new(EntryJob {
                        executor: self.executor.fork(),
                        store: store.clone(),
                        entry: decoded.clone(),
                        logged,
                        term,
                        responder,
                    }));
                    self.background = Background::Running;
                    self.backlog.push_front(entry);
                    break;
                }
                (self.executor).execute(store, decoded, logged, term, responder);
            }

            self.applied_index = entry.index;
            outcome.entries += 1;
            outcome.bytes += (entry.data.len() + entry.context.len()) as u64;
            if entry.index <= self.replayed_index {
                logged = applied.store.last_change_id();
            }
            changes.set_applied(entry.index, id);
            if entry.index % self.hash_every == 0 {
                outcome.hash = Some((entry.index, applied.store.hash()));
            }
        }

        if applied.store.last_change_id() != logged && raft.raft.state == StateRole::Leader {
            for change in applied.store.list_changes_after(logged) {
                self.logger.log(change);
            }
        }

        applied.raft_index = self.applied_index;
        applied.raft_status = raft_status;
        if outcome.members_changed {
            applied.configuration.clone_from(&self.configuration);
        }
        let rules_changed = applied.store.access_hash() != rules;
        drop(applied);

        if rules_changed {
            self.subscriptions.notify_rules_changed();
        }
        outcome
    }

    /// Returns whether the memory allows executing a long entry on a clone. If not, the entry delays
    /// the heartbeats, which is better than a member that dies at every start.
    fn can_clone(&self, store: &Store) -> bool {
        let size = store.size().bytes;
        let current = size - store.keyspace().past_bytes();
        let needed = (size + current) as u64 / CLONED_CAPACITIES_MAX;
        self.capacity.is_none_or(|capacity| needed <= capacity)
    }

    pub(crate) fn publish(&mut self, raft_status: RaftStatus) {
        if self.read().raft_status != raft_status {
            lock(&self.applied).raft_status = raft_status;
        }
    }

    /// Replaces the store with the leader's snapshot, and ends all v2 watches.
    ///
    /// The memory need not hold two stores, so this frees the old one before it loads the new one. It holds
    /// the lock meanwhile, so that readers wait instead of finding no keys.
    pub(crate) fn install(&mut self, meta: &SnapshotMeta, load: LoadStore) {
        self.applied_index = meta.index;
        self.configuration = meta.configuration.clone();

        let mut applied = lock(&self.applied);
        let mut empty = Store::new(HistoryLimits::default());
        empty.keep_counting(&applied.store);
        applied.store = empty;
        self.executor.watches.release_retained();

        let mut store = load();
        store.keep_counting(&applied.store);
        applied.loaded_version = store.version();
        applied.store = store;
        applied.raft_index = meta.index;
        applied.configuration = meta.configuration.clone();
        drop(applied);

        self.subscriptions.remove_all();
    }

    /// Starts a v2 watch at index `since`, or at the next event if `since` is `None`.
    pub(crate) fn watch(
        &mut self,
        interest: Interest,
        stream: bool,
        since: Option<u64>,
    ) -> StartedWatch {
        debug_assert!(
            self.executor.events.is_empty(),
            "all applied events are delivered"
        );
        let applied = self.applied.clone();
        let applied = applied
            .read()
            .unwrap_or_else(std::sync::PoisonError::into_inner);
        self.subscriptions
            .subscribe(&applied.store, applied.position(), interest, stream, since)
    }

    pub(crate) fn unwatch(&mut self, id: &WatcherId) {
        self.subscriptions.remove(id);
    }

    /// Sends an event to the next batch of long-poll watches. Delivery is split into batches so
    /// that other requests can run in between.
    pub(crate) fn continue_delivery(&self, delivery: Delivery) {
        self.subscriptions.continue_delivery(delivery);
    }

    pub(crate) fn applied_index(&self) -> u64 {
        self.applied_index
    }

    /// Returns the Raft configuration as of the last applied entry.
    pub(crate) fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    /// Returns the members as of the last applied entry.
    pub(crate) fn members(&self) -> Vec<Member> {
        self.with_store(|store| store.members().cloned().collect())
    }

    pub(crate) fn member(&self, id: MemberId) -> Option<Member> {
        self.with_store(|store| store.members().find(|member| member.id == id).cloned())
    }

    pub(crate) fn with_store<T>(&self, read: impl FnOnce(&Store) -> T) -> T {
        read(&self.read().store)
    }

    pub(super) fn read(&self) -> RwLockReadGuard<'_, AppliedState> {
        self.applied
            .read()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Decodes the command of a normal entry. Returns `None` for the empty entry that a new leader appends.
    fn command(&self, entry: &eraftpb::Entry) -> Option<LogEntry> {
        if entry.data.is_empty() {
            return None;
        }
        Some(expect_valid(codec::decode_entry(&entry.data), entry.index))
    }

    /// Applies a membership entry to Raft's configuration, and returns the store command that the entry also carries.
    fn membership(&mut self, entry: &eraftpb::Entry, raft: &mut RawNode<RaftLog>) -> LogEntry {
        let Some((steps, stamped)) = member_changes::decode(entry.context.clone()) else {
            return expect_valid(Err("not a membership entry"), entry.index);
        };

        // Apply the steps one at a time. At most one of them changes the voters, so Raft needs no joint configuration.
        for step in steps {
            match raft.apply_conf_change(&member_changes::to_conf_change(&[step])) {
                Ok(configuration) => {
                    self.configuration =
                        crate::consensus::adapter::convert::from_raft_configuration(&configuration);
                }
                // Log the error and continue. Members cannot diverge here, because all have the
                // same Raft configuration and refuse the same step.
                Err(error) => {
                    error!(index = entry.index, %error, "membership change refused by raft")
                }
            }
        }

        info!(
            voters = self.configuration.voters.len(),
            learners = self.configuration.learners.len(),
            "raft configuration changed"
        );
        if !self.configuration.contains(raft.raft.id) {
            step_down(raft);
        }

        expect_valid(codec::decode_entry(&stamped), entry.index)
    }

    /// Sends the responses and watch events that [`Applier::apply`] has buffered.
    ///
    /// Call this before registering a new watch. The buffered events are already in the store's
    /// history, so a watch that replays the history would otherwise receive them twice.
    pub(crate) fn deliver(&mut self) {
        let Executor {
            responses, events, ..
        } = &mut self.executor;
        if responses.is_empty() && events.is_empty() {
            return;
        }

        // Send responses first, so that they do not wait behind an event for thousands of watchers.
        batch_wakeups(Waiter::Request, || {
            responses.drain(..).for_each(Response::send);
        });
        // Sending the events last is safe even if a client reacts to its response by starting a
        // watch. Watches are registered on this thread, so the new watch starts after this call and
        // cannot receive these events twice.
        self.subscriptions.deliver(events.drain(..));
    }
}

/// Gives up leadership after this member's removal, because the raft crate does not support a
/// leader outside its configuration. Asks a remaining voter to campaign.
fn step_down(raft: &mut RawNode<RaftLog>) {
    let raft = &mut raft.raft;
    if raft.state != StateRole::Leader {
        return;
    }

    let voters = raft.prs().iter().filter(|(id, progress)| {
        progress.recent_active && raft.prs().conf().voters().contains(**id)
    });
    let best = voters.max_by_key(|(_, progress)| progress.matched);
    if let Some(best) = best.map(|(id, _)| *id) {
        raft.send_timeout_now(best);
    }

    // Stay on as a follower that still votes. Members that have not applied the removal yet may
    // need this member's vote to elect a leader.
    raft.become_follower(raft.term, raft::INVALID_ID);
}

fn lock(applied: &RwLock<AppliedState>) -> RwLockWriteGuard<'_, AppliedState> {
    applied
        .write()
        .unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// Unwraps a decoded Raft log entry, or panics. Skipping the entry instead would make this store
/// diverge from the other members' stores.
///
/// Decoding fails if this member's release is too old or its memory is faulty.
fn expect_valid<T, E: std::fmt::Display>(result: Result<T, E>, index: u64) -> T {
    result.unwrap_or_else(|error| panic!("cannot decode the committed entry {index}: {error}"))
}
