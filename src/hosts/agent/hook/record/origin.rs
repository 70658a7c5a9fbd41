//! Records the cluster and the keys from which a hook renders its files. If the cluster is later
//! replaced by one that lacks those keys, the hook is put *on hold*: it pauses and keeps its files.
//!
//! The record is the file `NAME.origin`, beside the state file. It is written before the hook
//! changes any file, so it exists even if the hook's command then fails.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::{fs, io};

use serde::{Deserialize, Serialize};

use oxetcd_base::api::Api;
use oxetcd_base::util::user_file::excerpt;
use oxetcd_client::{Client, HistoryError};
use oxetcd_fleet::history::{HistoryEntry, HistoryQuery};
use oxetcd_hookfile::schema::path_item::PathKind;
use oxetcd_hookfile::schema::template::TemplateText;
use oxetcd_hookfile::wanted::Rendered;
use oxetcd_template::usage::KeyUsage;
use oxetcd_template::watched::tree::{Tree, clean, is_within, list_enclosing};

use super::drift::is_left_alone;
use super::migrate;
use super::state_file::RenderRecord;
use crate::hook::output::is_in_place;
use crate::hook::plan::state::{FileSource, StatePlan};
use crate::hook::status::Hold;
use crate::saved_file;

/// The version of the `NAME.origin` file format.
const FORMAT: u32 = 1;

/// The size of the evenly spaced sample of key names that `Origin` records per watched subtree.
const KEYS_MAX: usize = 1000;

/// The lowest index that a store can have after a restore or a recovery.
pub(crate) const RESTORED_INDEX_MIN: u64 = 1_000_000_000;

/// The cluster and the keys from which a hook last rendered its files. A writer borrows each `Key`.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin<Key = String> {
    #[serde(deserialize_with = "saved_file::check_format::<_, FORMAT>")]
    format: u32,
    cluster: Option<String>,
    is_oxetcd: bool,
    /// A sample of all watched keys. Empty for a hook without files, which no expiring key holds.
    keys: Vec<Key>,
    /// Every permanent key that the hook has used.
    permanent: Vec<Key>,
    /// The ID of the cluster that has been found to lack the keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    held_in: Option<String>,
}

/// The fields of an [`Origin`] that tell whether its cluster was replaced. They load without the keys.
#[derive(Deserialize)]
struct OriginCluster {
    #[serde(rename = "format")]
    #[serde(deserialize_with = "saved_file::check_format::<_, FORMAT>")]
    _format: u32,
    cluster: Option<String>,
    held_in: Option<String>,
}

impl Origin {
    /// Saves the ID of the cluster that `tree` was read from, and the names of the keys that the
    /// hook needs. With these, the hook can later detect that the cluster was replaced by one that
    /// lacks its keys. Skips the write if nothing has changed.
    ///
    /// `usages` has the keys that each template has used, and is `None` if rendering has failed.
    pub(crate) fn save(
        plan: &StatePlan,
        tree: &Tree,
        usages: Option<&[KeyUsage]>,
    ) -> io::Result<()> {
        let mut keys = Vec::new();
        if plan.has_templates() {
            for part in tree.parts() {
                let all = part.list_keys();
                let step = all.len().div_ceil(KEYS_MAX).max(1);
                keys.extend(all.into_iter().step_by(step));
            }
        }

        let origin = Origin::<&str> {
            format: FORMAT,
            cluster: tree.cluster.clone(),
            is_oxetcd: tree.is_oxetcd,
            keys,
            permanent: list_used_permanent_keys(plan, tree, usages),
            held_in: None,
        };

        // Compare the texts, because parsing all keys would delay each change.
        let path = to_path(plan);
        if fs::read(&path).ok() != Some(serde_json::to_vec(&origin)?) {
            saved_file::write(&path, &origin)?;
        }
        Ok(())
    }

    /// Records that the hook is held. Later writes raise the new cluster's index, which must then
    /// neither hide the replacement nor pass for a restore.
    pub(crate) fn save_hold(plan: &StatePlan, hold: &Hold) -> io::Result<()> {
        match Self::load(plan) {
            Some(mut origin) if origin.held_in.as_deref() != Some(&hold.cluster) => {
                origin.held_in = Some(hold.cluster.clone());
                saved_file::write(&to_path(plan), &origin)
            }
            Some(_) | None => Ok(()),
        }
    }

