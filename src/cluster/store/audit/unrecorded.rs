//! Finds the changes of keys that the audit log lacks: those of keys with a TTL or a lease, of
//! keys that are neither tracked nor watched, of keys that did not fit into their record, and of dropped records.
//!
//! The search uses the v2 events and the old v3 versions. It affects no replicated state directly,
//! so members may differ in how far back they can see.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::access::ranges::KeyRange;
use oxetcd_base::api::Api;
use oxetcd_fleet::rollout::KeyScope;

use super::keys::to_path;
use crate::encoding::hash;
use crate::{Interest, NodeView, Path, SCAN_MAX, Store};

/// The digest that stands for a directory with a TTL, and for a value that is no longer known.
const OPAQUE: u64 = 0;

/// The digests of a key's values at the start and the end of a period. `None` is a missing key.
#[derive(Clone, Copy, Default)]
struct NetChange {
    before: Option<u64>,
    after: Option<u64>,
    was_temporary: bool,
    is_temporary: bool,
    /// Whether the key was removed with its directory, whose event does not say if the key had a TTL.
    went_with_directory: bool,
}

type NetChanges = BTreeMap<String, NetChange>;

/// The values that a search compares.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Compared {
    AllValues,
    /// A key that expires counts as missing.
    PermanentValues,
}

impl NetChange {
    fn is_change_of(&self, compared: Compared) -> bool {
        if compared == Compared::AllValues {
            return self.before != self.after;
        }

        // A key that has only gained or lost its TTL gives the same files as before.
        let before = if self.was_temporary {
            None
        } else {
            self.before
        };
        let after = if self.is_temporary { None } else { self.after };
        self.before != self.after && before != after
    }
}

impl Store {
    /// Lists the keys in `scope` whose values differ between the indexes `after` and `until`,
    /// although no audit record accounts for that.
    pub(super) fn search_unrecorded(
        &self,
        scope: &KeyScope,
        after: u64,
        until: u64,
        compared: Compared,
    ) -> Vec<String> {
        let api = scope.api;
        let until = until.min(self.position_in(api));
        if until <= after {
            return Vec::new();
        }

        let mut changes = NetChanges::new();
        for root in &scope.keys {
            changes.extend(match api {
                Api::V2 => to_path(root.as_bytes())
                    .map(|root| self.compare_nodes(&root, after, until))
                    .unwrap_or_default(),
                Api::V3 => self.compare_versions(root, after, until),
            });
        }
        changes.retain(|key, change| change.is_change_of(compared) && scope.watches(api, key));
        if changes.is_empty() {
            return Vec::new();
        }

        let mut recorded_keys = BTreeSet::new();
        let mut lacks_names = false;
        let records = self.list_key_records(0).filter(|record| record.api == api);
        for record in records.take_while(|record| record.index > after) {
            lacks_names |= record.is_truncated;
            let keys = record.keys.iter();
            recorded_keys.extend(keys.map(|diff| diff.key.to_text().into_owned()));
        }

        changes.retain(|key, change| {
            if compared == Compared::AllValues {
                return change.is_temporary || !recorded_keys.contains(key);
            }

            // The removal of a permanent key would be in a record, so a key without one had a TTL.
            let was_expiring = change.went_with_directory
                && self.audit.recorded(api).contains(key.as_bytes())
                && !lacks_names
                && !self.audit.dropped_removals[api as usize].may_include(key, after);
            let expires_with_directory = api == Api::V2
                && to_path(key.as_bytes()).is_some_and(|path| self.is_in_expiring_directory(&path));
            !recorded_keys.contains(key) && !was_expiring && !expires_with_directory
        });
        changes.into_keys().collect()
    }

    /// Returns whether `scope` may have lost a key since index `after`, although neither an audit
    /// record nor an event shows that any more.
    pub(super) fn search_dropped_removals(&self, scope: &KeyScope, after: u64) -> bool {
        let has_all_events = match scope.api {
            Api::V2 => self.history.dropped() <= after,
            Api::V3 => self.keyspace().compacted() <= after.cast_signed(),
        };
        if has_all_events {
            return false;
        }

        let removals = &self.audit.dropped_removals[scope.api as usize];
        let mut roots = scope.keys.iter();
        roots.any(|root| removals.may_include(root, after))
    }

