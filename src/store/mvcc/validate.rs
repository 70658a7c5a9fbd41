//! The checks of a request that need no state.

use std::collections::BTreeSet;

use super::{Error, KeyRange, Op, Put, Txn};

/// Maximum number of comparisons and operations at all levels together, since finding duplicates takes quadratic time.
/// It is higher if one level may have more.
const TOTAL_OPS_MAX: usize = 4096;

/// The counts that a transaction has left, at all levels together.
struct Total {
    ops: usize,
    /// The comparisons of more than one key. Each may pass over all keys while the store is locked.
    compared_ranges: usize,
}

/// The keys that a branch may put, and the ranges that it may delete.
#[derive(Default)]
struct Writes<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Vec<&'a KeyRange>,
}

impl Op {
    /// Checks it as etcd does, in the same order. `ops_max` limits the comparisons, and the operations in a branch; a nested
    /// transaction has what its parent leaves.
    pub(crate) fn validate(&self, ops_max: usize) -> Result<(), Error> {
        let mut total = Total {
            ops: total_ops_max(ops_max),
            compared_ranges: ops_max,
        };
        check(self, ops_max, &mut total)?;
        if let Self::Txn(txn) = self {
            writes_of(&txn.success)?;
            writes_of(&txn.failure)?;
        }
        Ok(())
    }
}

/// Returns the limit on the comparisons and operations at all levels together, given that of one branch.
pub(crate) fn total_ops_max(ops_max: usize) -> usize {
    TOTAL_OPS_MAX.max(ops_max.saturating_mul(3))
}

fn check(op: &Op, ops_max: usize, total: &mut Total) -> Result<(), Error> {
    match op {
        Op::Range(range) => check_key(&range.range.key),
        Op::Delete(delete) => check_key(&delete.range.key),
        Op::Put(put) => check_put(put),
        Op::Txn(txn) => check_txn(txn, ops_max, total),
    }
}

fn check_key(key: &[u8]) -> Result<(), Error> {
    (!key.is_empty()).then_some(()).ok_or(Error::EmptyKey)
}

fn check_put(put: &Put) -> Result<(), Error> {
    check_key(&put.key)?;
    if put.ignore_value && !put.value.is_empty() {
        Err(Error::ValueProvided)
    } else if put.ignore_lease && put.lease != 0 {
        Err(Error::LeaseProvided)
    } else {
        Ok(())
    }
}

fn check_txn(txn: &Txn, ops_max: usize, total: &mut Total) -> Result<(), Error> {
    let counts = [txn.compare.len(), txn.success.len(), txn.failure.len()];
    let subtract = |limit: usize, count| limit.checked_sub(count).ok_or(Error::TooManyOps);
    total.ops = subtract(total.ops, counts.iter().sum())?;
    let ranges = txn.compare.iter().filter(|one| !one.range.end.is_empty());
    total.compared_ranges = subtract(total.compared_ranges, ranges.count())?;
    let left = subtract(ops_max, counts.into_iter().max().unwrap_or(0))?;
    for compare in &txn.compare {
        check_key(&compare.range.key)?;
    }
    txn.ops().try_for_each(|op| check(op, left, total))
}

/// Collects the writes of a branch, and fails if it could put a key that it also puts or deletes elsewhere.
///
/// Like etcd, it overlooks deletions without an end, and those of a later nested transaction. Clients rely on the first.
fn writes_of(branch: &[Op]) -> Result<Writes<'_>, Error> {
    let mut writes = Writes::default();
    for op in branch {
        if let Op::Delete(delete) = op
            && !delete.range.is_open()
        {
            writes.deletes.push(&delete.range);
        }
    }
    for op in branch {
        if let Op::Txn(txn) = op {
            let (success, failure) = (writes_of(&txn.success)?, writes_of(&txn.failure)?);
            // Only one of the two runs.
            for key in success.puts.union(&failure.puts) {
                writes.put(key)?;
            }
            writes.deletes.extend(success.deletes);
            writes.deletes.extend(failure.deletes);
        }
    }
    for op in branch {
        if let Op::Put(put) = op {
            writes.put(&put.key)?;
        }
    }
    Ok(writes)
}

impl<'a> Writes<'a> {
    fn put(&mut self, key: &'a [u8]) -> Result<(), Error> {
        let is_new = self.puts.insert(key) && !self.deletes.iter().any(|range| range.contains(key));
        is_new.then_some(()).ok_or(Error::DuplicateKey)
    }
}
