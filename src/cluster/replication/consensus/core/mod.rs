//! The consensus state machine of one member. It runs the Raft node, applies committed entries to
//! the store, and tracks pending requests.
//!
//! This module does no I/O, except that it calls the [`LoadStore`] of a received snapshot. It takes
//! timestamped inputs, and returns the I/O to perform as [`Work`]. The driver performs it on real
//! disks and sockets. The simulation tests use simulated ones.

mod alarms;
pub(super) mod apply;
pub mod clock;
mod commit_notifier;
mod confirmers;
mod disk;
mod duplicates;
mod elections;
pub(super) mod hashes;
mod history;
mod leases;
mod lost_entries;
mod members;
mod missing_voters;
mod pipeline;
mod propose;
mod quota;
mod reads;
mod ready;
pub mod snapshot_schedule;
#[cfg(test)]
mod tests;
mod time;
mod transfer;
mod work;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, RwLock, RwLockReadGuard};
use std::time::Duration;

use raft::eraftpb;
use raft::{RawNode, SnapshotStatus, StateRole};
use tracing::{debug, error, info, warn};

use oxetcd_base::cluster::MemberId;
use oxetcd_store::mvcc::{Revision, WatchIndex};
use oxetcd_store::{ClusterTime, CommandId, WallTime};

use super::adapter::convert;
use super::adapter::message_check::{self, InvalidMessage, LocalLogState};
use super::adapter::raft_log::RaftLog;
use super::applied_state::{AppliedState, RaftStatus, Role};
use super::error::StartError;
use super::executor::ExecutedEntry;
use super::input::{DriverRequest, InputSender, LoadStore, WatchTask};
use super::message::{Body, Message, RaftKind};
use super::metrics::Metrics;
use super::pending::lease_queries::PendingLeaseQueries;
use super::pending::member_changes::Changes;
use super::pending::reads::PendingReads;
use super::pending::ready::PendingReadies;
use super::pending::subscriptions::Subscriptions;
use super::pending::writes::PendingWrites;
use super::settings::Settings;
use crate::wal::{HardState, SnapshotMeta};
use apply::Applier;
use clock::Clock;
use hashes::{Agreement, Hashes};
use snapshot_schedule::{SnapshotSchedule, total_bytes};

pub use work::{Recovered, WalWrite, Work};

