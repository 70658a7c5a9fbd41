//! Finds the changes that a watch missed, by comparing the current tree with the known keys. This
//! module does no I/O.
//!
//! - A new or modified key yields a `set`. If it changed several times, only the last change is
//!   reported.
//! - A key that no longer exists yields a `delete`, unless it was lost with the whole store.
//! - A new directory that has children yields changes for the children instead of itself.
//! - A key that was both created and removed while the watch was interrupted goes unnoticed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};

use oxetcd_base::api::Api;
use oxetcd_base::proto::KeyValue;
use oxetcd_client::watch::Change;
use oxetcd_client::{Event, ExactValues, Node};
use oxetcd_template::watched::coverage::Coverage;
use oxetcd_template::watched::v3::{Range, Warnings, has_nul, to_index, to_text};

use super::ledger::{KeyUpdate, KnownKeys, Version};
use super::queue::Item;
use super::values;
use crate::hook::record::origin::RESTORED_INDEX_MIN;

/// A snapshot of the watched keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Listing {
    /// The store's index when the keys were read.
    pub(crate) index: u64,
    /// The watched keys and directories, flattened into a map by path.
    nodes: BTreeMap<String, Listed>,
    /// Warnings about the keys that are skipped because of their names (see `omitted`).
    pub(crate) warnings: Warnings,
    /// The v3 keys that are skipped because their names cannot be passed to the command.
    pub(super) omitted: BTreeSet<Bytes>,
    pub(crate) coverage: Coverage,
    /// The keys to ignore when searching this listing for missed changes. Examples are keys that
    /// the hook has no permission to read, and keys whose changes already arrive as watch events.
    pub(super) exempt: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Listed {
    node: Node,
    has_children: bool,
    /// The JSON form of a v3 key, including the fields that `node` lacks, such as version and lease.
    /// A v2 key has one only if `node` lacks bytes of its value.
    json: Option<Value>,
}

impl Listed {
    fn version(&self) -> Version {
        match &self.json {
            Some(json) if self.node.value.is_none() => Version::of_v3(&self.node, json),
            Some(_) | None => Version::of(&self.node),
        }
    }

    /// Returns whether the node still matches `known`, the version that the hook last handled.
    fn is_handled(&self, known: Version) -> bool {
        if known.has_failed() {
            return false;
        }
        if self.node.dir {
            // Use `<=`, because `known.index` can be greater than the directory's `modified_index`.
            // That happens if the hook first learned of the directory when a key in it was removed.
            return self.node.modified_index <= known.index;
        }
        known == self.version() || known == self.node.modified_index.into()
    }
}

/// A filter that decides which keys of a listing are passed to the hook as events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Selection {
    /// Only new and modified keys, reported with the action `set`.
    Changed,
    /// All keys, reported with the action `get`.
    All,
}

/// Returns whether one of the v2 `events` replaces another version of its key than the `known` one. The
/// hook has then missed a change, which no listing shows any longer.
pub(super) fn follows_missed_change(events: &[Item], known: &KnownKeys) -> bool {
    let mut seen = BTreeSet::new();

    events.iter().any(|item| {
        let Event {
            node, prev_node, ..
        } = &item.change.event;
        let mut directories = node.key.match_indices('/').map(|(end, _)| &node.key[..end]);
        let has_earlier_event = directories.any(|directory| seen.contains(directory));
        if !seen.insert(node.key.as_str()) || has_earlier_event || node.dir {
            return false;
        }

        match (known.get(&node.key), prev_node) {
            (Some(known), _) if known.has_failed() || known.index >= node.modified_index => false,
            (Some(known), Some(previous)) => !is_known(previous, Version::of(previous), known),
            (Some(_), None) | (None, Some(_)) => true,
            (None, None) => false,
        }
    })
}

/// Returns whether `node`, which has `version`, is the `known` one. The refresh of a TTL is no change.
fn is_known(node: &Node, version: Version, known: &Version) -> bool {
    known.index == version.index || node.ttl.is_some() && known.digest == version.digest
}

