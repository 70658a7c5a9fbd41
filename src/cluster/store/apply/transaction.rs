//! Applies v2 transactions to the store atomically, and limits the size of their results and
//! recursive deletions.

use std::sync::Arc;

use super::super::transaction::{Comparison, Operation, Test, Transaction, TransactionResult};
use super::super::{Action, Code, Error, Event, Store};
use crate::watch::history;

/// Maximum total size of a transaction's results, in bytes. A transaction that exceeds it fails and changes nothing.
const RESULTS_BYTES_MAX: usize = 32 << 20;

/// The maximum number of nodes that one transaction may delete recursively.
///
/// Without a limit, a client could overload the members with a transaction that deletes a large
/// tree and then fails. A failed transaction leaves the tree intact, so the client could repeat the
/// expensive deletion indefinitely.
const REMOVED_MAX: usize = 1_000;

impl Store {
    /// Applies a transaction atomically. It runs on a clone of the store, and the clone replaces
    /// `self` only if all operations succeed.
    pub(super) fn transact(
        &mut self,
        transaction: &Transaction,
        events: &mut Vec<Arc<Event>>,
    ) -> Result<TransactionResult, Error> {
        let succeeded = transaction.compare.iter().all(|test| self.holds(test));
        let operations = if succeeded {
            &transaction.then
        } else {
            &transaction.otherwise
        };

        let events_before = events.len();
        let mut bytes = 0;
        let mut removable = REMOVED_MAX;
        let mut next = self.clone();
        let mut results = Vec::with_capacity(operations.len());

        for operation in operations {
            let result = next
                .operate(operation, &mut removable, events)
                .and_then(|event| {
                    bytes += history::cost(&event);
                    if bytes <= RESULTS_BYTES_MAX {
                        return Ok(event);
                    }
                    Err(self.too_large(format!(
                        "the results are longer than {RESULTS_BYTES_MAX} bytes"
                    )))
                });
            match result {
                Ok(event) => results.push(event),
                Err(error) => {
                    events.truncate(events_before);
                    let index = self.index;
                    return Err(Error { index, ..error });
                }
            }
        }

        *self = next;
        Ok(TransactionResult {
            succeeded,
            results,
            index: self.index,
        })
    }

    fn holds(&self, comparison: &Comparison) -> bool {
        let node = self.tree.get(&comparison.path);
        match &comparison.test {
            Test::Value(value) => node.and_then(|node| node.value.as_deref()) == Some(value),
            Test::Index(index) => node.is_some_and(|node| node.modified == *index),
            Test::Exists(exists) => node.is_some() == *exists,
        }
    }

    fn operate(
        &mut self,
        operation: &Operation,
        removable: &mut usize,
        events: &mut Vec<Arc<Event>>,
    ) -> Result<Arc<Event>, Error> {
        let event = match operation {
            Operation::Get(path) => {
                let node = self.tree.find(path, self.index)?;
                return Ok(Arc::new(Event {
                    action: Action::Get,
                    node: node.view(path, self.clock),
                    prev_node: None,
                    removed: Box::default(),
                }));
            }
            Operation::Set { path, content, ttl } => self.set(path, content, *ttl)?,
            Operation::Create { path, content, ttl } => self.create(path, content, *ttl)?,
            Operation::Delete {
                path,
                directory,
                recursive,
            } => {
                if *recursive {
                    let left = removable.checked_sub(self.tree.count_below(path, REMOVED_MAX + 1));
                    *removable = left.ok_or_else(|| {
                        self.too_large(format!(
                            "the transaction deletes more than {REMOVED_MAX} keys and directories"
                        ))
                    })?;
                }
                self.delete(path, *directory, *recursive)?
            }
        };

        Ok(self.publish(event, events))
    }

    fn too_large(&self, cause: String) -> Error {
        Error {
            code: Code::Forbidden,
            cause,
            index: self.index,
        }
    }
}
