//! Builds the core's [`Work`]: the messages to send, and the entries to write and apply. Most of it
//! comes from the raft crate's `Ready`.

use std::time::Duration;

use raft::eraftpb::{self, EntryType, MessageType};
use tracing::info;

use oxetcd_base::cluster::MemberId;

use super::{Core, WalWrite, Work};
use crate::consensus::adapter::convert;
use crate::consensus::core::snapshot_schedule::{SnapshotJob, total_bytes};
use crate::consensus::input::LoadStore;
use crate::consensus::message::{Body, Message, RaftKind, RaftMessage};
use crate::consensus::pending::ready::PendingReady;
use crate::consensus::shared::Shared;
use crate::wal::{Batch, SnapshotMeta};

impl Core {
    /// Returns the next work for the driver, or `None` if there is nothing to do. Call this
    /// repeatedly until it returns `None`, and pass no input to the core between those calls.
    pub fn work(&mut self, now: Duration) -> Option<Work> {
        self.deliver();
        self.list_removals();
        let load = self.step_snapshot(now);
        self.follow_leader(now);
        self.forward_new(now);
        self.propose_change(now);
        self.propose_due(now);
        self.notify_commit(now);
        self.send_lease_queries(now);
        self.query_commit(now);

        let mut work = Work::default();
        if self.raft.has_ready() {
            self.handle_ready(&mut work, load, now);
        } else if self.applier.can_apply() {
            self.apply(&mut work, now);
        } else if self.outgoing.is_empty()
            && self.removed_ids.is_none()
            && !self.has_new_address
            && !self.is_commit_due()
            && !self.snapshots.is_due(self.applied_index(), now)
        {
            // Respond to waiting reads only when no other work is left. Responding wakes client
            // threads, which would compete for the CPU and delay the next read-index query.
            self.reads.release(self.applied_index());
            self.respond_to_lease_queries(now);
            if self.outgoing.is_empty() {
                return None;
            }
        }

        work.write = work.write.or_else(|| self.write_commit(now));
        work.snapshot = self.take_snapshot(now);
        if std::mem::take(&mut self.has_new_address) {
            work.members = Some(self.members_with_current_urls());
        }
        work.removed_ids = self.removed_ids.take();
        self.add_outgoing(&mut work, now);
        Some(work)
    }

    /// Sends the responses and watch events of the entries just applied, without waiting for the
    /// next [`Core::work`] to do so.
    ///
    /// Call this only after dispatching Raft messages and WAL writes. It wakes the threads that
    /// serve clients, which would compete with that work for the CPU.
    pub fn deliver(&mut self) {
        self.applier.deliver();
    }

    /// Wakes the tasks that watch v3 keys, the history, or the rollout and drain records, if the applied entries
    /// have changed what they watch.
    pub(in crate::consensus) fn wake_watches(&self, shared: &Shared) {
        let (revision, key_change) = self.applier.with_store(|store| {
            self.applier.executor.watches.advance(store);
            (store.records().revision(), store.last_key_change_id())
        });
        send_if_new(&shared.records_revision, revision);
        send_if_new(&shared.last_key_change, key_change);
    }

    /// Wakes the tasks that wait for another term or leader, if the published status has one.
    pub(in crate::consensus) fn announce_leadership(&self, shared: &Shared) {
        let status = &self.raft_status;
        send_if_new(&shared.leadership, (status.term, status.leader));
    }

    /// Prepares the IDs of the removed members for the next [`Work`], once the last membership
    /// change is both durable and applied.
    fn list_removals(&mut self) {
        let is_settled = self.membership_ready.is_none() && !self.applier.is_behind();
        if is_settled && std::mem::take(&mut self.has_durable_membership) {
            let removed = self
                .applier
                .with_store(|store| store.removed_ids().collect());
            self.removed_ids = Some(removed);
        }
    }

    /// Passes a received snapshot to the raft crate, and returns its loader for the next `Ready`.
    ///
    /// The snapshot waits for the background jobs, because their clones would keep the old store in memory.
    fn step_snapshot(&mut self, now: Duration) -> Option<LoadStore> {
        if self.snapshots.is_running() || self.applier.is_behind() {
            return None;
        }

        let (message, load) = self.received.take()?;
        self.step(message, now);
        Some(load)
    }

