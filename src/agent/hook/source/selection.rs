//! Decides which of the hooks that are defined in cluster keys a host runs. If a definition is
//! rejected or lost, the host may keep the version that it loaded earlier. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use super::fetcher::Snapshot;
use crate::agent::hook::schema::file::Hook;
use crate::agent::hook::schema::key_hook::parse_key_hook;
use crate::agent::hook::schema::opt_in::is_below;
use crate::agent::hook::schema::stored::{StoredHook, StoredHooks};
use crate::fleet::hook_keys::{HookKey, HookPrefixes, RejectedHook, Rejection, to_hook_name};

#[derive(Default)]
pub(super) struct Selection {
    pub(super) hooks: StoredHooks,
    pub(super) rejected: Vec<RejectedHook>,
    /// The hooks that this host keeps although their definitions are missing from the cluster. This
    /// happens when the cluster was replaced, and the hooks' `hooks-from` prefix has no definitions
    /// in the new cluster yet.
    pub(super) held: BTreeSet<String>,
}

/// The reason why this host rejects a hook definition that is stored in a key, as a category and a
/// message.
pub(super) type Objection = (Rejection, String);

/// Chooses which of the hook definitions in `snapshot` to run. Calls `check` on each valid hook, to
/// ask whether this host can run it. If a definition is rejected, keeps the hook's previous
/// definition from `before`.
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
                let cluster = snapshot.cluster.clone();
                selection.hooks.extend(
                    hook.source
                        .map(|source| (name.to_owned(), StoredHook { source, cluster })),
                );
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

    parse_key_hook(prefixes.api, &key.key, &key.value)
        .map_err(|error| (Rejection::Invalid, error.to_string()))
}

/// Returns whether the key that defined `hook` seems to have been lost in a cluster replacement,
/// rather than deleted on purpose. Both must hold:
///
/// - The hook was loaded from a different cluster.
/// - The current cluster has no hook from a trusted author below the same prefix.
fn is_lost(hook: &StoredHook, prefixes: &HookPrefixes, snapshot: &Snapshot) -> bool {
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
