//! Decides which hooks a host runs, among those defined in the cluster's keys. This module does no
//! I/O.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_fleet::hook_keys::{
    HookKey, HookPrefixes, RejectedHook, Rejection, hide_details, to_hook_name,
};
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::key_hook::parse_for_target;
use oxetcd_hookfile::schema::stored::{StoredHook, StoredHooks};
use oxetcd_template::watched::tree::{clean, is_within};

use super::fetcher::Snapshot;

#[derive(Default)]
pub(super) struct Selection {
    pub(super) hooks: StoredHooks,
    pub(super) rejected: Vec<RejectedHook>,
    /// The hooks whose definitions were lost when the cluster was replaced. This host keeps them
    /// until a keys file is applied to their prefix in the new cluster, or the operator runs
    /// `etcdctl hook accept`. A site's hooks are kept until the site is applied.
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
        let hook = read(prefixes, snapshot, key, &by_name[name])
            .and_then(|hook| check(name, &hook).map(|()| hook));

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
        let is_held = !is_rejected && is_lost(hook, snapshot);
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
fn read(
    prefixes: &HookPrefixes,
    snapshot: &Snapshot,
    key: &HookKey,
    namesakes: &[&HookKey],
) -> Result<Hook, Objection> {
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

    let assignment = snapshot.assignment.as_ref();
    let target = assignment.and_then(|assignment| assignment.target.as_deref());
    let hook = parse_for_target(prefixes.api, &key.key, &key.value, target).map_err(|error| {
        let error = error.to_string();
        let reason = if key.is_secret {
            hide_details(&error)
        } else {
            error
        };
        (Rejection::Invalid, reason)
    })?;

    let reason = match (assignment.is_some(), hook.site.is_some()) {
        (true, false) => "it was not generated from a site; apply the site again",
        (false, true) => "it belongs to a site; opt in with `site` instead of `prefixes`",
        (true, true) | (false, false) => return Ok(hook),
    };
    Err((Rejection::Invalid, reason.to_owned()))
}

/// Returns whether the key that defined `hook` seems to be missing only because this host now talks
/// to a different cluster. Returns false if the key seems to have been removed on purpose.
fn is_lost(hook: &StoredHook, snapshot: &Snapshot) -> bool {
    if snapshot.assignment.is_some() {
        return snapshot.is_provisional();
    }

    // Only a keys file lists all hooks of its prefix. Single writes may restore them one by one.
    // Require a trusted hook too, so that a stranger's apply before `auth enable` removes nothing.
    let is_applied = |prefix: &String| {
        let mut keys = snapshot.keys.keys.iter();
        is_within(&clean(&hook.source.key), prefix)
            && keys.any(|key| key.distrust.is_none() && is_within(&clean(&key.key), prefix))
    };
    hook.cluster != snapshot.cluster && !snapshot.applied.iter().any(is_applied)
}

#[cfg(test)]
mod tests {
    use oxetcd_base::api::Api;
    use oxetcd_fleet::hook_keys::HookKeys;
    use oxetcd_hookfile::schema::file::KeySource;
    use oxetcd_hookfile::schema::opt_in::Origin;

    use super::super::fetcher::Assignment;
    use super::*;

    #[test]
    fn only_a_deliberate_list_removes_the_hook_of_a_site() {
        let stored = StoredHook {
            source: KeySource {
                api: Api::V2,
                key: "/sites/s/hooks/shop".into(),
                text: String::new(),
                target: Some("h2".into()),
            },
            cluster: "old".into(),
            modified: 7,
        };
        let before = StoredHooks::from([("shop".into(), stored)]);
        let prefixes = Origin::Site("s".into()).to_prefixes();

        for (cluster, is_deliberate, kept) in [
            ("old", false, 1),
            ("new", false, 1),
            ("old", true, 0),
            ("new", true, 0),
        ] {
            let snapshot = Snapshot {
                keys: HookKeys::default(),
                cluster: cluster.into(),
                applied: Vec::new(),
                assignment: Some(Assignment {
                    target: None,
                    is_deliberate,
                }),
            };
            let selection = select(&prefixes, &snapshot, &before, |_, _| Ok(()));
            assert_eq!([selection.hooks.len(), selection.held.len()], [kept; 2]);
        }
    }
}