    fn forget_below(&mut self, prefixes: &[String]) {
        for keys in [&mut self.keys, &mut self.permanent] {
            keys.retain(|key| !prefixes.iter().any(|prefix| is_within(key, prefix)));
        }
    }

    fn load(plan: &StatePlan) -> Option<Self> {
        Self::from_stored(saved_file::peek(&to_path(plan))?)
    }

    fn from_stored(mut stored: serde_json::Value) -> Option<Self> {
        migrate::add_permanent_keys(&mut stored);
        serde_json::from_value(stored).ok()
    }
}

impl OriginCluster {
    /// Returns whether `tree` is certainly from this cluster, so that no key can hold the hook.
    fn is_current(&self, record: &RenderRecord, tree: &Tree) -> bool {
        self.cluster == tree.cluster && self.held_in.is_none() && !is_rewound(record, tree)
    }
}

/// Lists the permanent keys that the hook's files are made from.
fn list_used_permanent_keys<'t>(
    plan: &StatePlan,
    tree: &'t Tree,
    usages: Option<&[KeyUsage]>,
) -> Vec<&'t str> {
    let permanent = tree.list_permanent_keys();
    // A command without files reads the keys itself, so it may use any of them.
    let Some(usages) = usages.filter(|_| plan.has_templates()) else {
        return permanent.collect();
    };

    let sources = plan.files.iter().filter_map(|file| match &file.source {
        FileSource::Template(TemplateText::Key(key))
        | FileSource::Other(PathKind::Copy(key) | PathKind::CopyDir(key)) => Some(clean(key)),
        FileSource::Template(_) | FileSource::Other(_) => None,
    });
    let sources = Vec::from_iter(sources);
    let paths = to_sorted(usages.iter().flat_map(|usage| &usage.paths).chain(&sources));
    let values = to_sorted(usages.iter().flat_map(|usage| &usage.values));

    // Search the paths first, because a few of them usually cover all keys.
    permanent
        .filter(|key| is_covered(key, &paths) || is_covered(key, &values))
        .collect()
}

fn to_sorted<'k>(keys: impl Iterator<Item = &'k String>) -> Vec<&'k str> {
    let mut keys = Vec::from_iter(keys.map(String::as_str));
    keys.sort();
    keys
}

/// Returns whether `sorted` has `key`, or a directory above it.
fn is_covered(key: &str, sorted: &[&str]) -> bool {
    list_enclosing(key).any(|path| sorted.binary_search(&path).is_ok())
}

/// Returns why the hook must pause instead of applying the keys in `tree`, or `None` if it can
/// proceed. A hook pauses if its cluster was replaced by one that lacks the hook's keys.
///
/// `files` holds the files rendered from `tree`, or `None` if rendering failed. No key is awaited
/// below the `applied` prefixes.
pub(crate) fn find_hold(
    plan: &StatePlan,
    tree: &Tree,
    files: Option<&[Rendered]>,
    applied: &[String],
) -> Option<Hold> {
    let record: RenderRecord = saved_file::peek(&plan.state)?;
    let has_acted = record.index > 0 || record.is_command_pending;
    if !has_acted || record.key != plan.subject.label() {
        return None;
    }

    let known: Option<OriginCluster> = saved_file::peek(&to_path(plan));
    if known.is_some_and(|known| known.is_current(&record, tree)) {
        return None;
    }

    let mut origin = Origin::load(plan);
    if let Some(origin) = &mut origin {
        origin.forget_below(applied);
        // Only an apply or a restore writes a site's keys, so they never return one by one.
        if plan.is_service() {
            origin.permanent.clear();
        }
    }

    let mut hold = compare(origin.as_ref(), &record, tree)?;
    hold.is_of_site = plan.hook.site.is_some();

    // No pause is needed if the hook would change nothing on the host.
    let is_same = |file: &Rendered| is_in_place(file) || is_left_alone(plan, &record, file);
    let changes_nothing = if plan.has_templates() {
        files.is_some_and(|files| files.iter().all(is_same))
    } else {
        plan.digest_values(tree) == record.tree
    };
    (!changes_nothing && !hold.is_accepted(&plan.state)).then_some(hold)
}

