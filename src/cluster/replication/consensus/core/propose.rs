//! Turns client writes into Raft proposals. The leader proposes them directly, and a follower
//! forwards them to the leader.
//!
//! Also proposes the leader's own entries for TTL expiry, the cluster clock and v3 maintenance.

use std::time::Duration;

use bytes::Bytes;
use raft::eraftpb::{self, MessageType};
use tracing::debug;

use oxetcd_base::access::Principal;
use oxetcd_store::mvcc::{self, Operation};
use oxetcd_store::{ClusterTime, Command, CommandId, WallTime, codec};

use super::Core;
use super::pipeline::Batch;
use crate::consensus::input::Write;
use crate::consensus::message::{Body, Forwarded, Message};

/// The maximum drift of the stored offset between cluster time and wall time before the leader
/// corrects it. The usual clock skew between hosts stays below this limit.
const WALL_CLOCK_ERROR_MAX: Duration = Duration::from_secs(10);

/// The time that a member waits for one of its own commands to be applied before it sends it again.
pub(super) const OWN_COMMAND_WAIT: Duration = Duration::from_secs(2);

impl Core {
    /// Queues a client's write for proposal, or refuses it if the disk is too full.
    pub(super) fn write(&mut self, write: Write, now: Duration) {
        match self.refusal_of(&write.command) {
            Some(refused) => write.responder.refuse(refused),
            None => self.writes.add(write, now),
        }
    }

    /// Proposes or forwards the writes that were never sent, if there is a leader.
    pub(super) fn forward_new(&mut self, now: Duration) {
        if self.leader().is_some() {
            let new = self.writes.take_new(self.term(), now);
            self.propose_or_forward(new, now);
        }
    }

    /// Proposes or forwards the writes that have to be sent again, if there is a leader.
    pub(super) fn forward_retries(&mut self, now: Duration) {
        if self.leader().is_some() && !self.writes.is_empty() {
            let mut retries = self.writes.take_retries(self.term(), self.leads(), now);
            self.refuse_skipped(&mut retries);
            self.propose_or_forward(retries, now);
        }
    }

    /// Proposes or forwards encoded commands that this member issues by itself. Unlike a client's
    /// writes, they are not retried, so the caller repeats them after [`OWN_COMMAND_WAIT`].
    pub(super) fn send_own_commands(&mut self, commands: Vec<Bytes>, now: Duration) {
        let commands = commands.into_iter().map(|command| Forwarded {
            id: self.writes.next_id(),
            command,
        });
        let commands = commands.collect();
        self.propose_or_forward(commands, now);
    }

    fn propose_or_forward(&mut self, commands: Vec<Forwarded>, now: Duration) {
        if commands.is_empty() {
            return;
        }

        if self.leads() {
            self.propose_commands(commands, now);
        } else if let Some(to) = self.leader() {
            let from = self.settings.member;
            self.outgoing.push(Message {
                from,
                to,
                body: Body::Forward(commands),
            });
        }
    }

    /// Queues commands to be proposed to Raft. While some initial voters have not joined, the
    /// commands may have to wait, to prevent split brain.
    pub(super) fn propose_commands(&mut self, commands: Vec<Forwarded>, now: Duration) {
        if self.leads() && self.full_quorum_size().is_some() {
            // Raft does not count the initial voters that have not joined yet. With three of five
            // joined, for example, Raft would commit on only two votes. Hold the commands until a
            // majority of the full cluster (three in this example) has answered a heartbeat.
            self.hold_writes(commands);
        } else {
            self.queue_commands(commands, now);
        }
    }

    /// Timestamps commands and queues them for proposal. Drops them if this member is not the
    /// leader, because their sender will retry with the new leader.
    pub(super) fn queue_commands(&mut self, commands: Vec<Forwarded>, now: Duration) {
        if !self.leads() {
            return;
        }

        let stamp = self.stamp(now);
        for Forwarded { id, command } in commands {
            if !self.has_space_to_propose(&command) {
                // Keep the write for a retry. Memory is freed when the running snapshot is done,
                // and the next leader may have space on its disk.
                self.writes.mark_unsent([id]);
                continue;
            }
            self.queue(stamp, Some(id), &command);
        }
    }

    pub(super) fn queue(&mut self, stamp: ClusterTime, id: Option<CommandId>, command: &[u8]) {
        let entry = eraftpb::Entry {
            data: codec::entry(stamp, id, command),
            ..Default::default()
        };
        self.proposals.push((id, entry));
    }

    /// Returns the time until which the queued entries are delayed for batching, or `None` if they are not delayed.
    pub(super) fn proposals_wait_until(&self) -> Option<Duration> {
        if self.proposals.is_empty() || self.raft.raft.prs().is_singleton() {
            return None;
        }
        let persisted = self.raft.raft.raft_log.persisted;
        self.pipeline
            .holds_until(self.proposals.len(), persisted, self.reads.round_trip())
    }

    /// Proposes the queued entries, unless they are still delayed for batching.
    pub(super) fn propose_due(&mut self, now: Duration) {
        self.pipeline
            .record_commit(self.raft.raft.raft_log.committed, now);
        if self.proposals_wait_until().is_none_or(|until| now >= until) {
            self.propose(now);
        }
    }

