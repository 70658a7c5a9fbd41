//! Records the cluster and the keys from which a hook renders its files. If the cluster is later
//! replaced by one that lacks those keys, the hook is put *on hold*: it pauses and keeps its files.
//!
//! The record is the file `NAME.origin`, beside the state file. It is written before the hook
//! changes any file, so it exists even if the hook's command then fails.

use std::io;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use oxetcd_base::util::user_file::excerpt;
use oxetcd_hookfile::wanted::Rendered;
use oxetcd_template::watched::tree::{Tree, is_within};

use super::drift::is_left_alone;
use super::state_file::RenderRecord;
use crate::hook::output::is_in_place;
use crate::hook::plan::state::StatePlan;
use crate::hook::status::Hold;
use crate::saved_file;

/// The version of the `NAME.origin` file format.
const FORMAT: u32 = 1;

/// The maximum number of key names that `Origin` records per watched subtree. For a larger subtree,
/// it records an evenly spaced sample.
const KEYS_MAX: usize = 1000;

/// The lowest index that a store can have after a restore or a recovery.
pub(crate) const RESTORED_INDEX_MIN: u64 = 1_000_000_000;

/// The cluster and the keys from which a hook last rendered its files.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    #[serde(deserialize_with = "saved_file::check_format::<_, FORMAT>")]
    format: u32,
    cluster: Option<String>,
    is_oxetcd: bool,
    keys: Vec<String>,
}

impl Origin {
    /// Saves the ID of the cluster that `tree` was read from, and a sample of the tree's key names.
    /// With these, the hook can later detect that the cluster was replaced by one that lacks its
    /// keys. Skips the write if nothing has changed.
    pub(crate) fn save(plan: &StatePlan, tree: &Tree) -> io::Result<()> {
        let sample = tree.parts().iter().flat_map(|part| {
            let keys = part.list_keys();
            let step = keys.len().div_ceil(KEYS_MAX).max(1);
            keys.into_iter().step_by(step)
        });
        let origin = Self {
            format: FORMAT,
            cluster: tree.cluster.clone(),
            is_oxetcd: tree.is_oxetcd,
            keys: sample.map(String::from).collect(),
        };

        if Self::load(plan).as_ref() != Some(&origin) {
            saved_file::write(&to_path(plan), &origin)?;
        }
        Ok(())
    }

    fn load(plan: &StatePlan) -> Option<Self> {
        saved_file::peek(&to_path(plan))
    }
}

/// Returns why the hook must pause instead of applying the keys in `tree`, or `None` if it can
/// proceed. A hook pauses if its cluster was replaced by one that lacks the hook's keys.
///
/// `files` holds the files rendered from `tree`, or `None` if rendering failed.
pub(crate) fn find_hold(plan: &StatePlan, tree: &Tree, files: Option<&[Rendered]>) -> Option<Hold> {
    if !plan.has_templates() {
        return None;
    }

    let record: RenderRecord = saved_file::peek(&plan.state)?;
    let has_acted = record.index > 0 || record.is_command_pending;
    if !has_acted || record.key != plan.subject.label() {
        return None;
    }

    let mut hold = compare(Origin::load(plan).as_ref(), &record, tree)?;
    hold.is_of_site = plan.hook.site.is_some();

    // No pause is needed if the new files would change nothing on disk.
    let is_same = |file: &Rendered| is_in_place(file) || is_left_alone(plan, &record, file);
    let changes_nothing = files.is_some_and(|files| files.iter().all(is_same));
    (!changes_nothing && !hold.is_accepted(&plan.state)).then_some(hold)
}

fn compare(origin: Option<&Origin>, record: &RenderRecord, tree: &Tree) -> Option<Hold> {
    let cluster = tree.cluster.as_deref();
    let known = origin.map_or(&record.cluster, |origin| &origin.cluster);
    let is_another = known
        .as_deref()
        .zip(cluster)
        .is_some_and(|(known, found)| known != found);
    // Detect a reinstalled cluster by its index having gone backwards. Its id can be unchanged,
    // because etcd derives the id from the list of members.
    let is_rewound = record.cluster == tree.cluster && tree.index < record.index;
    if !is_another && !is_rewound {
        return None;
    }

    let is_takeover = origin.is_some_and(|origin| !origin.is_oxetcd) && tree.is_oxetcd;
    // Check whether the cluster probably inherited its keys, instead of starting empty. Assume so
    // if its id is unchanged, if it was migrated from etcd, or if its index shows a restore from a
    // backup.
    let is_successor = !is_another || is_takeover || tree.index >= RESTORED_INDEX_MIN;
    // Test whether `key` shows that the hook's keys have been restored. Normally only a key without
    // a TTL or lease counts, because announcers recreate their expiring keys even in an empty
    // cluster. If the cluster got all its keys at once, any existing key counts.
    let suffices = |key: &str| tree.is_permanent(key) || is_successor && tree.find(key).is_some();

    let hold = Hold {
        cluster: cluster.unwrap_or_default().to_owned(),
        ..Hold::default()
    };
    let Some(origin) = origin else {
        // Pause the hook until at least one watched key appears to have been restored. A check for
        // each key is not possible, because releases up to 0.2.0 did not record which keys the hook
        // used.
        return (!tree.list_keys().into_iter().any(suffices)).then_some(hold);
    };

    // Look for missing keys in each watched subtree separately, because the cluster's data may be
    // only partly restored. For example, the settings may be back while the passwords are still
    // missing.
    let mut missing = Vec::new();
    for part in tree.parts() {
        let keys = origin
            .keys
            .iter()
            .map(String::as_str)
            .filter(|key| is_within(key, &part.root));
        if !keys.clone().any(suffices) {
            // Wait until all keys that the hook used in this subtree are back. Announcers recreate
            // their keys one by one, and a load balancer must not get a partial list of backends.
            missing.extend(keys.filter(|key| tree.find(key).is_none()));
        }
    }

    let first: &str = missing.first().copied()?;
    Some(Hold {
        expected: origin.keys.len(),
        missing: missing.len(),
        example: Some(excerpt(first)),
        ..hold
    })
}

fn to_path(plan: &StatePlan) -> PathBuf {
    plan.state.with_extension("origin")
}

#[cfg(test)]
mod tests {
    use oxetcd_client::Node;

    use super::*;

    #[test]
    fn only_keys_that_expire_must_all_be_back() {
        let fixture = include_str!("../../../../../tests/data/hook-state/app.origin");
        let parse = |text: &str| serde_json::from_str::<Origin>(text).ok();
        let (own, of_etcd) = (parse(fixture), parse(&fixture.replace("true", "false")));
        assert_eq!(
            serde_json::to_string(&own).expect("JSON"),
            fixture.trim_end()
        );
        assert_eq!(parse(&fixture.replace(":1,", ":2,")), None);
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
            (&own, "c1", 3, announced, Some(1)),
            (&own, "c2", 3, announced, Some(2)),
            (&own, "c2", 9, announced, Some(2)),
            (&own, "c2", 9, in_expiring, Some(2)),
            (&own, "c2", 9, permanent, Some(1)),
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
                compare(origin.as_ref(), &record, &tree).is_none()
            };
            assert_eq!(
                (0..=2).find(goes_on),
                needed,
                "{origin:?} {cluster} {index} {ttl:?} {directory_ttl:?}"
            );
        }
    }
}
