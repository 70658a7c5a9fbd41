//! Checks that a document does not conflict with the etcd data that this host already stores.
//!
//! The conflict would otherwise appear only when the daemon restarts. The daemon never discards its
//! keys, so it would either fail to start or stay in its old cluster.

use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::Path;

use oxetcd_base::cluster::{Address, peer_address};
use oxetcd_base::util::plural::counted;
use oxetcd_lifecycle::bootstrap::{StoredMember, find_stored_member};
use oxetcd_system::config::{has_snapshot, locate_data};

use super::Comparison;
use super::setup::Setup;
use crate::paths;

/// The options by which a host finds its cluster.
pub(super) const CLUSTER_OPTIONS: [&str; 4] = [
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
        "cannot check {directory} for keys that would be lost: {cause}. To go on without that data, stop etcd and move \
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
         'etcdctl export', for 'etcdctl import' afterwards. Then run 'systemctl stop etcd; mv {directory} {directory}.old', and repeat \
         this command{alternative}"
    )]
    WouldLose {
        directory: String,
        contents: String,
        change: &'static str,
        alternative: &'static str,
    },
    #[error(
        "the data of this host belongs to the member {stored}, but the document names it {wanted}, so etcd would not \
         start. Check that this is the host that you mean. If it is, the member must keep its name: set name: {stored} in \
         the document's coreos.etcd, or list the host as {stored} in its site"
    )]
    Renamed { stored: String, wanted: String },
    #[error(
        "another etcd runs on {directory} as {current}, but the document names it {wanted}, and would restart it under \
         that name. Check that this is the host that you mean. To rename that etcd, stop it first"
    )]
    RenamedEtcd {
        directory: String,
        current: String,
        wanted: String,
    },
}

impl Conflict {
    /// Returns whether the host is known to have a member's data.
    pub(super) fn is_about_member(&self) -> bool {
        matches!(self, Self::WouldLose { .. } | Self::Renamed { .. })
    }
}

impl Comparison<'_> {
    /// Checks that etcd would keep its stored data if it were restarted with the `next` setup. Returns whether the
    /// host has a member's data.
    pub(super) fn check_data(&self, present: &Setup, next: &Setup) -> Result<bool, Conflict> {
        let directory = present.data_directory.as_str();
        let is_moved = Path::new(directory) != Path::new(&next.data_directory);
        let mut member = self.read_member(directory)?;

        // The operator may have moved or copied the data to the new directory.
        let mut is_abandoned = is_moved;
        if is_moved
            && let Some(found) = self.read_member(&next.data_directory)?
            && member.as_ref().is_none_or(|member| member.id == found.id)
        {
            member = Some(found);
            is_abandoned = false;
        }
        let Some(member) = member else {
            self.check_name_of_other_etcd(present, next)?;
            return Ok(false);
        };

        // Check the name first. Another name suggests the wrong host, whose data nobody should be advised to move away.
        self.check_name(&member, present, next)?;

        let Some(change) = self.find_destructive_change(&member, present, next, is_abandoned)
        else {
            return Ok(true);
        };
        let may_be_growing = member.is_alone && change == OTHER_CLUSTER;
        let alternative = if may_be_growing {
            ". To grow this cluster instead, keep its data, join the new members first, and this host last"
        } else {
            ""
        };
        Err(Conflict::WouldLose {
            directory: directory.to_owned(),
            contents: describe(&member),
            change,
            alternative,
        })
    }

    fn check_name(
        &self,
        member: &StoredMember,
        present: &Setup,
        next: &Setup,
    ) -> Result<(), Conflict> {
        // With etcd 3's options, the daemon takes a free name, unless its peer address changes too.
        let has_same_address = match (&present.config, &next.config) {
            (Ok(old), Ok(new)) => old.peer.advertised == new.peer.advertised,
            _ => false,
        };
        let can_take = |name: &str| {
            let is_free = member.names.iter().all(|other| other != name);
            name == member.name || next.is_etcd3() && has_same_address && is_free
        };
        let Some(name) = next.fixed_name().filter(|name| !can_take(name)) else {
            return Ok(());
        };

        Err(Conflict::Renamed {
            stored: member.name.clone(),
            wanted: self.describe_name(name),
        })
    }

    /// Checks that the document does not rename an etcd that is not oxetcd, while that runs.
    fn check_name_of_other_etcd(&self, present: &Setup, next: &Setup) -> Result<(), Conflict> {
        // Debian's unit names the member after the host.
        let current = present.fixed_name().or(self.host.hostname.as_deref());
        let Some((current, wanted)) = current.zip(next.fixed_name()) else {
            return Ok(());
        };

        let directory = present.data_directory.as_str();
        if current == wanted || !is_used_by_etcd(&paths::below(self.root, directory)) {
            return Ok(());
        }
        Err(Conflict::RenamedEtcd {
            directory: directory.to_owned(),
            current: current.to_owned(),
            wanted: self.describe_name(wanted),
        })
    }

    fn describe_name(&self, name: &str) -> String {
        if self.host.machine_id.as_deref() == Some(name) {
            String::from("after the machine id, which is the default without `name`")
        } else {
            name.to_owned()
        }
    }

    /// Returns the reason why the `next` setup would abandon the member's data, such as "has another data-dir".
    fn find_destructive_change(
        &self,
        member: &StoredMember,
        present: &Setup,
        next: &Setup,
        is_directory_abandoned: bool,
    ) -> Option<&'static str> {
        // Most members start in their old cluster whatever the options name, which only a join must not accept.
        let would_not_start =
            member.is_alone && !next.is_etcd3() && !has_same_cluster(present, next);
        let must_follow_options = self.is_join || would_not_start;

        if next.is_worker() {
            Some("makes the host a worker")
        } else if next.is_forced() {
            Some("sets force")
        } else if is_directory_abandoned {
            Some("has another data-dir")
        } else if must_follow_options && names_other_cluster(member, present, next) {
            Some(OTHER_CLUSTER)
        } else {
            None
        }
    }

    fn read_member(&self, directory: &str) -> Result<Option<StoredMember>, Conflict> {
        let unreadable = |cause: String| Conflict::Unreadable {
            directory: directory.to_owned(),
            cause,
        };

        let path = paths::below(self.root, directory);
        match fs::read_dir(&path) {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(unreadable(error.to_string())),
        }

        // The daemon takes over the data of another etcd, and then stays in that etcd's cluster.
        let location = locate_data(&path, None);
        if self.is_join && location.etcd_files.is_some() && !has_snapshot(&location.own) {
            let directory = directory.to_owned();
            return Err(Conflict::ForeignData { directory });
        }
        find_stored_member(&location.own).map_err(|failure| unreadable(failure.to_string()))
    }
}

