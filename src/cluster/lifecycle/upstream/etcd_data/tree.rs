//! The v2 store of etcd 0.4 to 3.7: a snapshot, and the changes of the log applied to it. Pure.
//!
//! A change that the server refused is in its log too, so the conditions of each are checked again.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::Deserialize;
use serde::de::Error;

use oxetcd_client::{DEPTH_MAX, clean_key, depth};

/// Times before 2000 mean none: the zero time of Go is in the year 1.
const FIRST_EXPIRY: i64 = 946_684_800;

/// The length of a padded in-order name.
const NAME_WIDTH: usize = 20;

/// A file or a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The value of a file; none for a directory.
    pub value: Option<String>,
    /// When it expires.
    pub expires: Option<Timestamp>,
    pub(crate) created: u64,
    pub(crate) modified: u64,
}

/// All nodes but the root, by key.
#[derive(Debug, Default)]
pub struct Tree {
    pub nodes: BTreeMap<String, Node>,
    deadlines: BTreeSet<(Timestamp, String)>,
    /// The index of the last change.
    pub index: u64,
    /// Whether in-order names are padded, as from etcd 2.2 on.
    pub(crate) pads_names: bool,
    /// Whether an update of a directory is refused, as from etcd 3.5.0 on.
    pub(crate) refuses_directory_updates: bool,
}

/// The content of a write.
#[derive(Clone, Debug, Default)]
pub(crate) struct Write {
    pub(crate) key: String,
    pub(crate) value: String,
    pub(crate) directory: bool,
    pub(crate) expires: Option<Timestamp>,
    /// Whether only the expiry is changed.
    pub(crate) keeps_value: bool,
}

/// The precondition of a write; empty and 0 for anything.
#[derive(Clone, Debug, Default)]
pub(crate) struct Condition {
    pub(crate) value: String,
    pub(crate) index: u64,
}