impl Listing {
    /// Builds a listing from the result of a v2 read. `node` is `None` if the key does not exist.
    /// The node's descendants are included only if `recursive` is set.
    pub(crate) fn new(index: u64, node: Option<Node>, recursive: bool) -> Self {
        let mut listing = Self {
            index,
            ..Self::default()
        };

        let mut rest: Vec<Node> = node.into_iter().collect();
        while let Some(mut node) = rest.pop() {
            let below = std::mem::take(&mut node.nodes);
            let has_children = !below.is_empty();
            if recursive {
                rest.extend(below);
            }
            // Skip the root directory, because it is not a key.
            if !node.key.is_empty() && node.key != "/" {
                listing.nodes.insert(
                    node.key.clone(),
                    Listed {
                        node,
                        has_children,
                        json: None,
                    },
                );
            }
        }
        listing
    }

    /// Supplies the values that a v2 read has returned in Base64.
    pub(super) fn add_values(&mut self, exact: ExactValues) {
        for (key, value) in exact {
            if let Some(listed) = self.nodes.get_mut(&key) {
                let json = listed.json.insert(to_json(&listed.node));
                values::set_value(&mut listed.node, json, &value);
            }
        }
    }

    /// Builds a listing from a v3 range read. The result has no directories.
    pub(in crate::hook) fn from_range(range: Range) -> Self {
        let mut listing = Self {
            index: range.index,
            coverage: range.coverage,
            ..Self::default()
        };

        for kv in range.keys {
            let Some(key) = to_text(&kv.key, &mut listing.warnings) else {
                listing.omitted.insert(kv.key);
                continue;
            };
            let (node, json) = to_node(key, &kv);
            let listed = Listed {
                node,
                has_children: false,
                json: Some(json),
            };
            listing.nodes.insert(key.to_owned(), listed);
        }
        listing
    }

    /// Removes the keys whose names contain a NUL byte from this listing, without reporting them as
    /// deleted. The hook passes a key's name to its command in an environment variable, which
    /// cannot hold a NUL.
    pub(super) fn omit_nul(&mut self, known: &KnownKeys) {
        let found = self
            .nodes
            .extract_if(.., |key, _| has_nul(key, &mut self.warnings));
        self.omitted.extend(found.map(|(key, _)| Bytes::from(key)));
        self.exempt
            .extend(known.keys().filter(|key| key.contains('\0')).cloned());
    }