/// The consensus state machine of one member. It turns inputs into [`Work`] for the driver.
pub struct Core {
    settings: Settings,
    raft: RawNode<RaftLog>,
    /// The time up to which Raft ticks have been run or skipped. The next tick is scheduled from
    /// this time.
    ticked_until: Duration,
    clock: Clock,
    applier: Applier,
    writes: PendingWrites,
    reads: PendingReads,
    lease_queries: PendingLeaseQueries,
    /// The queries about leases that this member has received as the leader, oldest first.
    unconfirmed_queries: VecDeque<leases::UnconfirmedQueries>,
    changes: Changes,
    pending_readies: PendingReadies,
    disk: disk::DiskWatch,
    alarms: alarms::OwnAlarms,
    floor: quota::Floor,
    known_entries: lost_entries::KnownEntries,
    snapshots: SnapshotSchedule,
    hashes: Hashes,
    hard_state: HardState,
    /// The entries queued for the leader's next proposal batch.
    proposals: Vec<(Option<CommandId>, eraftpb::Entry)>,
    /// The highest sequence number among the commands that each follower has forwarded in this
    /// term. If a command arrives with the same or a lower number, the leader searches its log for
    /// a duplicate.
    last_forwarded: BTreeMap<MemberId, u64>,
    pipeline: pipeline::Pipeline,
    /// The leader's record of which commit index it has sent to each follower.
    commit_notifier: commit_notifier::CommitNotifier,
    /// The voters that have helped to confirm a read of this leader, the most recent one first.
    confirmers: VecDeque<u64>,
    /// Queued messages for peers. The next [`Work`] sends them, along with any new messages from
    /// the raft crate.
    outgoing: Vec<Message>,
    /// A snapshot from the leader that the raft crate has not seen yet.
    received: Option<(Message, LoadStore)>,
    /// The snapshot being installed, as (number of its Raft `Ready` batch, its Raft index). The
    /// snapshot counts as applied once that batch is on disk.
    installing: Option<(u64, u64)>,
    /// The timestamp of the latest log entry that this leader proposed to expire v2 keys or update
    /// the cluster's clock. `None` once that entry is applied.
    ///
    /// The leader skips TTL deadlines up to this time, so that it does not propose the same expiry
    /// twice.
    clock_proposed: Option<ClusterTime>,
    /// The timestamp of the latest in-flight Raft entry that compacts the v3 history or expires
    /// leases. It is cleared once that entry is applied. Until then, `propose_maintenance` proposes
    /// nothing more.
    maintenance_proposed: Option<ClusterTime>,
    /// The v3 revision at which this leader last proposed to free compacted key versions, or `None`
    /// while no maintenance is due.
    ///
    /// Used to count the writes since then, so that the next proposal frees enough versions to keep
    /// up.
    maintained_revision: Option<Revision>,
    /// Whether the operator has configured an auto-compaction retention. If so, the core skips its
    /// default compaction of old v3 versions.
    keeps_history: bool,
    /// The compacted revision and the time at which this follower last requested a compaction.
    compaction_requested: Option<(Revision, Duration)>,
    /// The smallest capacity that another member has recorded in the store.
    peer_capacity: Option<u64>,
    /// The time at which this member last asked to record its own capacity.
    capacity_sent_at: Option<Duration>,
    /// The wall-clock time at which this process's monotonic clock read zero, if known.
    wall_clock: Option<WallTime>,
    peer_activity: members::PeerActivity,
    full_quorum: missing_voters::FullQuorum,
    /// Whether a member's peer URL has changed, which the next [`Work`] must report.
    has_new_address: bool,
    /// The sequence number of the Raft `Ready` batch whose WAL write makes the last membership
    /// change durable.
    membership_ready: Option<u64>,
    /// Whether a membership change has become durable, and its removals are not announced yet.
    has_durable_membership: bool,
    /// The IDs of all removed members, waiting to be passed to the driver in the next [`Work`].
    /// `None` if there is no update.
    removed_ids: Option<Vec<MemberId>>,
    /// Whether this member's own removal from the cluster is confirmed.
    removed: bool,
    /// The peers that have told this member that it was removed from the cluster. Reports from
    /// enough voters confirm the removal.
    removal_reports: BTreeSet<MemberId>,
    /// Whether a leader tried to overwrite a log entry that this member has already committed.
    has_conflict: bool,
    /// The sender of the last invalid message, and the reason why the message was rejected. Used to
    /// avoid logging the same error twice in a row.
    last_refused: Option<(MemberId, InvalidMessage)>,
    raft_status: RaftStatus,
    metrics: Arc<Metrics>,
}

