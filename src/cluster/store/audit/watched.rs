//! The keys that state hooks watch. From cluster version 11 on, the audit log records their changes
//! although nobody has asked for that. The leader learns these keys from the hosts' reports.
//!
//! Unlike a tracked key, a watched one leaves no proof of its author, so a host's report cannot make
//! hosts trust a hook. Its earlier values are shown only to those who may write it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use oxetcd_base::api::Api;
use oxetcd_fleet::change_details::{WATCHED_KEY_BYTES_MAX, WATCHED_KEYS_MAX, WatchedKey};

use super::codec::{WATCHED, encode_watch, read_text};
use super::command::WatchUpdate;
use super::prefixes::{PrefixSet, is_at_or_below};
use super::tracked::Tracked;
use crate::Store;
use crate::encoding::binary::{Malformed, Reader, put_bytes, put_length};
use crate::migrate::Feature;

/// The watched keys of one keyspace.
#[derive(Clone, Default)]
pub(super) struct Watched {
    /// Each watched key, and whether the keys below it are watched too.
    keys: BTreeMap<String, bool>,
    /// The same keys, in the form for lookups.
    covered: Tracked,
    /// The prefixes at and below which an administrator has opted out.
    excluded: PrefixSet,
}

/// The keys of one keyspace whose changes the audit log records, for either reason.
#[derive(Clone, Copy)]
pub(super) struct Recorded<'a> {
    pub(super) tracked: &'a Tracked,
    pub(super) watched: &'a Watched,
}

impl Watched {
    /// Lists each watched key, and whether the keys below it are watched too.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, bool)> {
        self.keys.iter().map(|(key, below)| (key.as_str(), *below))
    }

    pub(super) fn excluded(&self) -> &PrefixSet {
        &self.excluded
    }

    fn contains(&self, key: &[u8]) -> bool {
        self.covered.contains(key) && !self.is_excluded(key)
    }

    /// Returns whether a watched key is at, above or below `prefix`.
    pub(super) fn overlaps(&self, prefix: &str) -> bool {
        let mut keys = self.keys.keys();
        self.covered.contains(prefix.as_bytes())
            || keys.any(|key| is_at_or_below(key.as_bytes(), prefix))
    }

    /// Returns whether an opt-out at `prefix` would add an exclusion.
    pub(super) fn can_exclude(&self, prefix: &str) -> bool {
        self.overlaps(prefix) && !self.is_excluded(prefix.as_bytes())
    }

    /// Opts out at and below `prefix`. A hook that is installed later is protected as usual, unless
    /// another one watches such keys now.
    pub(super) fn exclude(&mut self, prefix: &str) {
        if self.can_exclude(prefix) {
            self.excluded.insert(prefix);
        }
    }

    /// Ends the exclusions at and below `prefix`. Returns whether there were any.
    pub(super) fn include(&mut self, prefix: &str) -> bool {
        self.excluded.remove_within(prefix)
    }

    fn is_excluded(&self, key: &[u8]) -> bool {
        !self.excluded.is_empty() && self.excluded.find(&[key, b"/"].concat()).is_some()
    }

    fn rebuild(&mut self) {
        self.covered = Tracked::default();

        // Insert the prefixes first, because each one is compared with all single keys.
        for (key, _) in self.keys.iter().filter(|(_, is_recursive)| **is_recursive) {
            self.covered.insert_prefix(key.trim_end_matches('/'));
        }
        for key in self.keys.keys() {
            self.covered.insert_key(key);
        }
    }
}

impl<'a> Recorded<'a> {
    #[inline]
    pub(super) fn is_empty(self) -> bool {
        self.tracked.is_empty() && self.watched.keys.is_empty()
    }

    pub(super) fn contains(self, key: &[u8]) -> bool {
        self.watched.contains(key) || self.tracked.contains(key)
    }

    /// Returns whether the audit log must not keep the values of `key`, even beside those of other keys.
    pub(super) fn excludes(self, key: &[u8]) -> bool {
        self.watched.is_excluded(key) && !self.tracked.contains(key)
    }

