//! Keeps `etcd.service` from starting with an empty store on a host that has another etcd's data.
//!
//! This process is sandboxed and unprivileged, so it may be unable to see other data directories.
//! The systemd unit therefore lists them in a file before each start.

use std::path::Path;

use oxetcd_replication::wal::find_replaced;
use oxetcd_system::config::layout::{INNER_FOLDER, OWN_FOLDER};
use oxetcd_system::host::Failure;
use oxetcd_system::host::systemd::sandbox::DATA_DIRECTORY;

/// The environment variable with the path of a file that the systemd unit writes. The file lists
/// upstream etcd's data directories on this host.
const LIST: &str = "OXETCD_OTHERS_LIST";

/// The environment variable that names an upstream etcd's data directory whose data is newer than
/// oxetcd's. The package sets it if that etcd ran more recently on this host than oxetcd did.
const NEWER: &str = "OXETCD_NEWER_DATA";

/// Fails if an existing etcd on this host has data that oxetcd would ignore when started with the
/// data directory `directory`.
///
/// # Errors
///
/// [`Failure::Directory`]: another etcd has data that would not be imported.
pub(super) fn check(directory: &Path) -> Result<(), Failure> {
    let newer = std::env::var(NEWER).ok();
    let is_newer = newer.is_some();
    let default = Path::new(DATA_DIRECTORY);
    let is_nested = [INNER_FOLDER, OWN_FOLDER]
        .iter()
        .any(|name| directory == default.join(name));
    let is_default = directory == default || is_newer && is_nested;

    let list = std::env::var_os(LIST);
    let found =
        list.and_then(|list| find_replaced(directory, is_default, is_newer, Path::new(&list)));

    match found.map(|other| newer.unwrap_or(other)) {
        Some(other) if is_newer => Err(Failure::Directory(format!(
            "{other} holds data of etcd that is newer than that of oxetcd in {own}. Nothing was changed. To take etcd's over, \
             set ETCD_DATA_DIR={other} in /etc/default/etcd; to keep that of oxetcd, create the file {own}/ignore-etcd",
            own = directory.display()
        ))),
        Some(other) => Err(Failure::Directory(format!(
            "{other} holds the data of etcd, which this start would not take over: ETCD_DATA_DIR does not name it, or the \
             user of the service cannot read it. Nothing was changed; see \"Data that is not taken over\" in \
             /usr/share/doc/oxetcd/docs/migrate/from-etcd.md"
        ))),
        None => Ok(()),
    }
}
