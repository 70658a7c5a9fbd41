//! Tracks which changes an event hook has handled. This module does no I/O.
//!
//! A change's *position* is its v2 index or v3 revision. The ledger records:
//!
//! - The position up to which every change is handled.
//! - Later positions that were handled out of order.
//! - The handled events of each v3 revision that is only partly handled. An event is identified by
//!   its number within the revision, called its *place*.
//! - The last handled version of each existing key. After a gap in the event history, comparing
//!   these versions with the current keys reveals the missed changes and removals.
//! - The keys whose last change has failed. Their version matches no value, so that the same
//!   comparison finds them again, also after a restart.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use twox_hash::XxHash3_64;

use oxetcd_base::api::Api;
use oxetcd_client::Node;
use oxetcd_client::watch::Change;
use oxetcd_template::watched::subject::Subject;

use super::queue::{Item, to_range_below};

/// The last handled version of each existing key.
pub(crate) type KnownKeys = BTreeMap<String, Version>;

/// The digest that marks a key whose last change has failed.
const FAILED_DIGEST: u64 = 0;

/// A version of a key, identified by its modification index and value digest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Version {
    /// The index of the key's last write. The value 0 forces the key to count as changed, and is
    /// used when a new cluster has replaced the old one.
    pub(crate) index: u64,
    /// The digest of the key's value. `None` for a directory, and if the state file lacks it.
    pub(crate) digest: Option<u64>,
}

impl Version {
    pub(crate) fn of(node: &Node) -> Self {
        let value = node.value.as_deref().unwrap_or_default();
        Self {
            index: node.modified_index,
            digest: (!node.dir).then(|| XxHash3_64::oneshot(value.as_bytes())),
        }
    }

    /// Returns the version of a key whose change at `index` has failed, even if that was a removal.
    pub(super) fn of_failure(index: u64) -> Self {
        Self {
            index,
            digest: Some(FAILED_DIGEST),
        }
    }

    pub(super) fn has_failed(&self) -> bool {
        self.digest == Some(FAILED_DIGEST)
    }

    /// Returns whether the key was last seen in a store that has since been replaced.
    pub(super) fn is_of_another_store(&self) -> bool {
        self.index == 0
    }

    /// Returns a v3 key's modification index and value digest. A non-UTF-8 value is read from
    /// `json`, because `node` cannot hold it.
    pub(super) fn of_v3(node: &Node, json: &Value) -> Self {
        let encoded = json["valueBase64"].as_str();
        match encoded.and_then(|text| STANDARD.decode(text).ok()) {
            Some(bytes) => Self {
                index: node.modified_index,
                digest: Some(XxHash3_64::oneshot(&bytes)),
            },
            None => Self::of(node),
        }
    }
}

impl From<u64> for Version {
    fn from(index: u64) -> Self {
        Self {
            index,
            digest: None,
        }
    }
}

/// A record of which changes an event hook has already handled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ledger {
    /// The index up to which every change is handled.
    handled: u64,
    /// The indices above `handled` whose changes were handled out of order.
    above: BTreeSet<u64>,
    /// The progress within partly handled v3 revisions, since one revision can have several events.
    /// Each item identifies a handled event as (revision, number within that revision).
    places: BTreeSet<(u64, u64)>,
    /// The number of pending changes at each index. There can be several, for example because all
    /// changes found by one reread of the keys get the same index.
    open: BTreeMap<u64, usize>,
    /// The highest index seen so far, whether its change is pending, handled or skipped.
    taken: u64,
    known: KnownKeys,
    /// The ID of the cluster that the ledger's indices belong to, if known.
    cluster: Option<String>,
}

/// The effect of a handled change on an event hook's list of existing keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum KeyUpdate {
    /// The key was created or updated, and now has the given version.
    Set(String, Version),
    /// The key and all keys below it were removed.
    Removed(String),
    /// A single v3 key was deleted, without affecting the keys below it.
    Deleted(String),
}

impl KeyUpdate {
    /// Returns the update for the removal of `key`. In v2, the keys below `key` are removed too. In
    /// v3, they are not.
    pub(crate) fn from_removal(key: String, api: Api) -> Self {
        match api {
            Api::V2 => Self::Removed(key),
            Api::V3 => Self::Deleted(key),
        }
    }

    /// Returns the effect of a change on the set of existing keys.
    pub(crate) fn from_change(change: &Change, api: Api) -> Self {
        let event = &change.event;
        let key = event.node.key.clone();
        match event.action.as_str() {
            "delete" | "expire" | "compareAndDelete" => Self::from_removal(key, api),
            _ if api == Api::V3 && event.node.value.is_none() => {
                let json: Value = serde_json::from_slice(&change.json).unwrap_or_default();
                Self::Set(key, Version::of_v3(&event.node, &json["node"]))
            }
            _ => Self::Set(key, Version::of(&event.node)),
        }
    }
}

