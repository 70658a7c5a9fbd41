//! The replicated store. This crate does no I/O and is deterministic, so every member reaches the
//! same state.
//!
//! [`Store::apply`] takes a [`Stamped`] command, and produces an [`Event`] or an [`Error`]. The
//! modules, in reading order:
//!
//! - `command`, `transaction`, `event`, `error`, `time`: the input and output types.
//! - `tree`: the v2 keys and their listings.
//! - `state`: members, join permits, applied command ids, idempotency keys, alarms and counters.
//! - `apply`: one file per kind of command. Changing how a command is applied needs a new cluster
//!   version.
//! - `effort`: whether a command takes long to apply.
//! - `watch`: the event history, and the lookup of an event's watchers.
//! - `mvcc`: the v3 keyspace.
//! - `audit`: the history of who changed what, and the atomic multi-key writes of `etcdctl apply`
//!   and `undo`.
//! - `fleet_records`: the rollouts and drains.
//! - `migrate`: everything that differs at older cluster versions.
//! - `recovery`: advancing the index and the revision after a restore.
//! - `expired`: the keys whose TTL has run out since a backup.
//! - `codec`: the encoding of commands.
//! - `image`: the encoding and the hash of the whole store.
//! - `encoding`: the primitives that `codec` and `image` share.

mod apply;
mod audit;
pub mod codec;
pub mod command;
mod effort;
pub mod encoding;
pub mod error;
pub mod event;
pub mod expired;
mod fleet_records;
pub mod image;
mod last_change;
mod load;
mod migrate;
pub mod mvcc;
mod recovery;
mod roles;
mod state;
#[cfg(test)]
mod tests;
pub mod time;
pub mod transaction;
pub mod tree;
pub mod watch;

use std::sync::Arc;

use oxetcd_base::access::Rules;
use oxetcd_base::access::hosts::Hosts;
use oxetcd_base::access::site_grants::SiteGrants;
use oxetcd_base::cluster::{ClusterVersion, Member, MemberId};

pub use self::tree::{path, reserved};
pub use self::watch::history;
pub(crate) use apply::EXPIRE_MAX;
pub use audit::{
    HistoryCommand, HistoryOperation, LoggedChange, LoggedCommand, SecretValue, WatchUpdate,
    WholeChange,
};
pub use command::{
    Absent, Check, Command, CommandId, Condition, FleetDecision, KeyRenewals, LogEntry, Stamped,
    VersionRaise,
};
pub use encoding::binary::Malformed;
pub use error::{Code, Error};
pub use event::{Action, Event, NodeView};
pub use fleet_records::FleetRecords;
pub use load::LoadedNode;
pub use recovery::BumpError;
pub use state::alarms::{Alarm, AlarmChange};
pub use state::counters::Counts;
pub use time::{ClusterTime, WallTime};
pub use transaction::{Outcome, Transaction, TransactionResult};
pub use tree::content::{Content, Value};
pub use tree::listing::{FoundNode, Listing};
pub use tree::path::{Path, PathError, count_names};
pub use tree::walk::{Place, Step, Walk};
pub use watch::history::{HistoryLimits, PastEvents, SCAN_MAX};
pub use watch::interest::Interest;
pub use watch::watcher_index::WatcherIndex;

use bytes::Bytes;

use state::alarms::Alarms;
use state::applied::Applied;
use state::counters::Counters;
use state::idempotency::IdempotencyCache;
use state::members::Members;
use state::permits::Permits;
use tree::Tree;
use watch::history::History;

/// The approximate memory of a v2 key or directory, besides its name and its value.
const NODE_BYTES: usize = 256;

/// The approximate memory of the index entry for a v2 key's TTL, or for a v3 key's lease.
const EXPIRY_BYTES: usize = 96;

/// The replicated state of the cluster, such as keys, members and access rules, plus operation
/// counters for statistics.
///
/// Cloning takes constant time, and a clone does not see later changes. Only the read counters are
/// shared between clones.
#[derive(Clone)]
pub struct Store {
    version: ClusterVersion,
    index: u64,
    clock: ClusterTime,
    wall_clock_zero: WallTime,
    tree: Tree,
    members: Members,
    permits: Permits,
    applied: Applied,
    idempotency: IdempotencyCache,
    access: Arc<Rules>,
    access_hash: u64,
    /// The rights that are derived from the assignments of sites, or `None` without a site.
    site_grants: Option<Arc<SiteGrants>>,
    hosts: Hosts,
    records: FleetRecords,
    /// The rollouts and drains of stored data below cluster version 6. The raise moves them to `records`.
    unmigrated_records: migrate::rollouts::Records,
    alarms: Alarms,
    history: History,
    counters: Counters,
    v3: mvcc::State,
    audit: audit::AuditLog,
}

