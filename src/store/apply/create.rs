//! `PUT` with `prevExist=false`, and `POST`.

use std::time::Duration;

use super::super::{Action, Code, Content, Error, Event, Path, PathError, Store};
use crate::cluster::ClusterVersion;
use crate::store::state::counters::Counter;
use crate::store::tree::node::Node;

/// Number of a queue's names that are tried one by one, so that nobody can make a creation slow.
const NAMES_TRIED: usize = 100;

/// The treatment of an existing file at the key of a new node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Existing {
    /// The new node replaces it.
    Replace,
    /// It is kept, and the command fails.
    Keep,
}

impl Store {
    /// Create a node at a key that does not exist.
    pub(super) fn create(
        &mut self,
        path: &Path,
        content: &Content,
        ttl: Option<Duration>,
    ) -> Result<Event, Error> {
        let result = self.put_new(Action::Create, path, content, ttl, Existing::Keep);
        self.count_creation(&result);
        result
    }

    /// Create a node whose name is the next index with all digits, so that names sort by their creation; if that
    /// name exists, the next free number.
    pub(super) fn create_in_order(
        &mut self,
        directory: &Path,
        content: &Content,
        ttl: Option<Duration>,
    ) -> Result<Event, Error> {
        let result = self
            .next_in_order(directory)
            .and_then(|path| self.put_new(Action::Create, &path, content, ttl, Existing::Keep));
        self.count_creation(&result);
        result
    }

    /// Put a new node at `path`, and create the missing directories above it.
    pub(super) fn put_new(
        &mut self,
        action: Action,
        path: &Path,
        content: &Content,
        ttl: Option<Duration>,
        existing: Existing,
    ) -> Result<Event, Error> {
        if path.is_root() {
            return Err(self.error(Code::RootReadOnly, path));
        }
        let node = Node::new(content, self.index + 1, self.deadline(ttl));
        let replaced = self.tree.replace(path, |before| match existing {
            Existing::Keep => Err(Code::NodeExists),
            Existing::Replace if before.is_directory() => Err(Code::NotFile),
            Existing::Replace => Ok(node.clone()),
        });
        let before = replaced.map_err(|code| self.error(code, path))?;
        if before.is_none() {
            self.tree.create_parents(path, self.index)?;
            self.tree.put(path.clone(), node.clone());
        }
        self.index += 1;
        let path = before.as_ref().map_or(path, |(key, _)| key);
        Ok(Event {
            action,
            node: node.view(path, self.clock),
            prev_node: before
                .as_ref()
                .map(|(_, before)| Box::new(before.view(path, self.clock))),
            removed: Box::default(),
        })
    }

    /// The path of the next node of a queue. Some names are taken already if somebody chose them, or if the queue is a copy
    /// of one in another cluster.
    fn next_in_order(&self, directory: &Path) -> Result<Path, Error> {
        let path = |number| {
            let path = directory.child(&name_in_order(number));
            path.map_err(|error: PathError| Error {
                code: Code::InvalidForm,
                cause: error.to_string(),
                index: self.index,
            })
        };
        // An imported queue may be ahead of the index.
        if self.version >= ClusterVersion::V2
            && let Some(last) = self.last_in_order(directory)
            && (self.index..u64::MAX).contains(&last)
        {
            return path(last + 1);
        }
        for number in (self.index..u64::MAX)
            .take(NAMES_TRIED)
            .map(|before| before + 1)
        {
            let path = path(number)?;
            if self.tree.get(&path).is_none() {
                return Ok(path);
            }
        }
        match self
            .last_in_order(directory)
            .and_then(|last| last.checked_add(1))
        {
            Some(number) => path(number),
            None => Err(self.error(Code::NodeExists, directory)),
        }
    }

    /// The number of the last node of a queue; none if other names behind it hide it.
    fn last_in_order(&self, directory: &Path) -> Option<u64> {
        // Digits sort before a colon.
        let end = directory.child(":").ok()?;
        let before = self.tree.nodes().range(..end).rev().take(NAMES_TRIED);
        let mut names = before
            .take_while(|(path, _)| path.parent().as_ref() == Some(directory))
            .filter_map(|(path, _)| number_in_order(path.name()));
        names.next()
    }

    fn count_creation(&mut self, result: &Result<Event, Error>) {
        if result
            .as_ref()
            .is_err_and(|error| error.code == Code::NotDirectory)
        {
            // etcd 0.4 counts a creation below a file as a failed set as well.
            self.counters.count(Counter::SetsFail);
        }
        self.counters
            .count_result(result, Counter::CreateSuccess, Counter::CreateFail);
    }
}

/// The name for an index: as many digits as the largest index has.
fn name_in_order(index: u64) -> String {
    format!("{index:020}")
}

/// The index in such a name.
fn number_in_order(name: &str) -> Option<u64> {
    let is_in_order = name.len() == 20 && name.bytes().all(|byte| byte.is_ascii_digit());
    name.parse().ok().filter(|_| is_in_order)
}