    /// Returns whether `message` is an append that does not fit the log, while a received snapshot waits.
    /// The caller drops it, because a rejection would make the leader send that snapshot again.
    pub(super) fn follows_waiting_snapshot(&self, message: &RaftMessage) -> bool {
        let log = &self.raft.raft.raft_log;
        self.received.is_some()
            && message.kind == RaftKind::Append
            && !log.match_term(message.index, message.log_term)
    }

    /// Takes the raft crate's next `Ready`, adds its disk writes and messages to `work`, and
    /// applies its committed entries.
    fn handle_ready(&mut self, work: &mut Work, load: Option<LoadStore>, now: Duration) {
        let mut ready = self.raft.ready();
        let number = ready.number();
        let mut batch = Batch::default();

        let mut has_vote = false;
        if let Some(state) = ready.hs() {
            let state = convert::from_raft_hard_state(state);
            has_vote = (state.term, state.vote) != (self.hard_state.term, self.hard_state.vote);
            self.hard_state = state;
        }

        if ready.snapshot().get_metadata().index != 0 {
            let meta = convert::from_raft_metadata(ready.snapshot().get_metadata());
            self.installing = Some((number, meta.index));
            let load = load.expect("every snapshot reaches raft through `step_snapshot`");
            self.install(&meta, load, now);
            batch.reset = Some(meta);
            work.members = Some(self.members_with_current_urls());
        }

        let committed = ready.take_committed_entries();
        let reads = ready.take_read_states();
        self.raft.mut_store().append(ready.entries());
        batch.entries = ready
            .entries()
            .iter()
            .map(convert::from_raft_entry)
            .collect();
        batch.compact = self.snapshots.take_note();

        // Write the commit index to disk when a membership change commits. After a crash, this
        // member could otherwise revert to the old membership, and count a removed member toward
        // the quorum.
        let has_membership = committed.iter().any(is_membership) || batch.reset.is_some();
        if has_membership {
            self.membership_ready = Some(number);
        }
        let has_write = has_vote || has_membership || batch != Batch::default();
        batch.hard_state = Some(self.hard_state);

        let messages = (ready.take_messages(), ready.take_persisted_messages());
        let (at_once, later) = self.split_messages(messages, has_vote);
        work.messages = at_once;
        self.pending_readies.add(PendingReady {
            number,
            has_write,
            has_vote,
            messages: later,
        });

        if has_write {
            self.record_write(number, &batch, now);
            work.write = Some(WalWrite { number, batch });
        }
        self.raft.advance_append_async(ready);
        if !has_write {
            self.persisted(0);
        }

        self.applier.add(committed);
        self.apply(work, now);
        for state in reads {
            self.confirm_query(&state, now);
        }
        if self.raft.store().take_newer_wanted() {
            self.snapshots.request();
        }
    }

    /// Returns a job that writes a snapshot, if a snapshot is due.
    fn take_snapshot(&mut self, now: Duration) -> Option<SnapshotJob> {
        let log = &self.raft.raft.raft_log;
        let term = log.term(self.applier.applied_index()).unwrap_or(0);
        self.snapshots.take_due(&self.applier, term, now)
    }

    /// Applies committed entries. The responses to their writes are buffered until [`Core::deliver`].
    fn apply(&mut self, work: &mut Work, now: Duration) {
        self.raft_status.clock = self.clock;
        let known = self.raft.raft.raft_log.committed;
        self.metrics.committed.set(known);
        if !self.applier.can_apply() {
            self.applier.publish(self.raft_status);
            return;
        }

        let outcome = self.applier.apply(
            &mut self.raft,
            &mut self.writes,
            &mut self.changes,
            self.raft_status,
        );
        work.applied = outcome.entries;
        work.entry = outcome.job;
        work.replaced = outcome.replaced;
        self.raft.advance_apply_to(self.applier.applied_index());
        self.forget_entries();

        let (written, store_bytes) =
            (self.applier).with_store(|store| (store.clock(), total_bytes(store)));
        self.clock.advance_to(written, now);
        self.clock_proposed = self.clock_proposed.filter(|stamp| *stamp > written);
        self.maintenance_proposed = self.maintenance_proposed.filter(|stamp| *stamp > written);
        self.hasten_maintenance(now);

        if outcome.members_changed {
            work.members = Some(self.members_with_current_urls());
        }
        if let Some((index, hash)) = outcome.hash {
            self.compare_store(index, hash);
        }
        self.snapshots.add_applied(outcome.bytes, store_bytes);
    }