impl Ledger {
    /// Creates a ledger from saved progress. All changes up to index `handled` count as handled,
    /// and so do the later changes listed in `above`. `known` holds the keys that exist.
    pub(crate) fn new(
        handled: u64,
        above: impl IntoIterator<Item = u64>,
        known: KnownKeys,
    ) -> Self {
        let above: BTreeSet<u64> = above
            .into_iter()
            .filter(|position| *position > handled)
            .collect();
        Self {
            handled,
            above,
            taken: handled,
            known,
            ..Self::default()
        }
    }

    #[must_use]
    pub(crate) fn in_cluster(self, cluster: Option<String>) -> Self {
        Self { cluster, ..self }
    }

    pub(crate) fn cluster(&self) -> Option<&str> {
        self.cluster.as_deref()
    }

    /// Returns whether the ID `cluster` differs from the recorded cluster ID. If so, the recorded
    /// indices do not apply to that cluster. Returns false if either ID is unknown.
    pub(crate) fn is_of_another(&self, cluster: Option<&str>) -> bool {
        matches!((self.cluster(), cluster), (Some(recorded), Some(current)) if recorded != current)
    }

    /// Resets the hook's progress to index 0 and records the cluster's ID, because the store is new
    /// or was replaced. `kept` holds the keys that are the same in the new store. All other known
    /// keys will count as changed.
    ///
    /// Call this only while no change is pending.
    pub(crate) fn move_to(&mut self, cluster: Option<String>, kept: KnownKeys) {
        self.restart_at(0);
        self.cluster = cluster;
        self.known
            .values_mut()
            .for_each(|version| *version = Version::default());
        self.known.extend(kept);
    }

    /// Returns whether some recorded keys could come from a cluster that has since been replaced.
    /// If so, the caller must list the keys to learn which of them still exist.
    pub(crate) fn has_keys_of_another(&self) -> bool {
        self.handled == 0 || self.known.values().any(Version::is_of_another_store)
    }

    /// Returns the index up to which every change is handled.
    pub(crate) fn handled(&self) -> u64 {
        self.handled
    }