impl Core {
    /// Creates the consensus state of a member that starts at the time `now`. `applied` must hold
    /// the store from the recovered snapshot. Later log entries are applied once they are known to
    /// be committed.
    ///
    /// # Errors
    ///
    /// [`StartError::Raft`]: the raft crate refused the settings or the recovered state.
    pub fn new(
        settings: Settings,
        recovered: Recovered,
        applied: Arc<RwLock<AppliedState>>,
        watches: Arc<WatchIndex>,
        inputs: InputSender,
        now: Duration,
    ) -> Result<Self, StartError> {
        let Recovered {
            hard_state,
            snapshot,
            entries,
            is_end_incomplete,
        } = recovered;

        let clock = time::recover_clock(read(&applied).store.clock(), &snapshot, &entries, now);
        let applied_index = snapshot.index;
        let configuration = snapshot.configuration.clone();
        let log = RaftLog::new(hard_state, snapshot, entries, settings.trailing_entries);
        let logger = super::adapter::raft_logger::logger();
        let raft = RawNode::new(&settings.to_raft_config(applied_index), log, &logger)
            .map_err(StartError::Raft)?;

        let removed_ids = read(&applied).store.removed_ids().collect();
        let metrics = read(&applied).metrics.clone();
        let subscriptions = Subscriptions::new(inputs, metrics.clone());
        let raft_status = read(&applied).raft_status;
        let store_bytes = total_bytes(&read(&applied).store);

        let mut core = Self {
            ticked_until: now,
            clock,
            writes: PendingWrites::new(&settings),
            reads: PendingReads::new(&settings),
            lease_queries: PendingLeaseQueries::new(&settings),
            unconfirmed_queries: VecDeque::new(),
            changes: Changes::new(settings.cluster),
            pending_readies: PendingReadies::default(),
            disk: disk::DiskWatch::new(hard_state.commit),
            alarms: alarms::OwnAlarms::default(),
            floor: quota::Floor::default(),
            known_entries: lost_entries::KnownEntries::default(),
            snapshots: SnapshotSchedule::new(&settings, applied_index, store_bytes),
            hashes: Hashes::default(),
            hard_state,
            proposals: Vec::new(),
            last_forwarded: BTreeMap::new(),
            pipeline: pipeline::Pipeline::default(),
            commit_notifier: commit_notifier::CommitNotifier::default(),
            confirmers: VecDeque::new(),
            outgoing: Vec::new(),
            received: None,
            installing: None,
            clock_proposed: None,
            maintenance_proposed: None,
            maintained_revision: None,
            keeps_history: false,
            compaction_requested: None,
            peer_capacity: None,
            capacity_sent_at: None,
            wall_clock: None,
            peer_activity: members::PeerActivity::new(now),
            full_quorum: missing_voters::FullQuorum::default(),
            has_new_address: false,
            membership_ready: None,
            has_durable_membership: false,
            removed_ids: Some(removed_ids),
            removed: false,
            removal_reports: BTreeSet::new(),
            has_conflict: false,
            last_refused: None,
            raft_status,
            metrics,
            applier: Applier::new(
                applied,
                subscriptions,
                watches,
                applied_index,
                configuration,
                &settings,
                raft.raft.raft_log.committed,
            ),
            raft,
            settings,
        };

        core.maintain_quota();
        if is_end_incomplete {
            core.abstain_for_now(now);
        }
        Ok(core)
    }

    /// Handles a request from one of this member's clients.
    pub fn accept(&mut self, request: DriverRequest, now: Duration) {
        match request {
            DriverRequest::Write(write) => self.write(write, now),
            DriverRequest::Barrier(response) => self.reads.add(response, now),
            DriverRequest::Leases(request, response) => {
                self.lease_queries.add(request, response, now)
            }
            DriverRequest::Watch {
                interest,
                stream,
                since,
                response,
            } => {
                // Ignore a send error, which means that the client has disconnected. The unsent
                // watch is dropped, which unregisters it.
                let _ = response.send(self.applier.watch(interest, stream, since));
            }
            DriverRequest::WatchTask(WatchTask::Remove(id)) => self.applier.unwatch(&id),
            DriverRequest::WatchTask(WatchTask::Deliver(delivery)) => {
                self.applier.continue_delivery(delivery)
            }
            DriverRequest::Snapshot(response) => {
                self.snapshots.request_up_to(self.applied_index(), response)
            }
            DriverRequest::TransferLeadership(member) => self.request_leader(member),
            DriverRequest::Change { change, response } => {
                self.request_change(change, response, now)
            }
        }
    }