    /// Frees the applied log entries that no member needs.
    fn forget_entries(&mut self) {
        let applied = self.applied_index();
        let raft = &self.raft.raft;
        let unneeded = if self.leads() {
            // Keep the entries that the slowest follower lacks.
            let others = raft.prs().iter().filter(|(id, _)| **id != raft.id);
            let matched = others.map(|(_, progress)| progress.matched);
            matched.min().unwrap_or(applied).min(applied)
        } else {
            // Keep a tail of recent entries, in case this member becomes leader.
            self.raft.store().before_trailing(applied)
        };

        self.raft.mut_store().forget(unneeded);
    }

    /// Installs the leader's snapshot, which the raft crate has accepted.
    fn install(&mut self, meta: &SnapshotMeta, load: LoadStore, now: Duration) {
        self.raft.mut_store().reset(meta.clone());
        self.applier.install(meta, load);
        info!(index = meta.index, "installed a snapshot from the leader");

        let (written, store_bytes) =
            (self.applier).with_store(|store| (store.clock(), total_bytes(store)));
        self.clock.follow(meta.term, written, now);
        self.clock.advance_to(written, now);
        self.snapshots.record_installed(meta, store_bytes);
    }

    /// Splits messages into those to send at once, and those to send after the `Ready` is on disk.
    ///
    /// The raft crate supplies the messages in `free` if this member is the leader, and in
    /// `persisted` otherwise.
    fn split_messages(
        &mut self,
        (free, persisted): (Vec<eraftpb::Message>, Vec<eraftpb::Message>),
        has_vote: bool,
    ) -> (Vec<Message>, Vec<Message>) {
        // Hold back all messages until a new term or vote is on disk. Otherwise, a sole voter could
        // elect itself, send the new term to learners, crash, and then use that term again.
        if has_vote || self.pending_readies.has_vote() {
            let later = free.into_iter().chain(persisted).collect();
            return (Vec::new(), self.raft_messages(later));
        }

        // A non-leader's messages wait for the disk. Heartbeat responses are the exception, because
        // they do not depend on the log.
        let (later, independent): (Vec<_>, Vec<_>) = persisted
            .into_iter()
            .partition(|message| message.get_msg_type() != MessageType::MsgHeartbeatResponse);
        let at_once = free.into_iter().chain(independent).collect();
        (self.raft_messages(at_once), self.raft_messages(later))
    }

    fn raft_messages(&self, messages: Vec<eraftpb::Message>) -> Vec<Message> {
        let from = self.settings.member;
        let typed = messages.into_iter().filter_map(|message| {
            let to = MemberId::new(message.to)?;
            Some(Message {
                from,
                to,
                body: Body::Raft(convert::from_raft_message(message)?),
            })
        });
        typed.collect()
    }

    /// Moves the messages queued in `outgoing` to `work`, and timestamps the heartbeats.
    fn add_outgoing(&mut self, work: &mut Work, now: Duration) {
        work.messages.append(&mut self.outgoing);

        let reading = self.clock.read(now);
        for message in &mut work.messages {
            if let Body::Raft(raft) = &mut message.body
                && raft.kind == RaftKind::Heartbeat
            {
                raft.clock = Some(reading);
                raft.reject = self.full_quorum.is_lost;
                if raft.context.is_empty() {
                    // Put the current time in the heartbeat's context. Followers echo the context,
                    // which lets the leader's statistics match each response to its heartbeat.
                    raft.context = reading.as_nanos().to_be_bytes().to_vec().into();
                }
            }
        }
    }
}

fn is_membership(entry: &eraftpb::Entry) -> bool {
    match entry.get_entry_type() {
        EntryType::EntryNormal => false,
        EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => true,
    }
}

fn send_if_new<T: Copy + PartialEq>(sender: &tokio::sync::watch::Sender<T>, value: T) {
    sender.send_if_modified(|known| std::mem::replace(known, value) != value);
}
