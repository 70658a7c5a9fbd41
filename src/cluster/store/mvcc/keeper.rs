//! Decides, on the leader, which renewals need no log entry and which leases expire. It applies
//! from cluster version 11 on.
//!
//! A lease lasts its TTL from the moment when an acknowledged renewal was sent. These rules
//! guarantee that:
//!
//! - The log records the first renewal of a lease in each term. That record makes the next leader
//!   restart the TTL, once. Further renewals in the term change only the [`LeaseKeeper`].
//! - The leader acknowledges such a renewal only after a quorum has confirmed its leadership since
//!   the renewal arrived. Any successor is then elected later than the renewal was sent, so its
//!   restart of the TTL covers the renewal. This holds even if the old leader's clock has stopped.
//! - An expiry names its leases, because the other members do not know the deadlines.
//! - A lease whose deadline has passed is renewed only through the log, which orders the renewal
//!   before or after the expiry.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::access::ranges::Permission;

use super::{Lease, LeaseId, Leases, Operation, Renewals};
use crate::migrate::Rule;
use crate::{ClusterTime, EXPIRE_MAX, Store};

/// The renewals that the leader has accepted in its term without a log entry.
///
/// The keeper is not replicated. Every method takes the leader's applied store, and the time `now`
/// must never decrease within a term.
#[derive(Debug, Default)]
pub struct LeaseKeeper {
    term: u64,
    /// The time of each lease's last renewal. It is not a deadline, because the id of a revoked
    /// lease may be granted again with another TTL.
    renewed: BTreeMap<LeaseId, ClusterTime>,
    /// The next time to check each lease whose recorded deadline has passed.
    timers: BTreeSet<(ClusterTime, LeaseId)>,
    scan: Scan,
}

/// The last scan of the recorded deadlines. The next scan resumes there, so that a tick does not
/// revisit all leases that have outlived their recorded deadlines.
#[derive(Debug, Default)]
struct Scan {
    until: ClusterTime,
    store_clock: ClusterTime,
    leases_hash: u64,
}

/// The TTL and the deadline of a lease, as the leader knows them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Countdown {
    /// The granted TTL, in seconds.
    pub ttl: i64,
    pub deadline: ClusterTime,
}

impl LeaseKeeper {
    /// Sets the member's Raft term. A new term discards the renewals of the previous term.
    pub fn enter_term(&mut self, term: u64) {
        if self.term != term {
            *self = Self {
                term,
                ..Self::default()
            };
        }
    }

    /// Renews leases without the log. Returns a result for each lease, which is `None` if the
    /// renewal must go through the log. The log also reports all errors, such as a missing permission.
    pub fn renew(
        &mut self,
        store: &Store,
        renewals: &Renewals,
        now: ClusterTime,
    ) -> Vec<Option<Countdown>> {
        let rights = store.rights(&renewals.caller).ok();
        let renew = |&id: &LeaseId| {
            let lease = store.leases().get(id)?;
            let is_recorded = self.is_in_charge(store) && lease.is_kept_by_leader();
            let may_be_expiring = self.find_deadline(id, lease) <= now;
            let is_permitted = store.permits_lease(rights.as_ref()?, Permission::Write, id);
            if !is_recorded || may_be_expiring || !is_permitted {
                return None;
            }

            self.renewed.insert(id, now);
            Some(Countdown {
                ttl: lease.ttl,
                deadline: lease.deadline_from(now),
            })
        };
        renewals.leases.iter().map(renew).collect()
    }

    /// Returns the countdown of a lease, or `None` if the lease does not exist.
    pub fn find_countdown(
        &self,
        store: &Store,
        id: LeaseId,
        now: ClusterTime,
    ) -> Option<Countdown> {
        let lease = store.leases().get(id)?;
        let deadline = if self.is_in_charge(store) {
            self.find_deadline(id, lease)
        } else {
            lease.latest_deadline(now)
        };
        Some(Countdown {
            ttl: lease.ttl,
            deadline,
        })
    }

    /// Returns the deadline of a lease after its last renewal, whether or not the log records that renewal.
    pub fn find_deadline(&self, id: LeaseId, lease: Lease) -> ClusterTime {
        match self.renewed.get(&id) {
            Some(renewed) => lease.deadline.max(lease.deadline_from(*renewed)),
            None => lease.deadline,
        }
    }

    /// Returns whether [`LeaseKeeper::choose_expiry`] has a lease to check by the time `until`.
    pub fn has_work(&self, store: &Store, until: ClusterTime) -> bool {
        let leases = store.leases();
        let mut unscanned = leases.deadlines_between(self.find_scan_start(leases), until);
        let has_due_timer = self.timers.first().is_some_and(|(time, _)| *time <= until);
        self.is_in_charge(store) && (has_due_timer || unscanned.next().is_some())
    }

    /// Returns the operation that expires the leases that are due, if there are any. It removes a
    /// limited number of keys. A lease is chosen again until it is removed, so the operation may get lost.
    pub fn choose_expiry(&mut self, store: &Store, now: ClusterTime) -> Option<Operation> {
        if !self.is_in_charge(store) {
            return None;
        }
        let leases = store.leases();
        self.forget_ended(leases);
        self.start_timers(store, now);

        let mut due = BTreeSet::new();
        let mut keys = 0;
        while keys < EXPIRE_MAX
            && let Some(id) = self.take_due_timer(now)
        {
            let Some(lease) = leases.get(id) else {
                continue;
            };
            let deadline = self.find_deadline(id, lease);
            if deadline <= now {
                due.insert((deadline, id));
                keys += leases.keys(id).take(EXPIRE_MAX).count().max(1);
            } else if deadline > lease.deadline {
                // A recorded deadline needs no timer, because a later scan finds it.
                self.timers.insert((deadline, id));
            }
        }

        if due.is_empty() {
            return None;
        }
        self.timers.extend(&due);
        Some(Operation::Expire {
            due_by: now,
            leases: due.into_iter().map(|(_, id)| id).collect(),
        })
    }

    /// Returns whether the keeper decides on the leases. Until the store has extended them for this
    /// term, their deadlines lack the renewals that the previous leader has accepted.
    fn is_in_charge(&self, store: &Store) -> bool {
        store.follows(Rule::LeaderKeepsDeadlines)
            && store.leases().term == self.term
            && !store.is_forming()
    }

    /// Frees the records of leases that have ended, once they outnumber the existing leases.
    fn forget_ended(&mut self, leases: &Leases) {
        if self.renewed.len() > 2 * leases.count() {
            self.renewed.retain(|id, _| leases.get(*id).is_some());
            self.timers.retain(|(_, id)| leases.get(*id).is_some());
        }
    }

    /// Starts a timer for each recorded deadline that has passed since the last scan.
    fn start_timers(&mut self, store: &Store, now: ClusterTime) {
        let leases = store.leases();
        let start = self.find_scan_start(leases);
        self.timers.extend(leases.deadlines_between(start, now));
        self.scan = Scan {
            until: now,
            store_clock: store.clock(),
            leases_hash: leases.hash,
        };
    }

    fn find_scan_start(&self, leases: &Leases) -> ClusterTime {
        if leases.hash == self.scan.leases_hash {
            return self.scan.until;
        }
        // Go back, because an entry that is applied late can record a deadline that has already
        // passed. No new deadline precedes the store's clock.
        self.scan.until.min(self.scan.store_clock)
    }

    fn take_due_timer(&mut self, now: ClusterTime) -> Option<LeaseId> {
        let &(time, id) = self.timers.first()?;
        if time > now {
            return None;
        }
        self.timers.pop_first();
        Some(id)
    }
}
