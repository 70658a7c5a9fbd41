//! Tracks v3 leases: when each expires on the cluster's clock, and which keys are attached to it.

use std::time::Duration;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};

use super::Error;
use crate::ClusterTime;
use crate::encoding::hash;

/// The id of a lease; 0 stands for none.
pub type LeaseId = i64;

/// The minimum lease TTL in seconds, as in etcd with its default timing. A shorter TTL is raised to it.
pub(super) const TTL_MIN: i64 = 2;
/// The maximum lease TTL in seconds, as in etcd.
pub(super) const TTL_MAX: i64 = 9_000_000_000;

/// The number of bytes that each lease adds to the store's size for the quota.
const LEASE_BYTES: usize = 128;

/// The TTL and deadline of a lease. Its attached keys are stored in `Leases`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The granted TTL, in seconds.
    pub ttl: i64,
    /// The deadline that the log records. If the lease [is kept by the
    /// leader](Lease::is_kept_by_leader), the actual deadline may be later.
    pub deadline: ClusterTime,
    pub(super) state: LeaseState,
}

/// The meaning of a lease's recorded deadline. Snapshots and hashes contain these numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum LeaseState {
    /// The deadline is exact, and the next leader restarts the TTL.
    Recorded = 0,
    /// A leader change has restarted the TTL since the last renewal. That happens at most once per
    /// renewal, so that repeated elections cannot keep a dead client's lease alive.
    Extended = 1,
    /// The leader may have accepted later renewals without the log. The next leader restarts the
    /// TTL, which covers them. This state needs cluster version 11.
    KeptByLeader = 2,
}

impl LeaseState {
    /// All states. Each one's position is its number.
    pub(super) const ALL: [Self; 3] = [Self::Recorded, Self::Extended, Self::KeptByLeader];
}

impl Lease {
    fn starting(ttl: i64, now: ClusterTime, state: LeaseState) -> Self {
        Self {
            ttl,
            deadline: now.plus(Duration::from_secs(ttl.unsigned_abs())),
            state,
        }
    }

    /// Returns whether only the leader knows the deadline, because it accepts renewals without the log.
    pub fn is_kept_by_leader(self) -> bool {
        self.state == LeaseState::KeptByLeader
    }

    /// Returns the latest deadline that the renewals up to the time `now` can have given the lease.
    pub fn latest_deadline(self, now: ClusterTime) -> ClusterTime {
        if self.is_kept_by_leader() {
            self.deadline.max(self.deadline_from(now))
        } else {
            self.deadline
        }
    }

    /// Returns the deadline that a renewal at the time `start` sets.
    pub(super) fn deadline_from(self, start: ClusterTime) -> ClusterTime {
        Self::starting(self.ttl, start, self.state).deadline
    }

    pub(super) fn hash(self, id: LeaseId) -> u64 {
        hash::numbers([
            id.cast_unsigned(),
            self.ttl.cast_unsigned(),
            self.deadline.as_nanos(),
            self.state as u64,
        ])
    }
}

/// The table of all leases, with indexes of their deadlines and attached keys.
#[derive(Clone, Debug, Default)]
pub struct Leases {
    by_id: OrdMap<LeaseId, Lease>,
    deadlines: OrdSet<(ClusterTime, LeaseId)>,
    keys: OrdSet<(LeaseId, Bytes)>,
    /// The Raft term of the last applied v3 entry, used to detect a new leader.
    pub(super) term: u64,
    /// The sum of the hashes of all leases. It is part of the store hash that members compare.
    pub(super) hash: u64,
}

impl Leases {
    pub fn get(&self, id: LeaseId) -> Option<Lease> {
        self.by_id.get(&id).copied()
    }

    /// Returns all leases, ordered by id.
    pub fn all(&self) -> impl ExactSizeIterator<Item = (LeaseId, Lease)> {
        self.by_id.iter().map(|(id, lease)| (*id, *lease))
    }

    /// Returns the recorded deadlines from `start` up to and including `end`, in order.
    pub(crate) fn deadlines_between(
        &self,
        start: ClusterTime,
        end: ClusterTime,
    ) -> impl Iterator<Item = (ClusterTime, LeaseId)> {
        let from_start = self.deadlines.range((start, LeaseId::MIN)..).copied();
        from_start.take_while(move |(deadline, _)| *deadline <= end)
    }

