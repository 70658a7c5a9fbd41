//! Applies compare-and-swap and compare-and-delete: `PUT` and `DELETE` with `prevValue` or
//! `prevIndex`.

use std::time::Duration;

use bytes::Bytes;

use oxetcd_base::util::lossy::lossy;

use super::super::command::Condition;
use super::super::{Action, Code, Content, Error, Event, Path, Store};
use crate::state::counters::Counter;
use crate::tree::node::Node;

impl Store {
    /// Replaces the value of the key at `path` if the key matches `condition`. With an empty
    /// condition, a missing key is created.
    pub(super) fn compare_and_swap(
        &mut self,
        path: &Path,
        condition: &Condition,
        value: &Bytes,
        ttl: Option<Duration>,
    ) -> Result<Event, Error> {
        if path.is_root() {
            // Return without incrementing the failure counter, as etcd 0.4 does.
            return Err(self.error(Code::RootReadOnly, path));
        }
        if *condition == Condition::default() && self.tree.find(path, self.index).is_err() {
            return self.set(path, &Content::Value(value.clone()), ttl);
        }

        let matching = self.matching(path, condition);
        self.counters.count_result(
            &matching,
            Counter::CompareAndSwapSuccess,
            Counter::CompareAndSwapFail,
        );

        matching.map(|node| {
            self.change(
                Action::CompareAndSwap,
                path,
                node,
                Some(value[..].into()),
                ttl,
            )
        })
    }

    /// Deletes the key at `path` if it matches `condition`. Fails for a directory.
    pub(super) fn compare_and_delete(
        &mut self,
        path: &Path,
        condition: &Condition,
    ) -> Result<Event, Error> {
        let matching = self.matching(path, condition);
        self.counters.count(match &matching {
            Ok(_) => Counter::CompareAndDeleteSuccess,
            // Count an attempt on a directory as a failed swap, as etcd 0.4 does.
            Err(error) if error.code == Code::NotFile => Counter::CompareAndSwapFail,
            Err(_) => Counter::CompareAndDeleteFail,
        });
        matching.map(|node| self.remove_node(Action::CompareAndDelete, path, &node))
    }

    /// Returns the node at `path`. Fails if the node is missing, is a directory, or does not
    /// satisfy `condition`.
    pub(super) fn matching(&self, path: &Path, condition: &Condition) -> Result<Node, Error> {
        let node = self.tree.find(path, self.index)?;
        let Some(value) = &node.value else {
            return Err(self.error(Code::NotFile, path));
        };

        match mismatch(condition, value, node.modified) {
            None => Ok(node.clone()),
            Some(cause) => Err(Error {
                code: Code::TestFailed,
                cause,
                index: self.index,
            }),
        }
    }
}

impl Condition {
    /// Returns whether the condition requires neither a value nor an index, and so always holds.
    pub(super) fn is_empty(&self) -> bool {
        self.wanted_value().is_none() && self.wanted_index().is_none()
    }

    fn wanted_value(&self) -> Option<&Bytes> {
        self.value.as_ref().filter(|value| !value.is_empty())
    }

    fn wanted_index(&self) -> Option<u64> {
        self.index.filter(|&index| index != 0)
    }
}

/// Describes a failed comparison in the error format of etcd 0.4. Returns `None` if the condition matches.
fn mismatch(condition: &Condition, value: &[u8], modified: u64) -> Option<String> {
    let values = condition.wanted_value().filter(|wanted| *wanted != value);
    let values = values.map(|wanted| format!("[{} != {}]", lossy(wanted), lossy(value)));
    let indices = condition
        .wanted_index()
        .filter(|&wanted| wanted != modified);
    let indices = indices.map(|wanted| format!("[{wanted} != {modified}]"));

    match (values, indices) {
        (None, None) => None,
        (Some(values), Some(indices)) => Some(format!("{values} {indices}")),
        (values, indices) => values.or(indices),
    }
}