/// Fetches the prefixes around `key` to which a keys file has been applied, up to `index`.
/// Such a file lists all keys of its prefix, so a key that it lacks was left out on purpose.
pub(crate) async fn fetch_applied_prefixes(
    client: &Client,
    api: Api,
    key: &str,
    index: u64,
) -> Result<Vec<String>, HistoryError> {
    let query = HistoryQuery {
        limit: None,
        max_index: Some(index),
        ..HistoryQuery::last_change_of(api, key)
    };
    let page = Box::pin(client.fetch_history(&query)).await?;

    // An apply tracks its prefixes, but so does `history track`, which writes no keys.
    let prefixes = page.tracked.iter().map(|tracked| clean(&tracked.prefix));
    let was_applied = |prefix: &String| {
        page.changes
            .iter()
            .any(|change| is_apply_below(change, prefix))
    };
    Ok(prefixes.filter(was_applied).collect())
}

/// Returns whether `change` has applied a keys file below `prefix`. The apply of a single key has no file.
fn is_apply_below(change: &HistoryEntry, prefix: &str) -> bool {
    let mut keys = change.keys.iter().map(|diff| clean(&diff.key.to_text()));
    change.action == "apply" && change.file.is_some() && keys.any(|key| is_within(&key, prefix))
}

fn compare(origin: Option<&Origin>, record: &RenderRecord, tree: &Tree) -> Option<Hold> {
    let cluster = tree.cluster.as_deref();
    let known = origin.map_or(&record.cluster, |origin| &origin.cluster);
    let is_another = known
        .as_deref()
        .zip(cluster)
        .is_some_and(|(known, found)| known != found);
    let held_in = origin.and_then(|origin| origin.held_in.as_deref());
    let was_held = held_in == Some(cluster.unwrap_or_default());
    if !is_another && !is_rewound(record, tree) && !was_held {
        return None;
    }

    // Check whether the cluster got all its keys at once: from etcd, or from a backup.
    let is_takeover = origin.is_some_and(|origin| !origin.is_oxetcd) && tree.is_oxetcd;
    let is_inherited = !was_held && (is_takeover && is_another || tree.index >= RESTORED_INDEX_MIN);
    // Test whether `key` shows that the hook's keys have been restored. Normally only a key without
    // a TTL or lease counts, because announcers recreate their expiring keys even in an empty
    // cluster.
    let is_successor = !is_another || is_inherited;
    let suffices = |key: &str| tree.is_permanent(key) || is_successor && tree.find(key).is_some();

    let hold = Hold {
        cluster: cluster.unwrap_or_default().to_owned(),
        ..Hold::default()
    };
    let Some(origin) = origin else {
        // Pause the hook until at least one watched key appears to have been restored. A check for
        // each key is not possible, because the record of the hook's keys is missing or damaged.
        return (!tree.list_keys().into_iter().any(suffices)).then_some(hold);
    };

    // Look for missing keys in each watched subtree separately, because the cluster's data may be
    // only partly restored. For example, the settings may be back while the passwords are still
    // missing.
    let mut missing = BTreeSet::new();
    for part in tree.parts() {
        let sample = list_within(&origin.keys, &part.root);
        let permanent = list_within(&origin.permanent, &part.root);
        let is_missing = |key: &&str| tree.find(key).is_none();

        // A backup that has some of the keys is an earlier state of them, which lacks the newer ones.
        let has_old_key = sample.clone().chain(permanent.clone()).any(suffices);
        if !has_old_key || !is_inherited {
            missing.extend(permanent.filter(is_missing));
        }
        if !has_old_key {
            // Wait until all keys that the hook used in this subtree are back. Announcers recreate
            // their keys one by one, and a load balancer must not get a partial list of backends.
            missing.extend(sample.filter(is_missing));
        }
    }

    let first: &str = missing.first().copied()?;
    Some(Hold {
        expected: BTreeSet::from_iter(origin.keys.iter().chain(&origin.permanent)).len(),
        missing: missing.len(),
        example: Some(excerpt(first)),
        ..hold
    })
}

/// Detects a reinstalled cluster by its index having gone backwards. Its id can be unchanged, because
/// etcd derives the id from the list of members.
fn is_rewound(record: &RenderRecord, tree: &Tree) -> bool {
    record.cluster == tree.cluster && tree.index < record.index
}