    fn compare_nodes(&self, root: &Path, after: u64, until: u64) -> NetChanges {
        let dropped = self.history.dropped();
        let interest = Interest {
            path: root.clone(),
            recursive: true,
        };

        let mut changes = NetChanges::new();
        let mut note = |path: &Path, change: NetChange| {
            let first = changes.entry(path.text().to_owned()).or_insert(change);
            *first = NetChange {
                before: first.before,
                was_temporary: first.was_temporary,
                ..change
            };
        };

        let mut next = Some(after.max(dropped) + 1);
        while let Some(start) = next.filter(|start| *start <= until)
            && let Ok(window) = self.history_since(&interest, start, SCAN_MAX)
        {
            next = window.resume_at;
            for event in window.events.iter().filter(|event| event.index() <= until) {
                let previous = event.prev_node.as_deref();
                let was_temporary = previous.is_some_and(|node| node.deadline.is_some());
                let change = NetChange {
                    before: previous.and_then(digest_node),
                    after: digest_node(&event.node),
                    was_temporary,
                    is_temporary: event.node.deadline.is_some(),
                    went_with_directory: false,
                };
                note(&event.node.path, change);

                let removal = NetChange {
                    before: Some(OPAQUE),
                    was_temporary,
                    went_with_directory: true,
                    ..NetChange::default()
                };
                for path in &event.removed {
                    note(path, removal);
                }
            }
        }

        // The first events of the period are gone, so go by the indexes of the present keys.
        let mut pending = Vec::from_iter(self.tree.get(root).map(|node| (root, node)));
        while after < dropped
            && let Some((path, node)) = pending.pop()
        {
            if node.is_directory() {
                pending.extend(self.tree.children(path));
            } else if node.modified > after
                && self.may_hide_change(Api::V2, path.text(), node.modified > dropped)
            {
                let is_temporary = node.deadline.is_some();
                changes.insert(
                    path.text().to_owned(),
                    NetChange {
                        after: Some(OPAQUE),
                        is_temporary,
                        ..NetChange::default()
                    },
                );
            }
        }
        changes
    }

    fn compare_versions(&self, root: &str, after: u64, until: u64) -> NetChanges {
        let keyspace = self.keyspace();
        let after = after.cast_signed();
        let first = after.max(keyspace.compacted());
        let last = until.cast_signed().max(first);
        let range = KeyRange::prefix(root.trim_end_matches('/').as_bytes());

        let mut changes = NetChanges::new();
        for key in keyspace.list_written(&range, after) {
            let name = String::from_utf8_lossy(key).into_owned();
            let old = keyspace.find_at(key, first);
            let new = keyspace.find_at(key, last);
            let mut change = NetChange {
                before: old.map(|version| hash::bytes(&version.value)),
                after: new.map(|version| hash::bytes(&version.value)),
                was_temporary: old.is_some_and(|version| version.lease != 0),
                is_temporary: new.is_some_and(|version| version.lease != 0),
                went_with_directory: false,
            };

            let is_compacted = old.is_some_and(|version| version.mod_revision > after);
            let is_rewritten = new.is_some_and(|version| version.mod_revision > first);
            if is_compacted && self.may_hide_change(Api::V3, &name, is_rewritten) {
                change.before = Some(OPAQUE);
            }
            changes.insert(name, change);
        }
        changes
    }

    /// Returns whether a key must be assumed to have changed, if it was written in the period and
    /// its first value is no longer known.
    ///
    /// An unrecorded key that was rewritten recently is probably a heartbeat. Only its known writes
    /// count, because it would otherwise prevent every undo.
    fn may_hide_change(&self, api: Api, key: &str, is_rewritten: bool) -> bool {
        !is_rewritten || self.audit.recorded(api).contains(key.as_bytes())
    }
}

fn digest_node(node: &NodeView) -> Option<u64> {
    match &node.value {
        Some(value) => Some(hash::bytes(value)),
        None if node.directory && node.deadline.is_some() => Some(OPAQUE),
        None => None,
    }
}
