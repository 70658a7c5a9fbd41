//! A plain model of the v3 keyspace, which keeps a copy of all keys for each revision and frees nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use oxetcd_base::access::ranges::KeyRange;
use oxetcd_store::ClusterTime;
use oxetcd_store::mvcc::{
    Error, KeyValue, LeaseId, Op, OpResult, Operand, Operation, Relation, Reply, Revision,
    WatchEvent,
};

type Keys = BTreeMap<Bytes, KeyValue>;

/// A result, in a form that can be compared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seen {
    /// The keys that were read, replaced or deleted.
    Keys(Vec<KeyValue>),
    Txn(bool, Vec<Seen>),
    Ttl(i64),
    Done,
}

impl Seen {
    pub fn of(reply: &Reply) -> Self {
        match reply {
            Reply::Kv(result) => Self::of_op(result),
            Reply::Ttl(ttl) => Self::Ttl(*ttl),
            Reply::Done => Self::Done,
        }
    }

    pub fn of_op(result: &OpResult) -> Self {
        let keys = match result {
            OpResult::Range(view) => view.read().kvs,
            OpResult::Put { previous, .. } => previous.iter().cloned().collect(),
            OpResult::Delete { previous, .. } => previous.clone(),
            OpResult::Txn { succeeded, results } => {
                return Self::Txn(*succeeded, results.iter().map(Self::of_op).collect());
            }
        };
        Self::Keys(keys.iter().map(|kv| KeyValue::clone(kv)).collect())
    }
}

#[derive(Clone, Copy)]
struct Lease {
    ttl: i64,
    deadline: ClusterTime,
    is_extended: bool,
}

/// An operation that was committed.
pub struct Committed {
    pub operation: Operation,
    pub result: Result<Seen, Error>,
    pub revision: Revision,
}

pub struct Model {
    /// The keys at each revision, and its events. There is no revision 0.
    revisions: Vec<(Keys, Vec<WatchEvent>)>,
    pub compacted: Revision,
    /// The highest revision at which a client's compaction is refused.
    requested: Revision,
    leases: BTreeMap<LeaseId, Lease>,
    term: u64,
    pub log: Vec<Committed>,
    /// The simulated time at which each lease expired.
    pub expired: BTreeMap<LeaseId, Duration>,
}

/// The circumstances of an entry.
pub struct Context {
    pub clock: ClusterTime,
    pub term: u64,
    pub is_full: bool,
    /// Whether the entry is the leader's own, at a cluster version that tells it from a client's.
    pub is_automatic: bool,
    pub now: Duration,
}

fn contains(range: &KeyRange, key: &Bytes) -> bool {
    *key == range.key || !range.end.is_empty() && (&range.key..&range.end).contains(&key)
}

fn within(keys: &Keys, range: &KeyRange) -> Vec<KeyValue> {
    let found = keys.values().filter(|kv| contains(range, &kv.key));
    found.cloned().collect()
}

impl Default for Model {
    fn default() -> Self {
        Self {
            revisions: vec![Default::default(); 2],
            compacted: -1,
            requested: -1,
            leases: BTreeMap::new(),
            term: 0,
            log: Vec::new(),
            expired: BTreeMap::new(),
        }
    }
}

impl Model {
    pub fn revision(&self) -> Revision {
        Revision::try_from(self.revisions.len()).expect("few revisions") - 1
    }

    fn at(&self, revision: Revision) -> &(Keys, Vec<WatchEvent>) {
        &self.revisions[usize::try_from(revision).expect("a positive revision")]
    }

    pub fn keys_at(&self, revision: Revision, range: &KeyRange) -> Seen {
        Seen::Keys(within(&self.at(revision).0, range))
    }

    /// The events of a range in the revisions after `seen` up to `reached`.
    pub fn events(&self, range: &KeyRange, seen: Revision, reached: Revision) -> Vec<WatchEvent> {
        let events = (seen + 1..=reached).flat_map(|revision| &self.at(revision).1);
        let events = events.filter(|event| contains(range, &event.kv.key));
        events.cloned().collect()
    }

    /// The last revision that deleted a key.
    pub fn last_deletion(&self) -> Option<Revision> {
        let deletes = |event: &WatchEvent| event.kv.version == 0;
        (1..=self.revision()).rfind(|revision| self.at(*revision).1.iter().any(deletes))
    }

    pub fn has_lease(&self, id: LeaseId) -> bool {
        self.leases.contains_key(&id)
    }

    pub fn has_leases(&self) -> bool {
        !self.leases.is_empty()
    }

    fn compact(&mut self, revision: Revision, is_automatic: bool) -> Result<Seen, Error> {
        let last = if is_automatic {
            &mut self.compacted
        } else {
            &mut self.requested
        };
        if revision <= *last {
            return Err(Error::Compacted);
        }

        *last = revision;
        self.compacted = self.compacted.max(revision);
        Ok(Seen::Done)
    }