/// A change in a log.
#[derive(Clone, Debug)]
pub(crate) enum Change {
    Set(Write),
    Create(Write),
    CreateInOrder(Write),
    Update(Write),
    CompareAndSwap(Write, Condition),
    CompareAndDelete(String, Condition),
    Delete {
        key: String,
        directory: bool,
        recursive: bool,
    },
    /// Remove what has expired at this time.
    Expire(Timestamp),
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SavedStore {
    root: SavedNode,
    current_index: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SavedNode {
    path: String,
    #[serde(default)]
    created_index: u64,
    modified_index: u64,
    expire_time: Timestamp,
    #[serde(default)]
    value: String,
    /// None for a file.
    children: Option<BTreeMap<String, SavedNode>>,
}

impl Node {
    fn is_directory(&self) -> bool {
        self.value.is_none()
    }

    fn meets(&self, condition: &Condition) -> bool {
        let has_value = self.value.as_ref() == Some(&condition.value);
        let has_index = self.modified == condition.index;
        (condition.value.is_empty() || has_value) && (condition.index == 0 || has_index)
    }
}

/// The time, unless it means none.
pub(crate) fn expiry(time: Timestamp) -> Option<Timestamp> {
    Some(time).filter(|time| time.as_second() >= FIRST_EXPIRY)
}

impl Tree {
    /// The tree in the JSON of a snapshot.
    ///
    /// # Errors
    ///
    /// The parser's message, or that it is nested too deep.
    pub(crate) fn from_snapshot(json: &[u8]) -> serde_json::Result<Self> {
        if depth(json) > DEPTH_MAX {
            return Err(Error::custom("its directories are nested too deep"));
        }
        let mut parser = serde_json::Deserializer::from_slice(json);
        parser.disable_recursion_limit();
        let saved = SavedStore::deserialize(&mut parser)?;
        // Each change adds one.
        if saved.current_index > u64::MAX / 2 {
            let index = saved.current_index;
            return Err(Error::custom(format!("its index {index} is not valid")));
        }
        let mut tree = Self {
            index: saved.current_index,
            ..Self::default()
        };
        let mut rest = vec![saved.root];
        while let Some(node) = rest.pop() {
            let is_file = node.children.is_none();
            rest.extend(node.children.into_iter().flatten().map(|(_, child)| child));
            if node.path != "/" {
                let new = Node {
                    value: is_file.then_some(node.value),
                    expires: expiry(node.expire_time),
                    created: node.created_index,
                    modified: node.modified_index,
                };
                tree.insert(node.path, new);
            }
        }
        Ok(tree)
    }

    /// Apply a change; one that the server refused changes nothing.
    pub(crate) fn apply(&mut self, change: Change) {
        // The log of etcd has refused requests too, for which these return `None`.
        let _ = match change {
            Change::Set(write) => self.put(write, true),
            Change::Create(write) => self.put(write, false),
            Change::CreateInOrder(mut write) => {
                let next = self.index + 1;
                let width = if self.pads_names { NAME_WIDTH } else { 0 };
                write.key = format!("{}/{next:0width$}", write.key);
                self.put(write, false)
            }
            Change::Update(write) => self.update(write),
            Change::CompareAndSwap(write, condition) => self
                .find_file(&write.key, &condition)
                .and_then(|()| self.update(write)),
            Change::CompareAndDelete(key, condition) => {
                let found = self.find_file(&key, &condition);
                found.and_then(|()| self.delete(&key, false, false))
            }
            Change::Delete {
                key,
                directory,
                recursive,
            } => self.delete(&key, directory, recursive),
            Change::Expire(now) => {
                self.expire(now);
                Some(())
            }
        };
    }

    fn put(&mut self, write: Write, replaces: bool) -> Option<()> {
        let key = clean_key(&write.key);
        let existing = self.nodes.get(&key);
        let is_free = existing.is_none_or(|node| replaces && !node.is_directory());
        // A request that only creates ignores `keeps_value`.
        if key == "/" || !is_free || replaces && write.keeps_value && existing.is_none() {
            return None;
        }
        let kept = existing.and_then(|node| node.value.clone());
        let value = kept.filter(|_| write.keeps_value).unwrap_or(write.value);
        let parents: Vec<&str> = key
            .match_indices('/')
            .skip(1)
            .map(|(at, _)| &key[..at])
            .collect();
        let is_file = |parent: &&str| {
            self.nodes
                .get(*parent)
                .is_some_and(|node| !node.is_directory())
        };
        if parents.iter().any(is_file) {
            return None;
        }
        self.index += 1;
        for parent in parents {
            self.nodes.entry(String::from(parent)).or_insert(Node {
                value: None,
                expires: None,
                created: self.index,
                modified: self.index,
            });
        }
        let node = Node {
            value: (!write.directory).then_some(value),
            // A TTL of centuries overflows into the past. Only here does that mean none.
            expires: write.expires.and_then(expiry),
            created: self.index,
            modified: self.index,
        };
        self.insert(key, node);
        Some(())
    }

    fn update(&mut self, write: Write) -> Option<()> {
        let key = clean_key(&write.key);
        let old = self.nodes.get(&key)?;
        if old.is_directory() && (self.refuses_directory_updates || !write.value.is_empty()) {
            return None;
        }
        let mut node = old.clone();
        self.index += 1;
        node.expires = write.expires;
        // A directory keeps its index.
        if !node.is_directory() {
            node.modified = self.index;
            if !write.keeps_value {
                node.value = Some(write.value);
            }
        }
        self.insert(key, node);
        Some(())
    }

    fn delete(&mut self, key: &str, directory: bool, recursive: bool) -> Option<()> {
        let key = clean_key(key);
        let is_directory = self.nodes.get(&key)?.is_directory();
        let has_children = self.below(&key).next().is_some();
        if is_directory && !recursive && (!directory || has_children) {
            return None;
        }
        self.index += 1;
        self.remove(&key);
        Some(())
    }

    fn expire(&mut self, now: Timestamp) {
        while let Some((time, key)) = self.deadlines.first().cloned()
            && time <= now
        {
            self.index += 1;
            self.remove(&key);
        }
    }

    /// Whether there is a file at `key` that meets `condition`.
    fn find_file(&self, key: &str, condition: &Condition) -> Option<()> {
        let node = self.nodes.get(&clean_key(key))?;
        (!node.is_directory() && node.meets(condition)).then_some(())
    }

    fn insert(&mut self, key: String, node: Node) {
        let expires = node.expires;
        if let Some(time) = self
            .nodes
            .insert(key.clone(), node)
            .and_then(|old| old.expires)
        {
            self.deadlines.remove(&(time, key.clone()));
        }
        self.deadlines.extend(expires.map(|time| (time, key)));
    }

    /// Converts all names and values. Returns the keys that two nodes then share; the one modified last is kept.
    pub(super) fn recode(&mut self, convert: impl Fn(&str) -> String) -> Vec<String> {
        let mut merged = Vec::new();
        self.deadlines.clear();
        for (key, mut node) in std::mem::take(&mut self.nodes) {
            let key = convert(&key);
            if let Some(other) = self.nodes.get(&key) {
                merged.push(key.clone());
                if other.modified > node.modified {
                    continue;
                }
            }
            node.value = node.value.as_deref().map(&convert);
            self.insert(key, node);
        }
        merged
    }

    /// Returns the value of a file.
    pub(crate) fn value(&self, key: &str) -> Option<&str> {
        self.nodes.get(key)?.value.as_deref()
    }

    /// The keys below `key`.
    pub(crate) fn below(&self, key: &str) -> impl Iterator<Item = &String> {
        let prefix = format!("{key}/");
        let from = self.nodes.range(prefix.clone()..);
        from.map(|(key, _)| key)
            .take_while(move |key| key.starts_with(&prefix))
    }

    /// Remove a node and all below it.
    fn remove(&mut self, key: &str) {
        let mut keys: Vec<String> = self.below(key).cloned().collect();
        keys.push(String::from(key));
        for key in keys {
            if let Some(time) = self.nodes.remove(&key).and_then(|old| old.expires) {
                self.deadlines.remove(&(time, key));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(key: &str, value: &str) -> Write {
        Write {
            key: String::from(key),
            value: String::from(value),
            ..Write::default()
        }
    }

    #[test]
    fn refused_changes_are_refused_again() {
        let mut tree = Tree::default();
        tree.apply(Change::Set(write("/a/b", "1")));
        tree.apply(Change::Create(write("/a/b", "2")));
        tree.apply(Change::Set(write("/a", "3")));
        tree.apply(Change::Set(write("/a/b/c", "4")));
        tree.apply(Change::Update(write("/none", "5")));
        let index = |index| Condition {
            index,
            ..Condition::default()
        };
        tree.apply(Change::CompareAndSwap(write("/a/b", "6"), index(9)));
        tree.apply(Change::CompareAndDelete(String::from("/a/b"), index(9)));
        let delete = |recursive| Change::Delete {
            key: String::from("/a"),
            directory: true,
            recursive,
        };
        tree.apply(delete(false));
        assert_eq!((tree.value("/a/b"), tree.index), (Some("1"), 1));
        tree.apply(Change::CompareAndSwap(write("/a/b", "6"), index(1)));
        assert_eq!((tree.value("/a/b"), tree.index), (Some("6"), 2));
        tree.apply(Change::CreateInOrder(write("/q", "x")));
        tree.pads_names = true;
        tree.apply(Change::CreateInOrder(write("/q", "y")));
        assert_eq!(tree.value("/q/3"), Some("x"));
        assert_eq!(tree.value("/q/00000000000000000004"), Some("y"));
        tree.apply(delete(true));
        assert_eq!((tree.nodes.len(), tree.index), (3, 5));
    }

    #[test]
    fn the_later_of_two_merged_keys_is_kept() {
        for [first, second] in [["/a", "/A"], ["/A", "/a"]] {
            let mut tree = Tree::default();
            tree.apply(Change::Set(write(first, "old")));
            tree.apply(Change::Set(write(second, "new")));
            assert_eq!(tree.recode(str::to_lowercase), ["/a"]);
            assert_eq!(tree.value("/a"), Some("new"));
        }
    }

    #[test]
    fn expired_directories_go_with_their_content() {
        let time = |second| Timestamp::from_second(FIRST_EXPIRY + second).expect("a time");
        let lease = |key: &str, second| Write {
            directory: true,
            expires: Some(time(second)),
            ..write(key, "")
        };
        let mut tree = Tree::default();
        tree.apply(Change::Set(lease("/a", 10)));
        tree.apply(Change::Set(lease("/a/b", 5)));
        tree.apply(Change::Set(write("/a/b/c", "1")));
        tree.apply(Change::Update(lease("/a/b", 20)));
        tree.apply(Change::Expire(time(9)));
        assert_eq!((tree.nodes.len(), tree.index), (3, 4));
        tree.apply(Change::Expire(time(10)));
        assert_eq!(
            (tree.nodes.len(), tree.deadlines.len(), tree.index),
            (0, 0, 5)
        );
    }
}