    /// Returns the indices or revisions above [`Ledger::handled`] whose changes were handled out of
    /// order.
    pub(crate) fn above(&self) -> impl Iterator<Item = u64> + '_ {
        self.above.iter().copied()
    }

    /// Returns the handled events of v3 revisions that still have unhandled events. Each pair is a
    /// revision and the event's number within that revision.
    pub(crate) fn places(&self) -> &BTreeSet<(u64, u64)> {
        &self.places
    }

    /// Marks event number `place` of revision `position` as handled. Returns false if the whole revision is already handled.
    pub(crate) fn add_place(&mut self, position: u64, place: u64) -> bool {
        let is_partial = position > self.handled && !self.above.contains(&position);
        if is_partial {
            self.places.insert((position, place));
        }
        is_partial
    }

    /// Returns the hook's record of which keys exist. It reflects only the changes that the hook
    /// has handled.
    pub(crate) fn known(&self) -> &KnownKeys {
        &self.known
    }

    /// Returns whether the last change of `key` has failed, and has no retries left.
    pub(super) fn has_failed(&self, key: &str) -> bool {
        self.known.get(key).is_some_and(Version::has_failed)
    }

    /// Returns whether the last change of `key` has failed for good, at `position` or later.
    pub(super) fn has_failed_since(&self, key: &str, position: u64) -> bool {
        self.has_failed(key) && self.known[key].index >= position
    }

    /// Returns whether a change at `position` was handled out of order.
    pub(super) fn is_above(&self, position: u64) -> bool {
        self.above.contains(&position)
    }

    /// Returns the highest v2 index or v3 revision seen so far, including pending and skipped
    /// changes.
    pub(crate) fn taken(&self) -> u64 {
        self.taken
    }

    /// Records that the change at index `position` is waiting to be handled. Returns false if the
    /// change has already been handled.
    pub(crate) fn take(&mut self, position: u64) -> bool {
        let is_new = position > self.handled && !self.above.contains(&position);
        if is_new {
            *self.open.entry(position).or_default() += 1;
        }
        self.skip_to(position);
        is_new
    }

    /// Records the event `item` as pending. Returns false if that event, or its whole revision, has
    /// already been handled.
    pub(crate) fn take_item(&mut self, item: &Item) -> bool {
        let is_handled = |place| self.places.contains(&(item.position, place));
        !item.place.is_some_and(is_handled) && self.take(item.position)
    }

    /// Records that all changes up to the index or revision `position` have been received.
    pub(crate) fn skip_to(&mut self, position: u64) {
        self.taken = self.taken.max(position);
        self.advance();
    }

    /// Resets the hook's progress, so that exactly the changes up to index `position` count as
    /// handled. Keeps the list of known keys.
    ///
    /// Call this after the cluster's store was replaced, and only while no change is pending.
    pub(crate) fn restart_at(&mut self, position: u64) {
        self.handled = position;
        self.taken = position;
        self.forget_ahead();
        self.open.clear();
    }

    /// Returns the highest index among the changes that were handled out of order, or `None` if
    /// there are none.
    pub(super) fn last_ahead(&self) -> Option<u64> {
        let partial = self.places.last().map(|(position, _)| *position);
        self.above.last().copied().max(partial)
    }

    /// Returns whether `item` was handled out of order, ahead of an earlier change that is still
    /// pending.
    pub(super) fn is_ahead(&self, item: &Item) -> bool {
        let is_handled = |place| self.places.contains(&(item.position, place));
        self.above.contains(&item.position) || item.place.is_some_and(is_handled)
    }

    /// Marks the changes that were handled out of order as unhandled, so that the hook's command
    /// runs for them again.
    pub(super) fn forget_ahead(&mut self) {
        self.above.clear();
        self.places.clear();
    }

    /// Marks a pending change as handled, and applies `update` to the hook's record of which keys
    /// exist.
    pub(crate) fn complete(&mut self, position: u64, update: &KeyUpdate) {
        self.apply(update);
        self.release(position);
    }

    /// Marks a pending change as handled, without any effect on the record of which keys exist.
    pub(super) fn release(&mut self, position: u64) {
        match self.open.get_mut(&position) {
            Some(pending) if *pending > 1 => *pending -= 1,
            _ => {
                self.open.remove(&position);
                let whole = (position, 0)..=(position, u64::MAX);
                self.places.extract_if(whole, |_| true).for_each(drop);
                if position > self.handled {
                    self.above.insert(position);
                }
            }
        }

        self.advance();
    }

    /// Fills in missing value digests from `listed`. Returns whether any digest was added.
    pub(crate) fn add_digests(&mut self, mut listed: KnownKeys) -> bool {
        listed.retain(|key, version| {
            version.digest.is_some() && self.known.get(key) == Some(&version.index.into())
        });
        let is_changed = !listed.is_empty();
        self.known.extend(listed);
        is_changed
    }

    /// Returns an update that adds the parent directory of a removed v2 key to the known keys.
    /// Returns `None` if that directory is already known or is not watched.
    ///
    /// For example, writing `/a/b` creates `/a` without an event. Once `/a/b` is removed, a listing
    /// would report the empty `/a` as new, unless `/a` is known.
    pub(crate) fn unknown_parent(&self, change: &Change, subject: &Subject) -> Option<KeyUpdate> {
        let watched = &subject.key;
        let KeyUpdate::Removed(key) = KeyUpdate::from_change(change, subject.api) else {
            return None;
        };

        let (parent, _) = key.rsplit_once('/')?;
        let is_watched = !parent.is_empty() && parent.len() >= watched.trim_end_matches('/').len();
        // Add the parent only if the removal came from a watch event, as `prev_node` shows. If the
        // removal was inferred from a listing, the parent could be gone too.
        let is_unknown =
            is_watched && change.event.prev_node.is_some() && !self.known.contains_key(parent);
        is_unknown
            .then(|| KeyUpdate::Set(parent.to_owned(), change.event.node.modified_index.into()))
    }

    /// Applies `update` to `self.known`, the hook's record of which keys exist. Does not mark any
    /// change as handled.
    pub(crate) fn apply(&mut self, update: &KeyUpdate) {
        match update {
            KeyUpdate::Set(key, version) => {
                self.known.insert(key.clone(), *version);
            }
            KeyUpdate::Deleted(key) => {
                self.known.remove(key);
            }
            KeyUpdate::Removed(key) => {
                self.known.remove(key);

                self.known
                    .extract_if(to_range_below(key), |_, _| true)
                    .for_each(drop);
            }
        }
    }

    /// Advances `self.handled` as far as possible without passing a pending change.
    fn advance(&mut self) {
        let first_open = self.open.keys().next();
        self.handled = match first_open {
            Some(position) => self.handled.max(position.saturating_sub(1)),
            None => self.handled.max(self.taken),
        };

        // Drop the records of out-of-order changes that `self.handled` now covers.
        let next = self.handled.saturating_add(1);
        self.above = self.above.split_off(&next);
        self.places = self.places.split_off(&(next, 0));
    }
}
