//! Checks that `--join` does not conflict with the etcd data that this host already stores.
//!
//! Without this check, `--join` would report success, and the conflict would appear only when the
//! daemon restarts. The daemon never discards its keys, so it would either fail to start or stay in
//! its old cluster.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use oxetcd_base::cluster::{Address, peer_address};
use oxetcd_base::util::plural::counted;
use oxetcd_lifecycle::bootstrap::{StoredMember, find_stored_member};
use oxetcd_system::config::validate::proxy::parse_mode;
use oxetcd_system::config::values::parse_bool;
use oxetcd_system::config::{has_snapshot, locate_data};
use oxetcd_system::host::systemd::sandbox::DATA_DIRECTORY;

use crate::merge::NAME;
use crate::prepare::EtcdOptions;

/// The options by which a host finds its cluster.
const CLUSTER_OPTIONS: [&str; 4] = [
    "ETCD_DISCOVERY",
    "ETCD_INITIAL_CLUSTER",
    "ETCD_PEERS",
    "ETCD_PEERS_FILE",
];

const OTHER_CLUSTER: &str = "names another cluster";

/// A reason why the cloud-config cannot be applied, given what the host's etcd data directory
/// already holds.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Conflict {
    #[error(
        "cannot check {directory} for keys that would be lost: {cause}. To join without that data, stop etcd and move \
         the directory away"
    )]
    Unreadable { directory: String, cause: String },
    #[error(
        "{directory} holds data of another etcd that has not been taken over; 'etcd -dry-run' checks it. To join without \
         that data, stop etcd and move the directory away"
    )]
    ForeignData { directory: String },
    #[error(
        "this host would lose its own data: {directory} holds {contents}, and the document {change}. Save the keys with \
         'etcdctl export', for 'etcdctl import' after the join. Then run 'systemctl stop etcd; mv {directory} {directory}.old', and repeat \
         this command{alternative}"
    )]
    WouldLose {
        directory: String,
        contents: String,
        change: &'static str,
        alternative: &'static str,
    },
    #[error(
        "the data of this host belongs to the member {stored}, but the document names it {wanted}; set name: {stored}"
    )]
    Renamed { stored: String, wanted: String },
}

/// Checks that etcd would keep its stored data if it were restarted with the `next` options instead of the `current` ones.
pub(super) fn check(
    root: &Path,
    current: &EtcdOptions,
    next: &EtcdOptions,
) -> Result<(), Conflict> {
    let directory = data_directory(current);
    let Some(member) = read_member(root, directory)? else {
        return Ok(());
    };

    if let Some(change) = find_destructive_change(&member, current, next) {
        let may_be_growing = member.is_alone && change == OTHER_CLUSTER;
        let alternative = if may_be_growing {
            ". To grow this cluster instead, keep its data, join the new members first, and this host last"
        } else {
            ""
        };
        return Err(Conflict::WouldLose {
            directory: directory.to_owned(),
            contents: describe(&member),
            change,
            alternative,
        });
    }

    // Refuse to rename the member. A name with a systemd specifier such as `%H` does not count as a
    // rename, because the daemon then keeps its stored name.
    match get(next, NAME) {
        Some(wanted) if wanted != member.name && !wanted.contains('%') => Err(Conflict::Renamed {
            stored: member.name,
            wanted: wanted.to_owned(),
        }),
        Some(_) | None => Ok(()),
    }
}

/// Returns whether the data directory that `options` name holds the data of a member.
pub(crate) fn has_member(root: &Path, options: &EtcdOptions) -> bool {
    let path = root.join(data_directory(options).trim_start_matches('/'));
    let location = locate_data(&path, None);
    location.own.join("member").exists() || has_snapshot(&location.own)
}

fn read_member(root: &Path, directory: &str) -> Result<Option<StoredMember>, Conflict> {
    let unreadable = |cause: String| Conflict::Unreadable {
        directory: directory.to_owned(),
        cause,
    };

    let path = root.join(directory.trim_start_matches('/'));
    match fs::read_dir(&path) {
        Ok(_) => {}
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(unreadable(error.to_string())),
    }

    let location = locate_data(&path, None);
    if location.etcd_files.is_some() && !has_snapshot(&location.own) {
        let directory = directory.to_owned();
        return Err(Conflict::ForeignData { directory });
    }
    find_stored_member(&location.own).map_err(|failure| unreadable(failure.to_string()))
}