/// The item counts and byte sizes of a store's keys and event history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    /// The number of keys and directories in the v2 tree, including the root. v3 keys are not
    /// counted.
    pub keys: usize,
    /// The total size of all keys and values, in bytes. It includes old v3 versions, plus a fixed
    /// overhead for each v3 version and lease.
    pub bytes: usize,
    /// The number of past v2 events that are kept for watches.
    pub events: usize,
    /// The size of the v2 events that are kept for watches, in bytes.
    pub event_bytes: usize,
    /// The lowest index at which a watch can start.
    pub oldest_index: u64,
}

impl Store {
    /// Creates an empty store at cluster version 1.
    pub fn new(limits: HistoryLimits) -> Self {
        Self {
            version: ClusterVersion::V1,
            index: 0,
            clock: ClusterTime::ZERO,
            wall_clock_zero: WallTime::default(),
            tree: Tree::new(),
            members: Members::default(),
            permits: Permits::default(),
            applied: Applied::default(),
            idempotency: IdempotencyCache::default(),
            access: Arc::default(),
            access_hash: codec::access_codec::hash_rules(&Rules::default()),
            site_grants: None,
            hosts: Hosts::default(),
            records: FleetRecords::default(),
            unmigrated_records: migrate::rollouts::Records::default(),
            alarms: Alarms::default(),
            history: History::new(limits, 0),
            counters: Counters::default(),
            v3: mvcc::State::default(),
            audit: audit::AuditLog::default(),
        }
    }

    pub fn version(&self) -> ClusterVersion {
        self.version
    }

    /// Returns the v2 index of the latest change. This is neither the v3 revision nor the Raft
    /// index.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Returns the cluster's clock as of the last applied entry.
    pub fn clock(&self) -> ClusterTime {
        self.clock
    }

    /// Returns the leader's estimate of the wall time at which the cluster's clock read zero. Members use it to convert
    /// deadlines to wall time, so that they all report the same expiration to clients.
    pub fn wall_clock_zero(&self) -> WallTime {
        self.wall_clock_zero
    }

    /// Returns the earliest time at which a key or directory expires. The node is removed by a
    /// [`Command::Expire`] with that timestamp or a later one.
    pub fn next_deadline(&self) -> Option<ClusterTime> {
        self.tree.next_deadline().map(|&(deadline, _)| deadline)
    }

    /// Returns the earliest time after `time` at which a key or directory expires.
    pub fn next_deadline_after(&self, time: ClusterTime) -> Option<ClusterTime> {
        self.tree.next_deadline_after(time)
    }

