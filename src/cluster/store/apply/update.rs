//! Updates existing v2 nodes: the value and TTL (`PUT` with `prevExist=true`), or only the TTL
//! (`refresh=true`).

use std::time::Duration;

use bytes::Bytes;

use super::super::command::Condition;
use super::super::{Action, Code, Error, Event, Path, Store, Value};
use crate::state::counters::Counter;
use crate::tree::node::Node;

impl Store {
    /// Replaces the TTL of an existing key or directory. For a key, also replaces the value, which
    /// becomes empty if `value` is `None`.
    pub(super) fn update(
        &mut self,
        path: &Path,
        value: Option<&Bytes>,
        directory: bool,
        ttl: Option<Duration>,
    ) -> Result<Event, Error> {
        if path.is_root() {
            // Return without incrementing the failure counter, as etcd 0.4 does.
            return Err(self.error(Code::RootReadOnly, path));
        }

        let stored = || value.map(|value| Value::from(&value[..]));
        let updated = self
            .updatable(path, value, directory)
            .map(|node| self.change(Action::Update, path, node, stored(), ttl));
        self.counters
            .count_result(&updated, Counter::UpdateSuccess, Counter::UpdateFail);
        updated
    }

    /// Sets a node's TTL and keeps its value, without notifying watchers. The response and the
    /// statistics treat this as an update, or as a compare-and-swap if `condition` is not empty.
    pub(super) fn refresh(
        &mut self,
        path: &Path,
        condition: &Condition,
        ttl: Option<Duration>,
    ) -> Result<Event, Error> {
        if path.is_root() {
            return Err(self.error(Code::RootReadOnly, path));
        }

        if condition.is_empty() {
            let found = self.tree.find(path, self.index).cloned();
            let refreshed = found.map(|node| self.change_ttl(Action::Update, path, node, ttl));
            self.counters
                .count_result(&refreshed, Counter::UpdateSuccess, Counter::UpdateFail);
            return refreshed;
        }

        let matching = self.matching(path, condition);
        let refreshed =
            matching.map(|node| self.change_ttl(Action::CompareAndSwap, path, node, ttl));
        self.counters.count_result(
            &refreshed,
            Counter::CompareAndSwapSuccess,
            Counter::CompareAndSwapFail,
        );
        refreshed
    }

    fn updatable(
        &self,
        path: &Path,
        value: Option<&Bytes>,
        directory: bool,
    ) -> Result<Node, Error> {
        let node = self.tree.find(path, self.index)?;
        if node.is_directory() && value.is_some_and(|value| !value.is_empty()) {
            return Err(self.error(Code::NotFile, path));
        }
        if directory && !node.is_directory() {
            return Err(self.error(Code::NotDirectory, path));
        }
        Ok(node.clone())
    }

    fn change_ttl(
        &mut self,
        action: Action,
        path: &Path,
        node: Node,
        ttl: Option<Duration>,
    ) -> Event {
        let value = node.value.clone();
        self.change(action, path, node, value, ttl)
    }

    /// Stores `node` at `path` with a new value and TTL. For a directory, the stored
    /// `modifiedIndex` stays unchanged, and only the returned event shows the new index.
    pub(super) fn change(
        &mut self,
        action: Action,
        path: &Path,
        mut node: Node,
        value: Option<Value>,
        ttl: Option<Duration>,
    ) -> Event {
        let prev_node = Box::new(node.view(path, self.clock));

        self.index += 1;
        node.deadline = self.deadline(ttl);
        if !node.is_directory() {
            node.value = Some(value.unwrap_or_default());
            node.modified = self.index;
        }

        let mut view = node.view(path, self.clock);
        view.modified = self.index;
        self.tree.put(path.clone(), node);
        Event {
            action,
            node: view,
            prev_node: Some(prev_node),
            removed: Box::default(),
        }
    }
}