/// Returns whether a data directory of the host at `root` holds the data of a member.
pub(crate) fn has_member(root: &Path, directory: &str) -> bool {
    let path = paths::below(root, directory);
    let location = locate_data(&path, None);
    location.own.join("member").exists() || has_snapshot(&location.own)
}

/// Returns whether etcd has ever run with a data directory of the host at `root`, as a member or as a worker.
pub(crate) fn has_started(root: &Path, directory: &str) -> bool {
    let path = paths::below(root, directory);
    fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some())
}

/// Returns whether etcd 3 runs on a data directory. It locks its database for as long as it does.
fn is_used_by_etcd(directory: &Path) -> bool {
    let database = File::open(directory.join("member/snap/db"));
    database.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

fn has_same_cluster(present: &Setup, next: &Setup) -> bool {
    let is_same_option = |name: &&str| present.get(name) == next.get(name);
    let [old_file, new_file] = [present, next].map(list_peers_of_file);
    CLUSTER_OPTIONS.iter().all(is_same_option) && old_file == new_file
}

fn names_other_cluster(member: &StoredMember, present: &Setup, next: &Setup) -> bool {
    if CLUSTER_OPTIONS.iter().all(|name| next.get(name).is_none()) {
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
        let is_static_list = next
            .get("ETCD_CLUSTER_SIZE")
            .or(next.get("ETCD_INITIAL_CLUSTER"))
            .is_some();
        // When a cluster forms, all hosts join the peer whose address sorts first. Check that this
        // host is that peer.
        let founder = listed.iter().min_by_key(|address| address.to_string());
        let is_founder = founder.is_some_and(is_member) && (is_static_list || listed.len() == 1);
        return !is_founder;
    }

    // Assume that unchanged options still refer to this member's cluster. Comparing addresses is
    // not enough, because the options might use a discovery token or another DNS name for a member.
    let is_unchanged = has_same_cluster(present, next);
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

/// Returns the addresses in the options `peers`, `initial-cluster` and `peers-file`. Strips the `NAME=` from each
/// item of `initial-cluster`.
fn list_peers(setup: &Setup) -> Vec<Address> {
    ["ETCD_PEERS", "ETCD_INITIAL_CLUSTER"]
        .iter()
        .filter_map(|name| setup.get(name))
        .flat_map(|list| list.split(','))
        .filter_map(|item| peer_address(item.rsplit('=').next()?.trim()).ok())
        .chain(list_peers_of_file(setup))
        .collect()
}

/// Returns the peers of a setup that has `peers-file`, whose addresses only the parsed configuration has.
fn list_peers_of_file(setup: &Setup) -> Vec<Address> {
    match (&setup.config, setup.get("ETCD_PEERS_FILE")) {
        (Ok(config), Some(_)) => config.peers.clone(),
        (Ok(_), None) | (Err(_), _) => Vec::new(),
    }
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
