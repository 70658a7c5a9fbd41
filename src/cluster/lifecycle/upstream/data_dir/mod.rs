//! The keys in the data directory of a stopped etcd: 0.4, 2.x, or 3.x with the v2 API. Nothing in it is changed.
//!
//! [`goraft`] and [`wal`] read the two formats; the snapshot and the changes of the log give a [`Tree`].

mod goraft;
mod wal;

use std::fs::File;
use std::path::Path;

use super::etcd_data::tree::Tree;
use super::etcd3;

/// The way to export the v3 keys of a data directory.
const V3_ADVICE: &str = "for its v3 keys, start etcd 3.4 or later with a copy of the directory and --force-new-cluster, and \
                         run 'etcdctl export' against it";

/// The content of a data directory.
pub struct Found {
    pub tree: Tree,
    /// The key of the directory that has the clients' keys.
    pub prefix: &'static str,
    /// The program that wrote it, with its version.
    pub server: String,
    pub cluster_id: Option<String>,
    /// Warnings about unreadable data.
    pub notes: Vec<String>,
}

/// Reads a data directory in any of these formats.
pub fn read(directory: &Path) -> Result<Found, String> {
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
    found.map_err(|error| format!("{}: {error}", directory.display()))
}

/// Returns the reason why [`read`] would leave out v3 keys; none if the directory has none.
pub fn find_v3_keys(directory: &Path) -> Option<String> {
    let database = directory.join("member/snap/db");
    let is_empty =
        File::open(&database).is_ok_and(|file| matches!(etcd3::has_keys(file), Ok(false)));
    (database.exists() && !is_empty)
        .then(|| format!("{} is not exported; {V3_ADVICE}", database.display()))
}