    pub(super) fn missing<'k>(
        &self,
        known: &'k KnownKeys,
    ) -> impl DoubleEndedIterator<Item = &'k String> {
        let is_missing =
            |key: &&String| !self.nodes.contains_key(*key) && !self.exempt.contains(*key);
        known.keys().filter(is_missing)
    }

    /// Returns whether a key whose last change has failed was given a TTL after index `handled`, by
    /// a write or by a refresh.
    pub(super) fn has_renewed_failure(&self, known: &KnownKeys, handled: u64) -> bool {
        let failed = known.iter().filter(|(_, version)| version.has_failed());
        failed
            .filter_map(|(key, _)| self.nodes.get(key))
            .any(|listed| listed.node.ttl.is_some() && listed.node.modified_index > handled)
    }

    /// Excludes the keys that `events` affect from the search for missed changes, so that the hook
    /// does not handle those changes twice.
    ///
    /// `events` are the v2 events from index `since` on.
    pub(super) fn exempt_changed(&mut self, known: &KnownKeys, since: u64, events: &[Item]) {
        let mut changed = BTreeSet::new();
        let mut removed = BTreeSet::new();
        for item in events {
            let key = item.change.event.node.key.as_str();
            changed.insert(key);
            if let KeyUpdate::Removed(_) = KeyUpdate::from_change(&item.change, Api::V2) {
                removed.insert(key);
            }
        }

        let is_below_removed = |key: &&String| {
            key.match_indices('/')
                .any(|(end, _)| removed.contains(&key[..end]))
        };

        // Exclude new directories too. They can be absent from `events`, because v2 creates a key's
        // parent directories without an event. A failed one may only have had its TTL refreshed.
        let nodes = self.nodes.values().map(|listed| &listed.node);
        let created = nodes
            .filter(|node| node.dir && node.modified_index >= since)
            .filter(|node| !known.get(&node.key).is_some_and(Version::has_failed));
        self.exempt.extend(created.map(|node| node.key.clone()));
        self.exempt
            .extend(known.keys().filter(is_below_removed).cloned());
        self.exempt.extend(changed.into_iter().map(String::from));
    }

    /// Returns the versions of the listed keys that were last modified at or before `index`.
    pub(crate) fn known_at(&self, index: u64) -> KnownKeys {
        let nodes = self.nodes.iter();
        nodes
            .map(|(key, listed)| (key.clone(), listed.version()))
            .filter(|(_, version)| version.index <= index)
            .collect()
    }

    /// Returns the keys that are unchanged after the cluster's store was replaced, so that the hook
    /// need not handle them again. `known` holds the keys' versions in the old store.
    pub(crate) fn kept(&self, known: &KnownKeys) -> KnownKeys {
        let is_restored = self.index >= RESTORED_INDEX_MIN;
        let kept = self.nodes.iter().filter_map(|(key, listed)| {
            let before = *known.get(key)?;
            let now = listed.version();
            // After a restore, count the same value at a lower index as unchanged. The key may have
            // been rewritten with that value after the backup was taken.
            let is_earlier = now.digest == before.digest && now.index < before.index;
            let matches_backup = is_restored && (is_earlier || before == now.index.into());
            // `now == before` compares both the index and the value's digest. The index alone is
            // not enough, because the old and the new store can use the same index for different
            // writes.
            let is_kept = listed.has_children || now == before || matches_backup;
            is_kept.then(|| (key.clone(), now))
        });
        kept.collect()
    }

    /// Returns the `known` keys that are missing only because the store was replaced. Nobody has
    /// deleted them, so the command must not run for them.
    ///
    /// A restore of a backup that has the hook's keys is a deliberate return to an earlier state.
    /// The keys that such a backup lacks do count as deleted.
    pub(super) fn list_lost(&self, known: &KnownKeys) -> Vec<String> {
        let is_known = |listed: &Listed| !listed.node.dir && known.contains_key(&listed.node.key);
        if self.index >= RESTORED_INDEX_MIN && self.nodes.values().any(is_known) {
            return Vec::new();
        }

        let missing = self.missing(known);
        let lost = missing.filter(|key| known[*key].is_of_another_store());
        lost.cloned().collect()
    }

    /// Returns the changes up to index `handled` that the watch missed because the hook lacked read
    /// permission. `known` holds the key versions that the hook has seen.
    ///
    /// The caller must first add any keys deleted after `handled` to `self.exempt`. Otherwise those
    /// deletions count as missed, because a listing does not show when a key was deleted.
    pub(crate) fn missed(&self, known: &KnownKeys, handled: u64) -> Vec<Item> {
        let mut items = self.changes(known, Selection::Changed);
        items.retain(|item| {
            let Event { action, node, .. } = &item.change.event;
            let known = known.get(&node.key);
            if action == "delete" {
                return known.is_some_and(|known| known.index <= handled || known.has_failed());
            }

            // A later change of a failed key comes from the watch, but a refresh of its TTL does not.
            if let Some(failed) = known.filter(|known| known.has_failed()) {
                return node.modified_index <= handled.max(failed.index) || node.ttl.is_some();
            }

            // Compare value digests instead of indices, because a TTL refresh raises the index but
            // produces no watch event.
            let differs =
                |known: &Version| known.digest.is_some() && known.digest != self.digest(node);
            !node.dir && node.modified_index <= handled && known.is_none_or(differs)
        });
        items
    }

    /// Returns a synthetic `get` event for each key that has not changed since index `handled`. A
    /// hook with `initial` uses these events to run its command for existing keys at start. Changed
    /// keys are left out, because the watch reports them.
    pub(super) fn unchanged(&self, known: &KnownKeys, handled: u64) -> Vec<Item> {
        let mut items = self.changes(&KnownKeys::new(), Selection::All);
        items.retain(|item| {
            let node = &item.change.event.node;
            // Count a key whose TTL was only refreshed as unchanged. A refresh raises the index,
            // but the watch does not report it.
            let is_known = |known: &Version| {
                known.index == node.modified_index
                    || node.ttl.is_some() && known.digest == self.digest(node)
            };
            node.modified_index <= handled || known.get(&node.key).is_some_and(is_known)
        });
        items
    }

    /// Returns whether a key was written or removed since the hook has last got a change of it.
    pub(super) fn differs_from(&self, known: &KnownKeys) -> bool {
        let is_written = |listed: &Listed| {
            let node = &listed.node;
            let is_handled = |known| is_known(node, listed.version(), known);
            !node.dir
                && !self.exempt.contains(&node.key)
                && !known.get(&node.key).is_some_and(is_handled)
        };

        let mut removed = self.missing(known).filter(|key| !known[*key].has_failed());
        removed.next().is_some() || self.nodes.values().any(is_written)
    }

    fn digest(&self, node: &Node) -> Option<u64> {
        self.nodes.get(&node.key)?.version().digest
    }

    /// Compares this listing with the `known` keys, and returns the resulting changes in this
    /// order:
    ///
    /// 1. Removed keys, with children before their parents.
    /// 2. The existing keys that `selection` includes, by ascending modification index.
    pub(crate) fn changes(&self, known: &KnownKeys, selection: Selection) -> Vec<Item> {
        let removed = self.missing(known).rev();
        let mut items: Vec<Item> = removed.map(|key| self.removal(key)).collect();

        let mut existing: Vec<&Node> = self
            .nodes
            .values()
            .filter(|listed| !self.exempt.contains(&listed.node.key))
            .filter(|listed| {
                !listed.has_children || known.get(&listed.node.key).is_some_and(Version::has_failed)
            })
            .filter(|listed| match selection {
                Selection::Changed => !known
                    .get(&listed.node.key)
                    .is_some_and(|known| listed.is_handled(*known)),
                Selection::All => true,
            })
            .map(|listed| &listed.node)
            .collect();
        existing.sort_by_key(|node| node.modified_index);

        let action = match selection {
            Selection::Changed => "set",
            Selection::All => "get",
        };
        for node in existing {
            items.push(self.item(action, node.clone()));
        }
        items
    }

    fn removal(&self, key: &str) -> Item {
        let node = Node {
            key: key.to_owned(),
            modified_index: self.index,
            ..Node::default()
        };
        self.item("delete", node)
    }

    fn item(&self, action: &str, node: Node) -> Item {
        let json = self
            .nodes
            .get(&node.key)
            .and_then(|listed| listed.json.clone());
        let json = json.unwrap_or_else(|| to_json(&node));
        let text = json!({ "action": action, "node": json }).to_string();

        let event = Event {
            action: action.to_owned(),
            node,
            prev_node: None,
        };
        let json = Bytes::from(text);
        Item::new(self.index, Arc::new(Change { event, json }))
    }
}