    /// Handles a message from another member. For a snapshot message, call
    /// [`Core::snapshot_received`] instead.
    pub fn step(&mut self, message: Message, now: Duration) {
        let from = message.from.get();
        let to = message.to.get();
        if message.to != self.settings.member {
            warn!(from = %message.from, to = %message.to, "message for another member dropped");
            return;
        }

        if self.applier.configuration().contains(from) {
            self.peer_activity.record_message(message.from, now);
        }

        match message.body {
            Body::Raft(mut raft) => {
                if let Err(impossible) = message_check::check(&raft, self.log_state()) {
                    return self.refuse_message(message.from, impossible);
                }
                if !self.check_for_losses(message.from, &mut raft) {
                    debug!(from = %message.from, "no vote for a log without committed entries");
                    return;
                }
                if !self.may_see_vote_request(message.from, &raft) {
                    return;
                }

                self.pass_time_before(raft.kind, now);
                let is_vote = matches!(
                    raft.kind,
                    RaftKind::VoteResponse | RaftKind::PreVoteResponse
                );
                // Ignore votes until the log is synced, because the raft crate panics if a member
                // wins an election with unsynced entries.
                if is_vote && !self.is_log_on_disk() {
                    debug!(from = %message.from, "vote ignored, the log is not on disk");
                    return;
                }

                let reading = time::reading_in(&raft);
                if raft.kind == RaftKind::TransferLeader && !self.leads() {
                    debug!(from = %message.from, "request to transfer leadership ignored by a follower");
                    return;
                }
                if raft.kind == RaftKind::TimeoutNow && !self.may_campaign() {
                    debug!(from = %message.from, "request to campaign ignored, the disk is behind");
                    return;
                }

                if raft.kind == RaftKind::ReadIndex {
                    return self.take_query(message.from, &mut raft);
                }
                if raft.kind == RaftKind::HeartbeatResponse && self.leads() {
                    self.count_response(message.from, &mut raft);
                    self.record_confirmer(message.from, &raft.context);
                }

                if !self.has_space_for_entries(&raft) {
                    debug!(from = %message.from, "entries dropped, the disk or the memory is full");
                    return;
                }
                if self.follows_waiting_snapshot(&raft) {
                    debug!(from = %message.from, "entries dropped, a snapshot is not installed yet");
                    return;
                }

                if raft.term >= self.term() {
                    self.floor.learn_commit(&raft);
                }
                if raft.kind == RaftKind::Heartbeat && raft.term >= self.term() {
                    self.metrics.set_quorum_lost(raft.reject, now);
                }
                if let Err(error) = self.raft.step(convert::to_raft_message(from, to, raft)) {
                    debug!(from = %message.from, %error, "message refused by raft");
                }
                self.follow_clock(message.from, reading, now);
            }
            Body::Forward(forwarded) if self.leads() => {
                match message_check::check_commands(message.from, forwarded) {
                    Ok(mut commands) => {
                        self.drop_duplicates(message.from, &mut commands);
                        self.propose_commands(commands, now);
                    }
                    Err(impossible) => self.refuse_message(message.from, impossible),
                }
            }
            // Drop the commands, because this member does not lead. The sender retries with the new leader.
            Body::Forward(_) => {}
            Body::Leases(leases) => self.take_lease_message(message.from, leases, now),
            Body::StoreHash { index, hash } => {
                let members = self.count_members();
                let agreement = self.hashes.add_other(message.from, (index, hash), members);
                self.record_agreement(agreement);
            }
        }
    }

    fn log_state(&self) -> LocalLogState {
        let log = &self.raft.raft.raft_log;
        LocalLogState {
            term: self.term(),
            last_index: log.last_index(),
            committed: (log.term(log.committed).unwrap_or(0), log.committed),
        }
    }

    /// Records that an invalid message was dropped. Repeats are not logged, because they may come with every heartbeat.
    fn refuse_message(&mut self, from: MemberId, reason: InvalidMessage) {
        self.has_conflict |= reason == InvalidMessage::ReplacesCommitted;
        self.raft_status.diverged |= self.has_conflict;
        if self.last_refused.replace((from, reason)) != Some((from, reason)) {
            error!(%from, %reason, "impossible message dropped");
        }
    }

    /// Handles a snapshot from the leader after its file was synced to the local disk. A later
    /// [`Core::work`] calls `load`, if it installs the snapshot.
    pub fn snapshot_received(&mut self, message: Message, load: LoadStore) {
        self.received = Some((message, load));
    }

    /// Handles the result of [`Work::entry`].
    pub fn entry_executed(&mut self, executed: Box<ExecutedEntry>) {
        self.applier.record_executed(executed);
    }

    /// Records that all WAL writes up to the sequence number `number` are on disk, and queues the
    /// messages that were waiting for those writes.
    pub fn persisted(&mut self, number: u64) {
        self.record_synced(number);
        if let Some((reached, messages)) = self.pending_readies.take_persisted(number) {
            self.raft.on_persist_ready(reached);
            self.outgoing.extend(messages);

            if let Some((ready, index)) = self.installing
                && ready <= reached
            {
                self.installing = None;
                self.raft.advance_apply_to(index);
            }

            if self.membership_ready.is_some_and(|ready| ready <= reached) {
                self.membership_ready = None;
                self.has_durable_membership = true;
            }
        }
    }

    /// Sets the wall-clock time that corresponds to zero on this process's monotonic clock.
    pub(crate) fn set_wall_clock(&mut self, at_origin: WallTime) {
        self.wall_clock = Some(at_origin);
    }

