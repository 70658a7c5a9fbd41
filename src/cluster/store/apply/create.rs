//! Creates v2 nodes, either at a given key (`PUT` with `prevExist=false`) or under a generated,
//! increasing name (`POST`).

use std::time::Duration;

use super::super::{Action, Code, Content, Error, Event, Path, PathError, Store};
use crate::migrate::Rule;
use crate::state::counters::Counter;
use crate::tree::node::Node;

/// The maximum number of names to try for a new in-order (`POST`) key, if its usual name is taken.
/// This bounds the cost of one request.
const NAMES_TRIED: usize = 100;

/// The action to take if the key being created already has a value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Existing {
    Replace,
    /// The existing node is kept, and the command fails.
    Keep,
}

impl Store {
    /// Creates a node and any missing parent directories. Fails if the key already exists.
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

    /// Creates an in-order (`POST`) key in `directory`. Its name is the next store index,
    /// zero-padded so that names sort in creation order. If that name is taken, uses a higher
    /// number.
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

    /// Puts a new node at `path`, and creates its missing parent directories.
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

    /// Returns an unused path for the next in-order key (`POST`) of `directory`.
    ///
    /// The key's name is normally the next store index. A higher number may be needed if a client
    /// has created numbered keys itself, or if the directory was copied from another cluster.
    fn next_in_order(&self, directory: &Path) -> Result<Path, Error> {
        let path = |number| {
            let path = directory.child(&name_in_order(number));
            path.map_err(|error: PathError| Error {
                code: Code::InvalidForm,
                cause: error.to_string(),
                index: self.index,
            })
        };

        // Existing keys can have numbers at or above the store index, for example in a directory
        // copied from another cluster. In that case, use the highest number plus one, so that the
        // new key sorts last.
        if self.follows(Rule::InOrderNamesFollowLast)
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

    /// Returns the highest number among the automatically numbered keys (created by `POST`) in
    /// `directory`, if any. The search runs backwards, and gives up after [`NAMES_TRIED`] keys.
    fn last_in_order(&self, directory: &Path) -> Option<u64> {
        // Search backwards from ":", which sorts right after the digits.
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
            // As in etcd 0.4, an attempt to create a key below a non-directory key counts as both a
            // failed set and a failed create.
            self.counters.count(Counter::SetsFail);
        }
        self.counters
            .count_result(result, Counter::CreateSuccess, Counter::CreateFail);
    }
}

/// Formats an index as the name of a key that a `POST` creates. The name is zero-padded to the 20
/// digits of `u64::MAX`, so that the keys sort in creation order.
fn name_in_order(index: u64) -> String {
    format!("{index:020}")
}

/// Parses the name of a key that a `POST` has created. Returns `None` unless the name has exactly
/// 20 digits.
fn number_in_order(name: &str) -> Option<u64> {
    let is_in_order = name.len() == 20 && name.bytes().all(|byte| byte.is_ascii_digit());
    if is_in_order { name.parse().ok() } else { None }
}