    /// Applies an operation, and returns what the store has to answer.
    pub fn apply(&mut self, operation: &Operation, context: &Context) -> &Result<Seen, Error> {
        let until = |ttl: i64| context.clock.plus(Duration::from_secs(ttl.unsigned_abs()));
        if std::mem::replace(&mut self.term, context.term) != context.term {
            for lease in self.leases.values_mut().filter(|lease| !lease.is_extended) {
                (lease.deadline, lease.is_extended) = (until(lease.ttl), true);
            }
        }
        let fresh = |ttl| Lease {
            ttl,
            deadline: until(ttl),
            is_extended: false,
        };
        let result = match operation {
            Operation::Kv(op) => self.write(op, context.is_full),
            Operation::Compact(revision) => self.compact(*revision, context.is_automatic),
            Operation::Grant { .. } if context.is_full => Err(Error::NoSpace),
            Operation::Grant { id, ttl } => {
                self.leases.insert(*id, fresh(*ttl));
                Ok(Seen::Ttl(*ttl))
            }
            Operation::Renew(id) | Operation::Revoke(id) if !self.leases.contains_key(id) => {
                Err(Error::LeaseNotFound)
            }
            Operation::Renew(id) => {
                let ttl = self.leases[id].ttl;
                self.leases.insert(*id, fresh(ttl));
                Ok(Seen::Ttl(ttl))
            }
            Operation::Revoke(id) => {
                self.remove_lease(*id);
                Ok(Seen::Done)
            }
            Operation::Maintain => Ok(Seen::Done),
            Operation::Expire { due_by, leases } => {
                for id in leases {
                    if (self.leases.get(id)).is_some_and(|lease| lease.deadline <= *due_by) {
                        self.remove_lease(*id);
                        self.expired.insert(*id, context.now);
                    }
                }
                Ok(Seen::Done)
            }
            Operation::SetPermission { .. } | Operation::Announce { .. } => {
                unreachable!("no client sends it")
            }
        };
        self.log.push(Committed {
            operation: operation.clone(),
            result,
            revision: self.revision(),
        });
        &self.log[self.log.len() - 1].result
    }

    fn remove_lease(&mut self, id: LeaseId) {
        self.leases.remove(&id);
        let mut next = (self.at(self.revision()).0.clone(), Vec::new());
        let held = next.0.values().filter(|kv| kv.lease == id);
        for key in held.map(|kv| kv.key.clone()).collect::<Vec<_>>() {
            self.change(&mut next, key, None);
        }
        self.revisions.extend((!next.1.is_empty()).then_some(next));
    }

    /// Runs the operation on a copy, which an error drops.
    fn write(&mut self, op: &Op, is_full: bool) -> Result<Seen, Error> {
        let mut next = (self.at(self.revision()).0.clone(), Vec::new());
        let seen = self.run(op, &mut next)?;
        if is_full && next.1.iter().any(|event| event.kv.version > 0) {
            return Err(Error::NoSpace);
        }
        self.revisions.extend((!next.1.is_empty()).then_some(next));
        Ok(seen)
    }

    fn run(&self, op: &Op, next: &mut (Keys, Vec<WatchEvent>)) -> Result<Seen, Error> {
        Ok(match op {
            Op::Range(range) if range.revision == 0 => Seen::Keys(within(&next.0, &range.range)),
            Op::Range(range) if range.revision < self.compacted => return Err(Error::Compacted),
            Op::Range(range) => self.keys_at(range.revision, &range.range),
            Op::Put(put) if put.lease != 0 && !self.leases.contains_key(&put.lease) => {
                return Err(Error::LeaseNotFound);
            }
            Op::Put(put) => {
                let previous = next.0.get(&put.key).cloned();
                self.change(next, put.key.clone(), Some((put.value.clone(), put.lease)));
                Seen::Keys(previous.into_iter().collect())
            }
            Op::Delete(delete) => {
                let previous = within(&next.0, &delete.range);
                for kv in &previous {
                    self.change(next, kv.key.clone(), None);
                }
                Seen::Keys(previous)
            }
            Op::Txn(txn) => {
                let holds = txn.compare.iter().all(|compare| {
                    let found = self.at(self.revision()).0.get(&compare.range.key);
                    let is = Operand::Mod(found.map_or(0, |kv| kv.mod_revision));
                    (is == compare.operand) == (compare.relation == Relation::Equal)
                });
                let branch = if holds { &txn.success } else { &txn.failure };
                let results = branch.iter().map(|op| self.run(op, next));
                Seen::Txn(holds, results.collect::<Result<_, _>>()?)
            }
        })
    }

    /// Puts a key with a value and a lease, or deletes it.
    fn change(
        &self,
        next: &mut (Keys, Vec<WatchEvent>),
        key: Bytes,
        put: Option<(Bytes, LeaseId)>,
    ) {
        let revision = self.revision() + 1;
        let before = next.0.remove(&key);
        let mut kv = KeyValue {
            key: key.clone(),
            mod_revision: revision,
            ..KeyValue::default()
        };
        if let Some((value, lease)) = put {
            (kv.value, kv.lease) = (value, lease);
            kv.create_revision = before.as_ref().map_or(revision, |kv| kv.create_revision);
            kv.version = before.map_or(0, |kv| kv.version) + 1;
            next.0.insert(key.clone(), kv.clone());
        }
        let previous = self.at(revision - 1).0.get(&key);
        next.1.push(WatchEvent {
            previous: previous
                .filter(|_| kv.version != 1)
                .cloned()
                .map(Into::into),
            kv: kv.into(),
        });
    }
}
