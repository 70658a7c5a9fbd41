//! The checks of a request that need no state.

use std::collections::BTreeSet;

use super::{Error, KeyRange, Op, Put, Txn};

/// Maximum number of comparisons, and of operations in a branch. A nested transaction has what its parent leaves.
const OPS_MAX: usize = 128;

/// Maximum number of comparisons and operations at all levels together, since finding duplicates takes quadratic time.
const TOTAL_OPS_MAX: usize = 4096;

/// The counts of a transaction at all levels together.
#[derive(Default)]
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
    /// Checks it as etcd does, in the same order.
    pub(crate) fn validate(&self) -> Result<(), Error> {
        check(self, OPS_MAX, &mut Total::default())?;
        if let Self::Txn(txn) = self {
            writes_of(&txn.success)?;
            writes_of(&txn.failure)?;
        }
        Ok(())
    }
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
    total.ops += counts.iter().sum::<usize>();
    let compared = txn.compare.iter();
    total.compared_ranges += compared.filter(|one| !one.range.end.is_empty()).count();
    let left = ops_max.checked_sub(counts.into_iter().max().unwrap_or(0));
    let left = left.filter(|_| total.ops <= TOTAL_OPS_MAX && total.compared_ranges <= OPS_MAX);
    let left = left.ok_or(Error::TooManyOps)?;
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