/// Checks whether switching from the `current` options to `next` would abandon the member's data.
/// If so, returns the cause, such as "has another data-dir".
fn find_destructive_change(
    member: &StoredMember,
    current: &EtcdOptions,
    next: &EtcdOptions,
) -> Option<&'static str> {
    let is_worker =
        get(next, "ETCD_PROXY").is_some_and(|mode| matches!(parse_mode(mode), Ok(Some(_))));
    let is_forced =
        get(next, "ETCD_FORCE").is_some_and(|value| !matches!(parse_bool(value), Ok(false)));

    if is_worker {
        Some("makes the host a worker")
    } else if is_forced {
        Some("sets force")
    } else if Path::new(data_directory(current)) != Path::new(data_directory(next)) {
        Some("has another data-dir")
    } else if names_other_cluster(member, current, next) {
        Some(OTHER_CLUSTER)
    } else {
        None
    }
}

fn names_other_cluster(member: &StoredMember, current: &EtcdOptions, next: &EtcdOptions) -> bool {
    if CLUSTER_OPTIONS.iter().all(|name| get(next, name).is_none()) {
        return false;
    }

    let listed = list_peers(next);
    let is_member = |address: &Address| {
        member
            .peers
            .iter()
            .any(|peer| peer.is_same_endpoint(address))
    };

    // A cluster with one member is preserved only if the new options make this host the founder,
    // which the other hosts then join.
    if member.is_alone {
        let is_static_list = get(next, "ETCD_CLUSTER_SIZE")
            .or(get(next, "ETCD_INITIAL_CLUSTER"))
            .is_some();
        // When a cluster forms, all hosts join the peer whose address sorts first. Check that this
        // host is that peer.
        let founder = listed.iter().min_by_key(|address| address.to_string());
        let is_founder = founder.is_some_and(is_member) && (is_static_list || listed.len() == 1);
        return !is_founder;
    }

    // Assume that unchanged options still refer to this member's cluster. Comparing addresses is
    // not enough, because the options might use a discovery token or another DNS name for a member.
    let is_unchanged = CLUSTER_OPTIONS
        .iter()
        .all(|name| get(current, name) == get(next, name));
    let is_this_host = |address: &Address| {
        member
            .address
            .as_ref()
            .is_some_and(|own| own.is_same_endpoint(address))
    };
    let mut others = listed
        .iter()
        .filter(|address| !is_this_host(address))
        .peekable();
    let lists_only_this_host = !listed.is_empty() && others.peek().is_none();
    !(is_unchanged || lists_only_this_host || others.any(is_member))
}

/// Returns the addresses in the options `peers` and `initial-cluster`. Strips the `NAME=` from each
/// item of `initial-cluster`.
fn list_peers(options: &EtcdOptions) -> Vec<Address> {
    ["ETCD_PEERS", "ETCD_INITIAL_CLUSTER"]
        .iter()
        .filter_map(|name| get(options, name))
        .flat_map(|list| list.split(','))
        .filter_map(|item| peer_address(item.rsplit('=').next()?.trim()).ok())
        .collect()
}

fn describe(member: &StoredMember) -> String {
    let members = counted(member.peers.len(), "member", "members");
    if member.is_alone && member.client_keys == 0 {
        return format!("a cluster of {members} with users, roles or leases");
    }

    let keys = counted(
        member.client_keys,
        "key or directory",
        "keys and directories",
    );
    format!("a cluster of {members} with {keys}")
}

fn data_directory(options: &EtcdOptions) -> &str {
    get(options, "ETCD_DATA_DIR").map_or(DATA_DIRECTORY, |path| path.trim_end_matches('/'))
}

/// Returns the value of an option. As in the daemon, an empty value counts as unset.
fn get<'a>(options: &'a EtcdOptions, name: &str) -> Option<&'a str> {
    let value = options.get(name).map(|value| value.trim());
    value.filter(|value| !value.is_empty())
}