    /// Runs the periodic work: heartbeats, timeouts, alarms, membership and expiry. Call it once per [`Settings::heartbeat`].
    pub fn tick(&mut self, now: Duration) {
        let followers = if self.leads() {
            self.raft.raft.prs().iter().len().saturating_sub(1)
        } else {
            0
        };
        self.metrics
            .record_tick(followers, self.settings.heartbeat, now);

        self.tick_raft(now);
        self.watch_disk(now);
        self.report_missing_entries(now);
        self.maintain_quota();
        self.record_capacity(now);
        self.request_compaction(now);
        self.maintain_alarms(now);

        let has_leader = self.leader().is_some();
        let expired = self.writes.expire(now, self.raft_status.disk, has_leader);
        self.metrics.failed_writes.add(expired);
        self.tick_reads(now);
        self.forward_retries(now);

        self.maintain_members(now);
        if self.leads() && self.may_expire(now) {
            self.repeat_waiting_renewals(now);
            self.propose_clock(now);
            self.propose_maintenance(now);
        }
    }

    /// Returns whether ticks have nothing to do before `until`, unless an input changes that. This
    /// holds only for a sole member, because any other one sends or expects heartbeats.
    pub(super) fn can_skip_ticks(&self, until: Duration) -> bool {
        let is_alone = self.leads() && self.count_members() == 1;
        if !is_alone || !self.writes.is_empty() || !self.is_disk_settled() {
            return false;
        }

        let (term, reading) = (self.term(), self.stamp(until));
        let has_due_work = self.with_keeper(|keeper, store| {
            store.next_deadline().is_some_and(|first| first <= reading)
                || store.needs_maintenance(term, reading)
                || keeper.has_work(store, reading)
        });
        !has_due_work && self.full_quorum_size().is_none()
    }

    /// Returns whether it is safe for this member to start an election. Check this before ticking
    /// the raft crate, because a tick can start one.
    fn may_campaign(&self) -> bool {
        // A sole voter must wait until its log is on disk. A candidate normally syncs its log
        // before it sends vote requests, but a sole voter skips that step and wins at once.
        let alone = self.applier.configuration().voters == [self.settings.member.get()];
        // Do not start an election while installing a snapshot, because the raft crate would read
        // log entries that are gone. Also do not start one if the log could lack committed entries.
        self.installing.is_none()
            && (self.leads() || (!alone || self.is_log_on_disk()) && self.is_log_whole())
    }

    fn is_log_on_disk(&self) -> bool {
        let log = &self.raft.raft.raft_log;
        log.persisted >= log.last_index()
    }

    /// Records that a message to `member` could not be delivered.
    pub fn unreachable(&mut self, member: MemberId) {
        self.raft.report_unreachable(member.get());
        self.forget_confirmer(member);
        if self.raft.raft.lead_transferee == Some(member.get()) {
            // Abort the leadership transfer. Otherwise it would block writes, and any other transfer, until it times out.
            self.raft.raft.abort_leader_transfer();
        }
    }

    /// Records whether the snapshot sent to `member` was stored there durably.
    pub fn snapshot_sent(&mut self, member: MemberId, ok: bool) {
        let status = if ok {
            SnapshotStatus::Finish
        } else {
            SnapshotStatus::Failure
        };
        self.raft.report_snapshot(member.get(), status);
    }

    /// Records the result of a [`SnapshotJob`](snapshot_schedule::SnapshotJob). `bytes` is the size of the durable snapshot,
    /// or `None` if writing it failed.
    pub fn snapshot_written(&mut self, meta: SnapshotMeta, bytes: Option<u64>) {
        let Some(bytes) = bytes else {
            self.snapshots.record_failed();
            if self.snapshots.is_stuck() {
                // This member has repeatedly failed to write a snapshot that is needed, for example
                // by a lagging follower. Transfer leadership, so that a member with a working disk
                // can provide the snapshot.
                self.transfer_leadership();
            }
            return;
        };

        match meta.index.cmp(&self.raft.store().snapshot_meta().index) {
            Ordering::Greater => {
                self.raft.mut_store().compact(meta.clone());
                self.snapshots.record_written(meta, bytes);
            }
            Ordering::Equal => self.snapshots.record_rewritten(bytes),
            // Discard the result, because a newer snapshot from the leader was installed meanwhile.
            Ordering::Less => self.snapshots.record_outdated(),
        }
    }