/// Converts a v3 key to a v2 node and its JSON form. A non-UTF-8 value appears only in the JSON, as `valueBase64`.
pub(super) fn to_node(key: &str, kv: &KeyValue) -> (Node, Value) {
    let node = Node {
        key: key.to_owned(),
        value: str::from_utf8(&kv.value).ok().map(String::from),
        modified_index: to_index(kv.mod_revision),
        created_index: to_index(kv.create_revision),
        ..Node::default()
    };

    let mut json = to_json(&node);
    json["version"] = json!(kv.version);
    if node.value.is_none() {
        json["valueBase64"] = json!(STANDARD.encode(&kv.value));
    }
    if kv.lease != 0 {
        json["lease"] = json!(format!("{:016x}", kv.lease));
    }
    (node, json)
}

/// Serializes a node as the v2 API does.
fn to_json(node: &Node) -> Value {
    let mut json = json!({
        "key": node.key,
        "modifiedIndex": node.modified_index,
        "createdIndex": node.created_index,
    });
    if let Some(value) = &node.value {
        json["value"] = json!(value);
    }
    if node.dir {
        json["dir"] = json!(true);
    }
    if let Some(ttl) = node.ttl {
        json["ttl"] = json!(ttl);
        json["expiration"] = json!(node.expiration);
    }
    json
}
