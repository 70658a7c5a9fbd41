//! Decides which hooks a host runs, among those defined in the cluster's keys. This module does no
//! I/O.

use std::collections::{BTreeMap, BTreeSet};

use super::fetcher::Snapshot;
use crate::agent::hook::schema::file::Hook;
use crate::agent::hook::schema::key_hook::parse_key_hook;
use crate::agent::hook::schema::opt_in::is_below;
use crate::agent::hook::schema::stored::{StoredHook, StoredHooks};
use crate::fleet::hook_keys::{
    HookKey, HookPrefixes, RejectedHook, Rejection, hide_details, to_hook_name,
};

#[derive(Default)]
pub(super) struct Selection {
    pub(super) hooks: StoredHooks,
    pub(super) rejected: Vec<RejectedHook>,
    /// The hooks whose definitions were lost when the cluster was replaced. This host keeps them
    /// until the new cluster has trusted definitions below the same prefix, or the operator runs
    /// `etcdctl hook accept`.
    pub(super) held: BTreeSet<String>,
}

/// The reason why this host rejects a hook definition that is stored in a key, as a category and a
/// message.
pub(super) type Objection = (Rejection, String);

/// Chooses which of the hook definitions in `snapshot` to run. `check` says whether this host can
/// run a hook, and `before` is the previous choice.
pub(super) fn select(
    prefixes: &HookPrefixes,
    snapshot: &Snapshot,
    before: &StoredHooks,
    mut check: impl FnMut(&str, &Hook) -> Result<(), Objection>,
) -> Selection {
    let mut by_name: BTreeMap<&str, Vec<&HookKey>> = BTreeMap::new();
    for key in &snapshot.keys.keys {
        by_name.entry(to_hook_name(&key.key)).or_default().push(key);
    }

    let mut selection = Selection::default();
    for key in &snapshot.keys.keys {
        let name = to_hook_name(&key.key);
        let hook =
            read(prefixes, key, &by_name[name]).and_then(|hook| check(name, &hook).map(|()| hook));

        match hook {
            Ok(hook) => {
                if let Some(source) = hook.source {
                    let stored = StoredHook {
                        source,
                        cluster: snapshot.cluster.clone(),
                        modified: key.modified,
                    };
                    selection.hooks.insert(name.to_owned(), stored);
                }
            }
            Err((kind, reason)) => selection.rejected.push(RejectedHook {
                key: key.key.clone(),
                index: key.modified,
                kind,
                reason,
            }),
        }
    }

    for (name, hook) in before {
        if selection.hooks.contains_key(name) || !hook.is_among(prefixes) {
            continue;
        }

        // Keep the previous definition if the new one was rejected, or if its key was lost when the
        // cluster was replaced.
        let is_rejected = by_name.contains_key(name.as_str());
        let is_held = !is_rejected && is_lost(hook, prefixes, snapshot);
        if is_rejected || is_held {
            selection.hooks.insert(name.clone(), hook.clone());
        }
        if is_held {
            selection.held.insert(name.clone());
        }
    }
    selection
}

/// Validates and parses the hook in a key. `namesakes` are all keys that map to the same hook name.
fn read(prefixes: &HookPrefixes, key: &HookKey, namesakes: &[&HookKey]) -> Result<Hook, Objection> {
    if let Some(distrust) = key.distrust {
        return Err((Rejection::Refused, distrust.to_string()));
    }

    // Count only trusted keys as duplicates, so that an unauthenticated writer cannot displace a trusted hook.
    let rival = namesakes
        .iter()
        .find(|other| other.key != key.key && other.distrust.is_none());
    if let Some(rival) = rival {
        let reason = format!(
            "{} has the same name; rename or remove one of them",
            prefixes.api.label(&rival.key)
        );
        return Err((Rejection::Duplicate, reason));
    }

    parse_key_hook(prefixes.api, &key.key, &key.value).map_err(|error| {
        let error = error.to_string();
        let reason = if key.is_secret {
            hide_details(&error)
        } else {
            error
        };
        (Rejection::Invalid, reason)
    })
}

/// Returns whether the key that defined `hook` seems to be missing only because this host now talks
/// to a different cluster. Returns false if the key seems to have been removed on purpose.
fn is_lost(hook: &StoredHook, prefixes: &HookPrefixes, snapshot: &Snapshot) -> bool {
    // Treat a prefix as set up in the new cluster once a trusted author has stored any hook below
    // it. Assume that the author left out the missing hooks on purpose.
    let is_applied = |prefix: &String| {
        let mut keys = snapshot.keys.keys.iter();
        keys.any(|key| key.distrust.is_none() && is_below(&key.key, prefix))
    };

    let own_prefix = prefixes
        .prefixes
        .iter()
        .find(|prefix| is_below(&hook.source.key, prefix));
    hook.cluster != snapshot.cluster && !own_prefix.is_some_and(is_applied)
}