    /// Schedules a rewrite of the snapshot at `index`, whose file was found damaged when a follower needed it.
    pub fn snapshot_damaged(&mut self, index: u64) {
        if index == self.raft.store().snapshot_meta().index {
            self.snapshots.request_again();
        }
    }

    /// Compares this member's store hash at `index` with the other members' hashes, and sends the
    /// hash to those members.
    fn compare_store(&mut self, index: u64, hash: u64) {
        let members = self.count_members();
        let agreement = self.hashes.add_own(index, hash, members);
        self.record_agreement(agreement);

        let from = self.settings.member;
        for member in self
            .applier
            .members()
            .iter()
            .filter(|member| member.id != from)
        {
            self.outgoing.push(Message {
                from,
                to: member.id,
                body: Body::StoreHash { index, hash },
            });
        }
    }

    fn count_members(&self) -> usize {
        let configuration = self.applier.configuration();
        configuration.voters.len() + configuration.learners.len()
    }

    /// Publishes the result of comparing store hashes with the other members.
    fn record_agreement(&mut self, agreement: Agreement) {
        self.raft_status.diverged = agreement != Agreement::Same || self.has_conflict;
        // `Damaged` means that a majority agrees on a different hash. Setting `outvoted` makes the
        // server replace this member, once the others have a quorum without it.
        if agreement == Agreement::Damaged && !self.raft_status.outvoted {
            error!("ALARM: the store differs from that of most members, this member is replaced");
            self.raft_status.outvoted = true;
        }
        self.applier.publish(self.raft_status);
    }

    /// Returns whether this member considers itself the leader. It might not have heard of a newer
    /// leader yet.
    pub fn leads(&self) -> bool {
        self.raft.raft.state == StateRole::Leader
    }

    /// Returns the leader, if this member knows it.
    pub fn leader(&self) -> Option<MemberId> {
        MemberId::new(self.raft.raft.leader_id)
    }

    /// Returns this member's current Raft term, which may not be on disk yet.
    pub fn term(&self) -> u64 {
        self.raft.raft.term
    }

    /// Returns the Raft index up to which the store reflects the log. It can lag behind the commit
    /// index.
    pub fn applied_index(&self) -> u64 {
        self.applier.applied_index()
    }

    /// Checks whether the term, the leader or this member's role has changed. If so, publishes the
    /// new status and resends all pending writes.
    fn follow_leader(&mut self, now: Duration) {
        let term = self.term();
        let leader = self.leader();
        let role = role(self.raft.raft.state);
        let before = self.raft_status;
        if (before.term, before.leader, before.role) == (term, leader, role) {
            return;
        }

        if before.leader != leader {
            self.raft_status.led_since = now;
            self.metrics.leader_changes.add(u64::from(leader.is_some()));
            match leader {
                Some(leader) if leader == self.settings.member => {
                    info!(term, "became leader");
                }
                Some(leader) => info!(term, %leader, "leader changed"),
                None => warn!(term, "no leader"),
            }
        }

        self.raft_status = RaftStatus {
            term,
            leader,
            role,
            ..self.raft_status
        };

        if before.role == Role::Leader {
            let leader = leader.and_then(|id| self.applier.member(id));
            self.changes.refuse_all(leader.as_ref());
            self.proposals.clear();
            self.full_quorum = missing_voters::FullQuorum::default();
            self.last_forwarded.clear();
            self.pipeline = pipeline::Pipeline::default();
            self.resize_windows();
        }
        if role == Role::Leader {
            self.clock.lead(term);
            self.peer_activity.become_leader(now);
        }

        self.clock_proposed = None;
        self.maintenance_proposed = None;
        self.maintained_revision = None;
        // Free the renewals of an earlier term, because a follower never uses the keeper.
        self.with_keeper(|keeper, _| keeper.enter_term(term));
        self.lease_queries.resend_all();
        self.forward_retries(now);
    }
}

fn role(state: StateRole) -> Role {
    match state {
        StateRole::Leader => Role::Leader,
        StateRole::Follower => Role::Follower,
        StateRole::Candidate | StateRole::PreCandidate => Role::Candidate,
    }
}

fn read(applied: &RwLock<AppliedState>) -> RwLockReadGuard<'_, AppliedState> {
    applied
        .read()
        .unwrap_or_else(std::sync::PoisonError::into_inner)
}