    /// Returns the first single key or start of a prefix that sorts after `key`. It may be an excluded one.
    pub(super) fn find_start_after(self, key: &[u8]) -> Option<&'a [u8]> {
        let sets = [self.tracked, &self.watched.covered].into_iter();
        sets.filter_map(|set| set.find_start_after(key)).min()
    }

    /// Returns whether `key` is in the set, or would be without an exclusion.
    pub(super) fn may_contain(self, key: &[u8]) -> bool {
        self.tracked.contains(key) || self.watched.covered.contains(key)
    }
}

/// Encodes the watched keys and the exclusions of both keyspaces for a snapshot, if there are any.
pub(super) fn encode_watched(keyspaces: &[Watched; 2]) -> Option<Bytes> {
    let is_empty = |watched: &Watched| watched.keys.is_empty() && watched.excluded.is_empty();
    if keyspaces.iter().all(is_empty) {
        return None;
    }

    let mut encoded = vec![WATCHED];
    let out = &mut encoded;
    for watched in keyspaces {
        put_length(out, watched.keys.len());
        for (key, is_recursive) in &watched.keys {
            put_bytes(out, key.as_bytes());
            out.push(u8::from(*is_recursive));
        }

        put_length(out, watched.excluded.iter().len());
        for prefix in watched.excluded.iter() {
            put_bytes(out, prefix.as_bytes());
        }
    }
    Some(encoded.into())
}

pub(super) fn decode_watched(mut fields: Reader<'_>) -> Result<[Watched; 2], Malformed> {
    let mut keyspaces = <[Watched; 2]>::default();
    for watched in &mut keyspaces {
        for _ in 0..fields.length()? {
            watched.keys.insert(read_text(&mut fields)?, fields.flag()?);
        }
        for _ in 0..fields.length()? {
            watched.excluded.insert(fields.text()?);
        }
        watched.rebuild();
    }

    fields.end()?;
    Ok(keyspaces)
}

impl WatchUpdate {
    /// Returns the body of the log entry that carries out this update.
    pub fn encode(&self) -> Bytes {
        encode_watch(self)
    }
}

impl Store {
    /// Returns whether the cluster version lets the audit log record watched keys.
    pub fn accepts_watched_keys(&self) -> bool {
        self.accepts(Feature::WatchedKeys)
    }

    /// Returns whether `key` is among the watched keys, and recursively so if `recursive` is set.
    pub fn has_watched_key(&self, api: Api, key: &str, recursive: bool) -> bool {
        let stored = self.audit.watched[api as usize].keys.get(key);
        stored.is_some_and(|is_recursive| *is_recursive || !recursive)
    }

    pub fn list_watched_keys(&self) -> impl Iterator<Item = WatchedKey> {
        [Api::V2, Api::V3].into_iter().flat_map(|api| {
            let keys = self.audit.watched[api as usize].iter();
            keys.map(move |(key, recursive)| WatchedKey {
                api,
                key: key.to_owned(),
                recursive,
            })
        })
    }

    /// Removes and adds watched keys. Skips the additions that exceed a limit.
    pub(super) fn update_watched_keys(&mut self, update: &WatchUpdate) {
        if !self.accepts_watched_keys() {
            return;
        }

        let keyspaces = Arc::make_mut(&mut self.audit.watched);
        for removed in &update.removed {
            keyspaces[removed.api as usize].keys.remove(&removed.key);
        }

        for added in &update.added {
            let count: usize = keyspaces.iter().map(|watched| watched.keys.len()).sum();
            let keys = &mut keyspaces[added.api as usize].keys;
            let has_room = count < WATCHED_KEYS_MAX || keys.contains_key(&added.key);
            if has_room && added.key.len() <= WATCHED_KEY_BYTES_MAX {
                *keys.entry(added.key.clone()).or_default() |= added.recursive;
            }
        }
        keyspaces.iter_mut().for_each(Watched::rebuild);
    }
}