    pub fn count(&self) -> usize {
        self.by_id.len()
    }

    /// Returns the keys of a lease, in order.
    pub fn keys(&self, id: LeaseId) -> impl Iterator<Item = &Bytes> {
        let from = self.keys.range((id, Bytes::new())..);
        from.map_while(move |(lease, key)| (*lease == id).then_some(key))
    }

    pub(crate) fn count_keys(&self) -> usize {
        self.keys.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.count() * LEASE_BYTES
    }

    /// Returns the lease with the earliest deadline, if that deadline has passed.
    pub(super) fn first_due(&self, now: ClusterTime) -> Option<LeaseId> {
        let &(deadline, id) = self.deadlines.get_min()?;
        (deadline <= now).then_some(id)
    }

    /// Creates a lease, and returns the granted TTL in seconds, which is at least `TTL_MIN`.
    pub(super) fn grant(&mut self, id: LeaseId, ttl: i64, now: ClusterTime) -> Result<i64, Error> {
        if id == 0 {
            return Err(Error::LeaseNotFound);
        } else if ttl > TTL_MAX {
            return Err(Error::TtlTooLarge);
        } else if self.by_id.contains_key(&id) {
            return Err(Error::LeaseExists);
        }

        let ttl = ttl.max(TTL_MIN);
        self.set(id, Some(Lease::starting(ttl, now, LeaseState::Recorded)));
        Ok(ttl)
    }

    /// Restarts a lease's countdown at `now`, and returns its TTL.
    pub(super) fn renew(
        &mut self,
        id: LeaseId,
        now: ClusterTime,
        state: LeaseState,
    ) -> Result<i64, Error> {
        let ttl = self.get(id).ok_or(Error::LeaseNotFound)?.ttl;
        self.set(id, Some(Lease::starting(ttl, now, state)));
        Ok(ttl)
    }

    /// Records the Raft term of the entry being applied. If the term is new, restarts the leases'
    /// TTLs, because clients could not renew them during the election.
    ///
    /// A TTL is restarted at most once between renewals, so that repeated elections do not keep a
    /// dead client's lease alive.
    pub(super) fn enter_term(&mut self, term: u64, now: ClusterTime) {
        if std::mem::replace(&mut self.term, term) == term {
            return;
        }

        for (id, lease) in self.clone().all() {
            if lease.state != LeaseState::Extended {
                let extended = Lease::starting(lease.ttl, now, LeaseState::Extended);
                self.set(id, Some(extended));
            }
        }
    }

    /// Makes the next leader restart the TTL of every lease, including leases that an earlier
    /// leader has already extended.
    pub(super) fn allow_extensions(&mut self) {
        self.term = 0;
        for (id, mut lease) in self.clone().all() {
            lease.state = LeaseState::Recorded;
            self.set(id, Some(lease));
        }
    }

    /// Records the [latest deadline](Lease::latest_deadline) of each lease.
    pub(super) fn assume_renewals(&mut self, now: ClusterTime) {
        for (id, mut lease) in self.clone().all() {
            if lease.is_kept_by_leader() {
                lease.deadline = lease.latest_deadline(now);
                self.set(id, Some(lease));
            }
        }
    }

    /// Adds or replaces a lease, or removes it if `lease` is `None`. A lease must have no keys when it is removed.
    pub(super) fn set(&mut self, id: LeaseId, lease: Option<Lease>) {
        let previous = match lease {
            Some(lease) => self.by_id.insert(id, lease),
            None => self.by_id.remove(&id),
        };

        if let Some(previous) = previous {
            self.deadlines.remove(&(previous.deadline, id));
            self.hash = self.hash.wrapping_sub(previous.hash(id));
        }
        if let Some(lease) = lease {
            self.deadlines.insert((lease.deadline, id));
            self.hash = self.hash.wrapping_add(lease.hash(id));
        }
    }

    /// Moves a key from one lease to another. An id of 0 stands for no lease.
    pub(super) fn move_key(&mut self, key: &Bytes, from: LeaseId, to: LeaseId) {
        if from != to && from != 0 {
            self.keys.remove(&(from, key.clone()));
        }
        if from != to && to != 0 {
            self.keys.insert((to, key.clone()));
        }
    }
}