fn list_within<'k>(keys: &'k [String], root: &str) -> impl Iterator<Item = &'k str> + Clone {
    let keys = keys.iter().map(String::as_str);
    keys.filter(move |key| is_within(key, root))
}

fn to_path(plan: &StatePlan) -> PathBuf {
    plan.state.with_extension("origin")
}

#[cfg(test)]
mod tests {
    use oxetcd_client::Node;

    use super::*;

    #[test]
    fn all_keys_must_be_back_unless_the_cluster_has_inherited_them() {
        let fixture = include_str!("../../../../../tests/data/hook-state/app.origin");
        let parse = |text: &str| Origin::from_stored(serde_json::from_str(text).expect("JSON"));
        let (own, of_etcd) = (parse(fixture), parse(&fixture.replace("true", "false")));
        assert_eq!(
            own.as_ref().expect("an origin").permanent,
            ["/app/a", "/app/b"]
        );
        assert_eq!(parse(&fixture.replace(":1,", ":2,")), None);

        // This hook has used only the first key, and was held in the cluster c2.
        let fixture = include_str!("../../../../../tests/data/hook-state/held.origin");
        let held = parse(fixture);
        assert_eq!(
            serde_json::to_string(&held).expect("JSON"),
            fixture.trim_end()
        );
        let held_by_both = parse(&fixture.replace(r#"["/app/a"]"#, r#"["/app/a","/app/b"]"#));
        let rewound = parse(&fixture.replace("c2", "c1"));

        let record = RenderRecord {
            cluster: Some(String::from("c1")),
            index: 7,
            ..RenderRecord::default()
        };
        // The TTLs of the keys and of their directory.
        let (permanent, announced, in_expiring) = ([None, None], [Some(9), None], [None, Some(9)]);
        // The fewest keys of the two with which the hook goes on.
        for (origin, cluster, index, [ttl, directory_ttl], needed) in [
            (&own, "c1", 9, announced, Some(0)),
            (&own, "c1", 3, announced, Some(2)),
            (&own, "c2", 3, announced, Some(2)),
            (&own, "c2", 9, announced, Some(2)),
            (&own, "c2", 9, in_expiring, Some(2)),
            (&own, "c2", 9, permanent, Some(2)),
            (&held, "c2", 9, permanent, Some(1)),
            (&held, "c2", 9, announced, Some(2)),
            (&held_by_both, "c2", RESTORED_INDEX_MIN, permanent, Some(2)),
            (&held_by_both, "c3", RESTORED_INDEX_MIN, permanent, Some(1)),
            (&rewound, "c1", 9, permanent, Some(1)),
            (&own, "c2", RESTORED_INDEX_MIN, announced, Some(1)),
            (&of_etcd, "c2", 9, announced, Some(1)),
            (&None, "c1", 9, announced, Some(0)),
            (&None, "c2", 9, announced, None),
            (&None, "c2", 9, permanent, Some(1)),
            (&None, "c2", RESTORED_INDEX_MIN, announced, Some(1)),
        ] {
            let goes_on = |count: &usize| {
                let file = |key: &str| Node {
                    key: key.to_owned(),
                    value: Some(String::new()),
                    ttl,
                    ..Node::default()
                };
                let nodes = ["/app/a", "/app/b"].map(file)[..*count].to_vec();
                let root = Node {
                    key: String::from("/app"),
                    dir: true,
                    ttl: directory_ttl,
                    nodes,
                    ..Node::default()
                };
                let mut tree = Tree::new("/app", index, Some(root));
                (tree.cluster, tree.is_oxetcd) = (Some(cluster.to_owned()), true);
                let hold = compare(origin.as_ref(), &record, &tree);

                // The test without the keys must never overlook a hold.
                let text = serde_json::to_string(origin).expect("JSON");
                let known: Option<OriginCluster> = serde_json::from_str(&text).expect("an origin");
                let is_current = known.is_some_and(|known| known.is_current(&record, &tree));
                assert!(hold.is_none() || !is_current);
                hold.is_none()
            };
            assert_eq!(
                (0..=2).find(goes_on),
                needed,
                "{origin:?} {cluster} {index} {ttl:?} {directory_ttl:?}"
            );
        }
    }
}
