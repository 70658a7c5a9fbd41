//! Executing v3 operations on keys. Transaction branches are chosen and checked before any write, so nothing fails halfway.

use std::sync::Arc;

use bytes::Bytes;

use oxetcd_base::access::ranges::KeyRange;

use super::version::{Change, copy_key};
use super::{
    Compare, Error, KeyValue, LeaseId, Op, OpResult, Operand, Put, Range, RangeView, Relation,
    Revision, State,
};
use crate::ClusterTime;

/// An operation whose comparisons have been evaluated, so that only the chosen transaction branches remain.
pub(super) enum Plan<'a> {
    Range(&'a Range),
    Put(&'a Put),
    Delete(&'a KeyRange, bool),
    Txn(bool, Vec<Plan<'a>>),
}

impl Plan<'_> {
    /// Returns whether the plan contains a put, at any depth.
    pub(super) fn has_put(&self) -> bool {
        self.visit(&mut |plan| match plan {
            Self::Put(_) => Err(()),
            Self::Range(_) | Self::Delete(..) | Self::Txn(..) => Ok(()),
        })
        .is_err()
    }

    fn visit<E>(&self, visit: &mut impl FnMut(&Self) -> Result<(), E>) -> Result<(), E> {
        if let Self::Txn(_, plans) = self {
            return plans.iter().try_for_each(|plan| plan.visit(visit));
        }
        visit(self)
    }
}

impl State {
    /// Evaluates the comparisons of `op`, and checks that the chosen branches can be executed.
    pub(super) fn plan<'a>(&self, op: &'a Op) -> Result<Plan<'a>, Error> {
        let plan = self.choose(op);

        // Run the checks in the same order as etcd, so that a request with several faults gets the
        // error that etcd would return.
        if let Op::Put(put) = op {
            self.check_lease(put.lease)?;
        }
        plan.visit(&mut |plan| match plan {
            Plan::Put(put) => self.check_put(put),
            Plan::Range(_) | Plan::Delete(..) | Plan::Txn(..) => Ok(()),
        })?;

        let is_outside_txn = matches!(op, Op::Range(_));
        plan.visit(&mut |plan| match plan {
            Plan::Range(range) if range.revision > 0 || range.revision < 0 && !is_outside_txn => {
                self.keyspace.check_readable(range.revision)
            }
            Plan::Range(_) | Plan::Put(_) | Plan::Delete(..) | Plan::Txn(..) => Ok(()),
        })?;

        Ok(plan)
    }

    fn choose<'a>(&self, op: &'a Op) -> Plan<'a> {
        match op {
            Op::Range(range) => Plan::Range(range),
            Op::Put(put) => Plan::Put(put),
            Op::Delete(delete) => Plan::Delete(&delete.range, delete.prev_kv),
            Op::Txn(txn) => {
                let holds = txn.compare.iter().all(|compare| self.holds(compare));
                let branch = if holds { &txn.success } else { &txn.failure };
                Plan::Txn(holds, branch.iter().map(|op| self.choose(op)).collect())
            }
        }
    }

    fn holds(&self, compare: &Compare) -> bool {
        let matches = |version: &KeyValue| {
            let order = match &compare.operand {
                Operand::Version(number) => version.version.cmp(number),
                Operand::Create(revision) => version.create_revision.cmp(revision),
                Operand::Mod(revision) => version.mod_revision.cmp(revision),
                Operand::Value(value) => version.value.cmp(value),
                Operand::Lease(lease) => version.lease.cmp(lease),
            };
            match compare.relation {
                Relation::Equal => order.is_eq(),
                Relation::Greater => order.is_gt(),
                Relation::Less => order.is_lt(),
                Relation::NotEqual => order.is_ne(),
            }
        };

        let mut found = self.keyspace.versions.current(&compare.range).peekable();
        if found.peek().is_none() {
            // Compare a missing key as if its numeric fields were 0. It has no value, so a value comparison always fails.
            return !matches!(compare.operand, Operand::Value(_)) && matches(&KeyValue::default());
        }
        found.all(|version| matches(version))
    }

    fn check_put(&self, put: &Put) -> Result<(), Error> {
        let needs_key = put.ignore_value || put.ignore_lease;
        if needs_key && !self.keyspace.versions.live.contains_key(&*put.key) {
            return Err(Error::KeyNotFound);
        }
        self.check_lease(put.lease)
    }

    fn check_lease(&self, id: LeaseId) -> Result<(), Error> {
        if id != 0 && self.leases.get(id).is_none() {
            return Err(Error::LeaseNotFound);
        }
        Ok(())
    }

    /// Executes the reads of a planned v3 operation, and skips its writes.
    pub(super) fn read(&self, plan: &Plan<'_>) -> Option<OpResult> {
        match plan {
            Plan::Range(range) => Some(self.view(range, self.keyspace.revision)),
            Plan::Put(_) | Plan::Delete(..) => None,
            Plan::Txn(succeeded, plans) => Some(OpResult::Txn {
                succeeded: *succeeded,
                results: plans.iter().filter_map(|plan| self.read(plan)).collect(),
            }),
        }
    }

    fn view(&self, range: &Range, revision: Revision) -> OpResult {
        OpResult::Range(Box::new(RangeView {
            versions: self.keyspace.versions.clone(),
            request: range.clone(),
            revision,
        }))
    }

    /// Calls `write`, and commits its changes, if any, as one revision.
    pub(super) fn write<T>(&mut self, now: ClusterTime, write: impl FnOnce(&mut Writer) -> T) -> T {
        let mut writer = Writer {
            state: self,
            changes: Vec::new(),
        };
        let result = write(&mut writer);

        let changes = writer.changes;
        if !changes.is_empty() {
            self.keyspace.commit(changes.into(), now);
        }
        result
    }

    /// Adds a change of the next revision, and returns the version that it replaces.
    fn insert(&mut self, change: &Change) -> Option<Arc<KeyValue>> {
        let version = change.at(self.keyspace.revision + 1);
        let previous = self.keyspace.insert(version);

        let previous_lease = previous.as_ref().map_or(0, |previous| previous.lease);
        let lease = match change {
            Change::Put(put) => put.lease,
            Change::Delete(_) => 0,
        };
        self.leases.move_key(version.key(), previous_lease, lease);
        previous
    }
}