    /// Returns the members, ordered by id.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.entries().map(|entry| &entry.member)
    }

    /// Lists the members that have recorded a capacity, each with the bytes that it can hold.
    pub fn capacities(&self) -> impl Iterator<Item = (MemberId, u64)> {
        let capacities = self.members.capacities().iter();
        capacities.map(|(id, bytes)| (*id, *bytes))
    }

    /// Returns whether the cluster version lets members record their capacities.
    pub fn records_capacities(&self) -> bool {
        self.accepts(migrate::Feature::Capacities)
    }

    /// Returns a member's client URLs if it advertises several, and otherwise an empty slice.
    pub fn client_urls(&self, id: MemberId) -> &[String] {
        self.members
            .client_urls()
            .get(&id)
            .map_or(&[], Vec::as_slice)
    }

    /// Returns whether `id` belongs to a removed member. Member ids are never reused. The store
    /// remembers only about a thousand removed ids.
    pub fn is_removed(&self, id: MemberId) -> bool {
        self.applied.is_closed(id)
    }

    /// Returns the ids of the members that the store remembers as removed, in ascending order.
    pub fn removed_ids(&self) -> impl Iterator<Item = MemberId> {
        self.applied.closed()
    }

    /// Returns the access rules: users, roles, and whether access control is enabled.
    pub fn access(&self) -> &Arc<Rules> {
        &self.access
    }

    /// Returns a hash of the access rules, which is the same on all members.
    pub fn access_hash(&self) -> u64 {
        self.access_hash
    }

    /// Returns the hosts that are enrolled with managed TLS.
    pub fn hosts(&self) -> &Hosts {
        &self.hosts
    }

    /// Returns the active alarms, ordered by member.
    pub fn alarms(&self) -> impl ExactSizeIterator<Item = (MemberId, Alarm)> {
        self.alarms.iter()
    }

    /// Recomputes the rights from sites, and the hash that is used to detect permission changes.
    fn update_access_hash(&mut self) {
        self.access_hash = codec::access_codec::hash_rules(&self.access);
        if let Some(grants) = self.v3.hash_grants() {
            self.access_hash = encoding::hash::numbers([self.access_hash, grants]);
        }
        // Make the hash change whenever an enrolled host loses its rights, for example by
        // revocation. New enrolments need not change the hash, because they affect no existing
        // caller.
        if self.hosts.withdrawals > 0 {
            self.access_hash = encoding::hash::numbers([self.access_hash, self.hosts.withdrawals]);
        }
        if let Some(assignments) = self.derive_site_grants() {
            self.access_hash = encoding::hash::numbers([self.access_hash, assignments]);
        }
    }

    /// Returns the alarm that currently blocks writes, if any. Only commands that [store new
    /// data](Command::needs_space) are blocked.
    pub fn write_stop(&self) -> Option<Alarm> {
        self.alarms.stops_writes(self.members.entries().count())
    }

    /// Returns the raw value of `/_etcd/config`, which holds the cluster's settings, or `None` if
    /// that key was never written.
    pub fn settings(&self) -> Option<Bytes> {
        let path = Path::parse(reserved::CONFIG).ok()?;
        self.tree.get(&path)?.value.clone().map(Bytes::from_owner)
    }

    /// Returns the counts of writes since the cluster was founded, and of reads since this member started.
    pub fn counters(&self) -> Counts {
        self.counters.counts()
    }

    /// Takes over the read counters of `before`, the store that this one replaces when a snapshot is installed.
    pub fn keep_counting(&mut self, before: &Self) {
        self.counters.share_reads(&before.counters);
    }

    /// Returns the number of keys and directories in both keyspaces, excluding the cluster's
    /// internal keys.
    pub fn client_keys(&self) -> usize {
        let keys = self.tree.nodes().keys();
        keys.filter(|path| !reserved::is_internal(path)).count() + self.keyspace().count()
    }

    pub fn is_used(&self) -> bool {
        let access = self.access();
        self.client_keys() > 0
            || self.leases().count() > 0
            || access.enabled
            || !access.users.is_empty()
            || !access.roles.is_empty()
    }

    /// Returns the counts and sizes of the keys and of the event history.
    pub fn size(&self) -> Size {
        Size {
            keys: self.tree.nodes().len(),
            bytes: self.tree.bytes() + self.v3.bytes(),
            events: self.history.len(),
            event_bytes: self.history.bytes(),
            oldest_index: self.history.dropped() + 1,
        }
    }

    /// Returns the approximate memory that the keys need beyond [`Size::bytes`]. It is most of the
    /// memory of a small v2 key.
    pub fn count_index_bytes(&self) -> usize {
        let expiring = self.tree.count_deadlines() + self.leases().count_keys();
        self.tree.nodes().len() * NODE_BYTES + expiring * EXPIRY_BYTES
    }

    /// Returns the node at `path`. The lookup is cheap enough to do under a lock. Listing a
    /// directory is not, so release the lock before walking the result.
    ///
    /// # Errors
    ///
    /// - [`Code::KeyNotFound`]: the key or a parent is missing. The error names the first missing
    ///   path.
    /// - [`Code::NotDirectory`]: a parent is a file. The error names that file.
    pub fn get(&self, path: &Path) -> Result<FoundNode, Error> {
        let found = self.tree.find(path, self.index);
        self.counters.count_read(found.is_ok());
        found.map(|node| FoundNode::new(path, node, self.tree.nodes()))
    }

    /// Returns the node at `key`, without incrementing the read counters.
    pub fn peek(&self, key: &str) -> Option<FoundNode> {
        let path = Path::parse(key).ok()?;
        Some(FoundNode::new(
            &path,
            self.tree.get(&path)?,
            self.tree.nodes(),
        ))
    }

    pub fn has_member_named(&self, name: &str) -> bool {
        self.members().any(|member| member.name == name)
    }

    /// Returns whether there is a node at `path`, without incrementing the read counters.
    pub fn contains(&self, path: &Path) -> bool {
        self.tree.get(path).is_some()
    }

    /// Returns whether `path` is a directory in the v2 tree. Returns false for a missing key.
    pub fn is_directory(&self, path: &Path) -> bool {
        self.tree
            .get(path)
            .is_some_and(tree::node::Node::is_directory)
    }

    /// Returns the number of v2 events that this member has recorded. Unlike the store index, the
    /// number ignores TTL refreshes and can differ between members.
    pub fn event_counter(&self) -> u64 {
        self.history.pushed
    }

    /// Returns the past events that match `interest`, starting at index `since`. The result is empty for a future index.
    ///
    /// The search stops after `limit` matches, or after examining [`history::SCAN_MAX`] events. If it stops early, the
    /// result contains the index to continue from.
    ///
    /// # Errors
    ///
    /// [`Code::EventIndexCleared`]: events from index `since` are no longer in the history.
    pub fn history_since(
        &self,
        interest: &Interest,
        since: u64,
        limit: usize,
    ) -> Result<PastEvents, Error> {
        self.history.since(interest, since, limit, self.index)
    }
}
