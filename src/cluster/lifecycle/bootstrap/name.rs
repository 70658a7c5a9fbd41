//! The name of a member that has data. With etcd 3's options it may change, and the member list follows.

use tracing::{info, warn};

use oxetcd_base::cluster::{Member, peer_address};
use oxetcd_fleet::rollout::Cause;
use oxetcd_fleet::rollout::semaphore::{DIRECTORY, Note};
use oxetcd_replication::wal::{DataDir, Founding};
use oxetcd_store::Store;
use oxetcd_system::config::layout::OWN_FOLDER;
use oxetcd_system::config::{MemberConfig, is_same_place};
use oxetcd_system::host::Failure;

use super::local::RecoveredState;
use super::peer_url::is_served;
use crate::replay::replay;

/// Returns the member's name: the configured one, or the one in its data directory.
///
/// # Errors
///
/// [`Failure::Directory`]: the directory belongs to a member with another name, which cannot take the configured one.
pub(super) fn choose_name(
    config: &MemberConfig,
    directory: &DataDir,
    state: Option<&RecoveredState>,
    is_untouched: bool,
) -> Result<String, Failure> {
    let new = &config.name;
    let Some(identity) = directory.identity().filter(|it| it.cluster.is_some()) else {
        return Ok(new.clone());
    };
    let old = &identity.name;
    // An untouched member was started before it was configured, or on the host from which this host's image was made.
    if old == new || config.force || is_untouched {
        return Ok(new.clone());
    }
    if config.can_keep_name() {
        return Ok(old.clone());
    }
    // A restore with etcd's flags gives the member etcd's freedom of names, whatever its defaults are.
    let can_rename = config.is_etcd3 || config.data_dir.ends_with(OWN_FOLDER);
    let keep = |why: &str| {
        warn!("this member keeps the name {old}, and is not renamed to {new}: {why}");
        Ok(old.clone())
    };
    let refuse = |why: &str| {
        // Data that was restored without `--name` starts under any.
        if can_rename && old == "default" && identity.founding == Founding::Forced {
            return keep(why);
        }
        Err(Failure::Directory(format!(
            "{} belongs to the member {old}, not to {new}: start with -name {old}, or choose another -data-dir ({why})",
            directory.path().display()
        )))
    };
    if !can_rename {
        return refuse("only a member with etcd's options can be renamed");
    }
    let Some(state) = state else {
        return refuse("it can be renamed once it has all its data");
    };
    let mut store = state.store.clone();
    replay(&mut store, &mut state.recovered.entries.clone())?;
    let Some(own) = store.member(identity.id) else {
        return refuse("it is not in the member list");
    };
    // The cluster has not recorded the last change.
    if own.name == *new {
        return Ok(new.clone());
    }
    if let Some(why) = find_conflict(config, &store, own) {
        return refuse(&why);
    }
    if let Some(why) = find_delay(&store, &own.name) {
        return keep(why);
    }
    info!(from = %old, to = %new, "renaming this member");
    Ok(new.clone())
}

/// Does the same for a directory whose data is damaged.
pub(super) fn choose_damaged_name(
    config: &MemberConfig,
    directory: &DataDir,
) -> Result<String, Failure> {
    let successor = directory.successor().map(|successor| &successor.name);
    match successor.filter(|_| directory.identity().is_none()) {
        Some(name) => Ok(name.clone()),
        None => choose_name(config, directory, None, false),
    }
}

/// Describes the reason why the configured name is probably a mistake.
fn find_conflict(config: &MemberConfig, store: &Store, own: &Member) -> Option<String> {
    let (new, configured) = (&config.name, &config.peer.advertised);
    let mut others = store.listed_members();
    others.retain(|other| other.id != own.id && !config.force_new_cluster);
    let is_in_place = peer_address(&own.peer_url).is_ok_and(|recorded| {
        is_same_place(&recorded, configured)
            || configured.is_loopback() && is_served(&config.peer.listen, &recorded)
    });
    let is_member = store.has_member_named(new);
    if others.iter().any(|other| other.name == *new) {
        Some(format!("another member is named {new}"))
    } else if !is_member && (store.hosts().get(new).is_some() || store.records().has_host(new)) {
        Some(format!(
            "another host is named {new}; if it is gone, run etcdctl host forget {new}"
        ))
    } else if !others.is_empty() && !is_in_place {
        Some(format!(
            "its peer URL is {}, so this may be a copy; change the name and the URL in separate starts",
            own.peer_url
        ))
    } else {
        None
    }
}

/// Describes the state of a host that would stay behind under its old name.
fn find_delay(store: &Store, name: &str) -> Option<&'static str> {
    let records = store.records();
    let notes = store.peek(&format!("{DIRECTORY}/hosts"));
    let notes = notes.map(|found| found.listing(false, store.clock()).nodes);
    let mut holders = (notes.into_iter().flatten()).filter_map(|one| Note::parse(&one.node.value?));
    if holders.any(|note| note.name == name) || records.find_drain(name, Cause::Reboot).is_some() {
        Some("it holds the reboot lock; restart etcd once that is released")
    } else {
        None
    }
}