    /// Proposes all queued entries to the raft crate in a single message.
    pub(super) fn propose(&mut self, now: Duration) {
        if self.proposals.is_empty() {
            return;
        }

        let (ids, entries): (Vec<_>, Vec<_>) = self.proposals.drain(..).unzip();
        let bytes = entries.iter().map(|entry| entry.data.len()).sum();
        let mut message = eraftpb::Message {
            from: self.settings.member.get(),
            ..Default::default()
        };
        message.set_msg_type(MessageType::MsgPropose);
        message.set_entries(entries.into());

        if let Err(error) = self.raft.raft.step(message) {
            debug!(%error, "proposals dropped by raft");
            self.writes.mark_unsent(ids.into_iter().flatten());
            self.clock_proposed = None;
            self.maintenance_proposed = None;
            return;
        }

        let last = self.raft.raft.raft_log.last_index();
        self.pipeline.push(Batch {
            last_index: last,
            entries: ids.len(),
            bytes,
            proposed_at: now,
        });
        self.resize_windows();

        let me = self.settings.member;
        for id in ids.into_iter().flatten().filter(|id| id.member != me) {
            self.commit_notifier.awaits(id.member.get(), last);
        }
    }

    /// Recomputes each follower's limit on in-flight appends. A follower that is far behind gets a
    /// lower limit.
    pub(super) fn resize_windows(&mut self) {
        for (_, progress) in self.raft.raft.mut_prs().iter_mut() {
            progress.ins.set_cap(self.pipeline.window(progress.matched));
        }
    }

    /// Queues a log entry that advances the cluster's clock, if one is due. The clock is used to
    /// expire TTLs and leases, so a store without TTLs or leases needs no such entry.
    pub(super) fn propose_clock(&mut self, now: Duration) {
        if !self.has_log_space(0) {
            return;
        }

        // Propose new expiries without waiting for the previous clock entry to be applied.
        // Otherwise a stalled disk on the leader could keep keys from expiring on time.
        let proposed = self.clock_proposed;
        let (has_deadlines, next, written, zero) = self.applier.with_store(|store| {
            let first = store.next_deadline();
            // If a clock entry is in flight, ignore the TTL deadlines up to its timestamp, because
            // that entry already covers them.
            let next = proposed.map_or(first, |stamp| store.next_deadline_after(stamp));
            let has_deadlines = first.is_some() || store.leases().count() > 0;
            (has_deadlines, next, store.clock(), store.wall_clock_zero())
        });

        let reading = self.stamp(now);
        let is_clock_stale = reading.since(written) >= self.settings.clock_written_every;
        let command = if next.is_some_and(|deadline| deadline <= reading) {
            // A v2 key's TTL has run out.
            Command::Expire
        } else if !has_deadlines || proposed.is_some() {
            return;
        } else if let Some(zero) = self.wall_clock_zero(reading, now, zero) {
            // The stored offset between cluster time and wall time needs correcting.
            Command::SetWallClock { zero }
        } else if is_clock_stale {
            Command::Tick
        } else {
            return;
        };

        self.clock_proposed = Some(reading);
        self.queue(reading, None, &codec::encode_command(&command));
    }

    /// Queues log entries for the v3 maintenance that is due: compacting the history, freeing
    /// compacted versions and expiring leases.
    pub(super) fn propose_maintenance(&mut self, now: Duration) {
        // Wait until the previous maintenance entries are applied and the log has space.
        if self.maintenance_proposed.is_some() || !self.has_log_space(0) {
            return;
        }

        self.propose_lease_expiry(now);

        let term = self.term();
        let reading = self.stamp(now);
        let compaction = self.choose_compaction(reading).map(Operation::Compact);
        // Always follow a compaction with `Operation::Maintain`, which starts to free the memory of
        // the compacted versions.
        let is_due = compaction.is_some()
            || (self.applier).with_store(|store| store.needs_maintenance(term, reading));
        if !is_due {
            self.maintained_revision = None;
            return;
        }

        let steps = std::iter::repeat_n(Operation::Maintain, self.count_steps());
        for operation in compaction.into_iter().chain(steps) {
            self.maintenance_proposed = Some(reading);
            self.queue(reading, None, &mvcc::encode(&Principal::Root, &operation));
        }
    }

    /// Recomputes the wall time at which the cluster clock read zero. `stored` is the previously
    /// recorded value.
    ///
    /// Returns `None` if `stored` is still accurate enough, or if the current wall time is unknown.
    fn wall_clock_zero(
        &self,
        reading: ClusterTime,
        now: Duration,
        stored: WallTime,
    ) -> Option<WallTime> {
        let wall = self
            .wall_clock?
            .as_nanos()
            .checked_add(u64::try_from(now.as_nanos()).ok()?)?;
        let zero = wall.checked_sub(reading.as_nanos())?;

        let error = Duration::from_nanos(zero.abs_diff(stored.as_nanos()));
        (error > WALL_CLOCK_ERROR_MAX).then_some(WallTime::from_nanos(zero))
    }

    /// Returns the timestamp for a new entry. It is never earlier than the timestamp of an applied entry.
    pub(super) fn stamp(&self, now: Duration) -> ClusterTime {
        self.clock.read(now)
    }
}
