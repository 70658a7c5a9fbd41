//! The keys in the data directory of a stopped etcd: 0.4, 2.x, or 3.x with the v2 API. Nothing in it is changed.
//!
//! [`goraft`] and [`wal`] read the two formats; the snapshot and the changes of the log give a [`Tree`].

mod goraft;
mod wal;

#[cfg(test)]
mod tests;

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;

use super::dump::{Dump, FORMAT, Saved, is_of_cluster};
use crate::etcd_data::tree::{self, Tree};
use crate::etcd3;
use crate::plural::counted;

/// The way to export the v3 keys of a data directory.
const V3_ADVICE: &str = "for its v3 keys, start etcd 3.4 or later with a copy of the directory and --force-new-cluster, and \
                         run 'etcdctl export' against it";

/// The content of a data directory.
struct Found {
    tree: Tree,
    /// The key of the directory that has the clients' keys.
    prefix: &'static str,
    /// The program that wrote it, with its version.
    server: String,
    cluster_id: Option<String>,
    /// Warnings about unreadable data.
    notes: Vec<String>,
}

/// Read a data directory as it is at `now`. Returns its keys, and what could not be read.
///
/// # Errors
///
/// It is not a data directory of one of these versions, or its snapshots cannot be read.
pub(crate) fn read(directory: &Path, now: Timestamp) -> Result<(Dump, Vec<String>), String> {
    let is_there = |name: &str| directory.join(name).exists();
    let found = if directory.join("member").is_file() {
        Err(String::from(
            "a data directory of oxetcd: start etcd with it, and export from the running server",
        ))
    } else if is_there("member/wal") {
        wal::read(&directory.join("member"))
    } else if is_there("wal") && is_there("snap") {
        wal::read(directory)
    } else if is_there("log") && (is_there("snapshot") || is_there("conf")) {
        goraft::read(directory)
    } else if let Err(error) = std::fs::read_dir(directory) {
        Err(error.to_string())
    } else {
        Err(String::from("not a data directory of etcd 0.4, 2 or 3"))
    };
    let found = found.map_err(|error| format!("{}: {error}", directory.display()))?;
    let mut notes = found.notes;
    let is_access_rule =
        |key: &String| key.starts_with("/2/users/") || key.starts_with("/2/roles/");
    if !found.prefix.is_empty() && found.tree.nodes.keys().any(is_access_rule) {
        notes.push(super::dump::NO_USERS.to_owned());
    }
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
        nodes,
        v3: None,
        order: None,
    };
    Ok((dump, notes))
}

/// Returns the reason why [`read`] would leave out v3 keys; none if the directory has none.
pub(crate) fn find_v3_keys(directory: &Path) -> Option<String> {
    let database = directory.join("member/snap/db");
    let is_empty =
        File::open(&database).is_ok_and(|file| matches!(etcd3::has_keys(file), Ok(false)));
    (database.exists() && !is_empty)
        .then(|| format!("{} is not exported; {V3_ADVICE}", database.display()))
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
        let own = key.strip_prefix(prefix).unwrap_or(key);
        let is_needed = node.value.is_some() || node.expires.is_some() || !has_children;
        if is_needed && !is_of_cluster(own) {
            saved.push(Saved {
                key: String::from(own),
                value: node.value.clone(),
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
