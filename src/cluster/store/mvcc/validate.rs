//! Stateless validation of v3 requests.

use std::collections::BTreeSet;

use oxetcd_base::access::ranges::KeyRange;

use super::{Error, Op, Put, Txn};

/// The default limit on the comparisons and operations in a transaction, across all nesting levels.
/// A limit is needed because finding duplicate keys takes quadratic time.
///
/// [`total_ops_max`] raises it if the configured limit per branch is large.
const TOTAL_OPS_MAX: usize = 4096;

/// The number of operations and comparisons that a transaction may still contain, across all nesting levels.
struct Budget {
    ops: usize,
    /// The number of key range comparisons that are still allowed. They are limited because each
    /// may scan all keys while the store is locked.
    compared_ranges: usize,
}

/// The keys that a transaction branch may put, and the ranges that it may delete.
#[derive(Default)]
struct Writes<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Vec<&'a KeyRange>,
}

impl Op {
    /// Validates the operation with etcd's checks, in etcd's order.
    ///
    /// `ops_max` limits the length of each list in a transaction: `compare`, `success` and
    /// `failure`. A nested transaction gets what is left: with a limit of 128, a parent whose
    /// longest list has 100 entries leaves 28.
    pub fn validate(&self, ops_max: usize) -> Result<(), Error> {
        let mut budget = Budget {
            ops: total_ops_max(ops_max),
            compared_ranges: ops_max,
        };
        check(self, ops_max, &mut budget)?;

        if let Self::Txn(txn) = self {
            writes_of(&txn.success)?;
            writes_of(&txn.failure)?;
        }
        Ok(())
    }
}

/// Returns the limit on comparisons and operations across all nesting levels, given the limit per branch.
pub fn total_ops_max(ops_max: usize) -> usize {
    TOTAL_OPS_MAX.max(ops_max.saturating_mul(3))
}

fn check(op: &Op, ops_max: usize, budget: &mut Budget) -> Result<(), Error> {
    match op {
        Op::Range(range) => check_key(&range.range.key),
        Op::Delete(delete) => check_key(&delete.range.key),
        Op::Put(put) => check_put(put),
        Op::Txn(txn) => check_txn(txn, ops_max, budget),
    }
}

fn check_key(key: &[u8]) -> Result<(), Error> {
    if key.is_empty() {
        return Err(Error::EmptyKey);
    }
    Ok(())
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

fn check_txn(txn: &Txn, ops_max: usize, budget: &mut Budget) -> Result<(), Error> {
    let counts = [txn.compare.len(), txn.success.len(), txn.failure.len()];
    let subtract = |limit: usize, count| limit.checked_sub(count).ok_or(Error::TooManyOps);
    budget.ops = subtract(budget.ops, counts.iter().sum())?;
    let ranges = txn
        .compare
        .iter()
        .filter(|compare| !compare.range.end.is_empty());
    budget.compared_ranges = subtract(budget.compared_ranges, ranges.count())?;
    let left = subtract(ops_max, counts.into_iter().max().unwrap_or(0))?;

    for compare in &txn.compare {
        check_key(&compare.range.key)?;
    }
    txn.ops().try_for_each(|op| check(op, left, budget))
}

/// Collects the writes of a transaction branch. Fails if the branch could put a key twice, or both
/// put and delete it.
///
/// As in etcd, two conflicts are allowed:
///
/// - A put that overlaps the deletion of an open-ended range. Clients rely on this.
/// - A put in one nested transaction, and a deletion in a later nested transaction.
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
            let success = writes_of(&txn.success)?;
            let failure = writes_of(&txn.failure)?;
            // Allow both branches to put the same key, because only one of them runs.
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
        let is_duplicate =
            !self.puts.insert(key) || self.deletes.iter().any(|range| range.contains(key));
        if is_duplicate {
            return Err(Error::DuplicateKey);
        }
        Ok(())
    }
}
