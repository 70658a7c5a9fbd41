//! The export of the data directory of a stopped etcd.

#[cfg(test)]
mod tests;

use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;

use oxetcd_base::util::plural::counted;
use oxetcd_lifecycle::upstream::data_dir;
use oxetcd_lifecycle::upstream::etcd_data::tree::{self, Tree};

use super::dump::{Dump, FORMAT, Marks, Saved, is_of_cluster};

/// Read a data directory as it is at `now`. Returns its keys, and what could not be read.
///
/// # Errors
///
/// It is not a data directory of one of these versions, or its snapshots cannot be read.
pub(crate) fn read(directory: &Path, now: Timestamp) -> Result<(Dump, Vec<String>), String> {
    let found = data_dir::read(directory)?;
    let mut notes = found.notes;
    let is_access_rule =
        |key: &String| key.starts_with("/2/users/") || key.starts_with("/2/roles/");
    if !found.prefix.is_empty() && found.tree.nodes.keys().any(is_access_rule) {
        notes.push(super::dump::NO_USERS.to_owned());
    }
    let switch = found
        .tree
        .nodes
        .get("/2/enabled")
        .and_then(|node| node.value.as_deref());
    let access_control = !found.prefix.is_empty() && switch == Some("true");
    let index = found.tree.index;
    let (nodes, expired) = list(found.tree, found.prefix, now);
    if expired > 0 {
        notes.push(format!(
            "{} expired since the server stopped",
            counted(expired, "key or directory has", "keys and directories have")
        ));
    }
    let dump = Dump {
        format: String::from(FORMAT),
        server: found.server,
        cluster_id: found.cluster_id,
        exported: now,
        etcd_index: index,
        prefix: String::from("/"),
        access_control,
        secrets: Marks::default(),
        nodes,
        v3: None,
        order: None,
    };
    Ok((dump, notes))
}

/// The nodes to save, in the order of a listing, and the number of those that have expired.
fn list(tree: Tree, prefix: &str, now: Timestamp) -> (Vec<Saved>, usize) {
    let below = |key: &str, directory: &str| {
        let rest = key.strip_prefix(directory);
        rest.is_some_and(|rest| rest.starts_with('/'))
    };
    let mut nodes: Vec<(String, tree::Node)> = tree.nodes.into_iter().collect();
    nodes.retain(|(key, _)| below(key, prefix));
    nodes.sort_by(|(one, _), (other, _)| one.split('/').cmp(other.split('/')));
    let total = nodes.len();
    let mut expired: Option<String> = None;
    nodes.retain(|(key, node)| {
        if expired
            .as_deref()
            .is_some_and(|directory| below(key, directory))
        {
            return false;
        }
        let is_over = node.expires.is_some_and(|time| time <= now);
        if is_over {
            expired = Some(key.clone());
        }
        !is_over
    });
    let expired = total - nodes.len();
    let mut saved = Vec::new();
    for (position, (key, node)) in nodes.iter().enumerate() {
        let next = nodes.get(position + 1);
        let has_children = next.is_some_and(|(next, _)| below(next, key));
        let own = key.trim_prefix(prefix);
        let is_needed = node.value.is_some() || node.expires.is_some() || !has_children;
        if is_needed && !is_of_cluster(own) {
            saved.push(Saved {
                key: String::from(own),
                value: node.value.clone().map(Into::into),
                ttl: node.expires.map(|time| seconds_left(time, now)),
            });
        }
    }
    (saved, expired)
}

/// The TTL that a server would show: begun seconds count.
fn seconds_left(time: Timestamp, now: Timestamp) -> u64 {
    let left = Duration::try_from(time.duration_since(now)).unwrap_or_default();
    left.as_secs() + u64::from(left.subsec_nanos() > 0)
}