/// A writer that applies key changes to the v3 state, and collects them into one new revision.
pub(super) struct Writer<'a> {
    state: &'a mut State,
    changes: Vec<Change>,
}

impl Writer<'_> {
    /// Executes a plan. This cannot fail, because [`State::plan`] has checked it.
    pub(super) fn run(&mut self, plan: &Plan<'_>) -> OpResult {
        match *plan {
            Plan::Range(range) => self.state.view(range, self.revision()),
            Plan::Put(put) => OpResult::Put {
                previous: self.put(put).filter(|_| put.prev_kv),
                revision: self.revision(),
            },
            Plan::Delete(range, prev_kv) => {
                let found = || self.state.keyspace.versions.current(range);
                let previous = if prev_kv {
                    found().cloned().collect()
                } else {
                    Vec::new()
                };

                // List the keys only in the revision's changes, because they may be all keys of the store.
                let first = self.changes.len();
                (self.changes).extend(found().map(|version| Change::Delete(version.key.clone())));
                let deleted = self.delete_listed(first);

                OpResult::Delete {
                    revision: self.revision(),
                    deleted,
                    previous,
                }
            }
            Plan::Txn(succeeded, ref plans) => OpResult::Txn {
                succeeded,
                results: plans.iter().map(|plan| self.run(plan)).collect(),
            },
        }
    }

    /// Returns the revision that the keyspace would have if the transaction ended here.
    fn revision(&self) -> Revision {
        self.state.keyspace.revision + Revision::from(!self.changes.is_empty())
    }

    fn put(&mut self, put: &Put) -> Option<Arc<KeyValue>> {
        let keyspace = &self.state.keyspace;
        let mod_revision = keyspace.revision + 1;

        // Copy the request's key and value, because a `Bytes` clone would keep the whole log entry in memory.
        let mut version = match keyspace.versions.live.get(&*put.key) {
            Some(current) => KeyValue {
                key: current.key.clone(),
                create_revision: current.create_revision,
                version: current.version + 1,
                ..KeyValue::default()
            },
            None => KeyValue {
                key: copy_key(&put.key),
                create_revision: mod_revision,
                version: 1,
                ..KeyValue::default()
            },
        };
        version.mod_revision = mod_revision;

        // For `ignore_value` and `ignore_lease`, read the key as it was before the transaction. An earlier operation in
        // the same transaction may have deleted it.
        let kept = |is_kept: bool| {
            let before = || keyspace.versions.get_at(&put.key, keyspace.revision);
            is_kept.then(before).flatten()
        };
        version.value = kept(put.ignore_value).map_or_else(
            || Bytes::copy_from_slice(&put.value),
            |kept| kept.value.clone(),
        );
        version.lease = kept(put.ignore_lease).map_or(put.lease, |kept| kept.lease);

        let change = Change::Put(Arc::new(version));
        let previous = self.state.insert(&change);
        self.changes.push(change);
        previous
    }

    /// Deletes the keys of a lease, and returns their number.
    pub(super) fn delete_leased(&mut self, id: LeaseId) -> usize {
        let first = self.changes.len();
        let keys = self.state.leases.keys(id).cloned();
        self.changes.extend(keys.map(Change::Delete));
        self.delete_listed(first)
    }

    /// Executes the deletions that `changes` lists from the position `first` on, and returns their number.
    fn delete_listed(&mut self, first: usize) -> usize {
        let listed = &self.changes[first..];
        let keyspace = &mut self.state.keyspace;
        keyspace.reserve_tombstones(listed.iter().map(Change::key));

        for change in listed {
            self.state.insert(change);
        }
        listed.len()
    }
}
