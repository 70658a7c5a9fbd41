//! Founding a cluster: its first member, its settings, and a snapshot that holds both.
//!
//! Hosts that all have the same `-peers` and `-cluster-size` form a cluster: the first of the list founds it, and the
//! others join. It founds only while every other host of the list waits for a cluster too: a first host that lost its data
//! must join again, and not found a second cluster while the others are stopped or cannot be reached.

use std::time::Duration;

use tokio::time::sleep;
use tracing::info;

use super::join::{JoinAttempt, try_to_join};
use super::local::{
    Contacts, PreparedMember, RecoveredState, Started, get_or_create_id, history_limits, identify,
    open_log, single_voter,
};
use crate::cluster::{Address, ClusterId, Member, MemberSpec, Settings};
use crate::config::Config;
use crate::consensus;
use crate::host::{Failure, systemd};
use crate::membership::client::RetryPolicy;
use crate::store::{ClusterTime, Command, HistoryLimits, Stamped, Store, image};
use crate::transport::{Local, Purpose, dial};
use crate::wal::{DataDir, Founding, SnapshotMeta, random_number, write_snapshot};

/// Time between two rounds.
const PAUSE: Duration = Duration::from_secs(1);

/// How a cluster is founded, and its first settings.
pub(super) struct Foundation {
    pub(super) founding: Founding,
    pub(super) settings: Settings,
}

/// Found a cluster of one member.
///
/// # Errors
///
/// - [`Failure::Environment`]: the environment is not the one in the unit's files any more.
/// - [`Failure::Other`]: the directory belongs to a member of another cluster, or cannot be written.
pub(super) fn found_cluster(
    mut directory: DataDir,
    spec: MemberSpec,
    foundation: Foundation,
    limits: HistoryLimits,
) -> Result<PreparedMember, Failure> {
    systemd::check_environment()?;
    let Foundation { founding, settings } = foundation;
    // An id that claimed its token may have been stopped before it founded the cluster; any other id with a cluster
    // was admitted there.
    if let Some(identity) = directory.identity()
        && identity.founding != founding
        && (identity.cluster.is_some() || founding == Founding::Alone)
    {
        return Err(format!(
            "{} belongs to a member that was admitted to a cluster and has no data of it yet: start with \
             -peers naming a member of that cluster, or with -force to found a new one",
            directory.path().display()
        )
        .into());
    }
    let id = get_or_create_id(&mut directory, &spec.name, founding)?;
    let member = identify(&directory, spec.clone())?;
    let cluster = get_or_draw_cluster(&mut directory)?;
    let store = create_store(&member, &settings, limits)?;
    let snapshot = SnapshotMeta {
        index: 1,
        term: 1,
        configuration: single_voter(id),
    };
    let (wal, _) = open_log(&directory)?;
    write_snapshot(&directory.disk(), &snapshot, image::encode(&store))?;
    let state = RecoveredState::restart_log(wal, store, snapshot)?;
    info!(name = %spec.name, %cluster, "cluster founded");
    PreparedMember::new(directory, state, spec)
}

/// The id of the cluster that this directory founds; drawn once.
fn get_or_draw_cluster(directory: &mut DataDir) -> Result<ClusterId, Failure> {
    if let Some(cluster) = directory.identity().and_then(|identity| identity.cluster) {
        return Ok(cluster);
    }
    let cluster = draw_cluster()?;
    directory.set_cluster(cluster)?;
    Ok(cluster)
}

/// Draw the id of a new cluster.
///
/// # Errors
///
/// [`Failure::Other`]: the system has no random numbers.
pub(super) fn draw_cluster() -> Result<ClusterId, Failure> {
    let zero = || Failure::from("the system's random numbers are all zero");
    ClusterId::new(random_number()?).ok_or_else(zero)
}

/// The first store of a cluster: its founder and its settings.
fn create_store(
    founder: &Member,
    settings: &Settings,
    limits: HistoryLimits,
) -> Result<Store, Failure> {
    let mut store = Store::new(limits).at_latest_version();
    let settings = Command::PutSettings(bytes::Bytes::from(settings.to_string()));
    let zero = consensus::wall_clock();
    let founder = Command::PutMember(founder.clone());
    for command in [Command::SetWallClock { zero }, founder, settings] {
        let stamped = Stamped {
            stamp: ClusterTime::ZERO,
            id: None,
            command,
        };
        let applied = store.apply(&stamped, &mut Vec::new());
        applied.map_err(|error| Failure::Other(error.to_string()))?;
    }
    Ok(store)
}

/// Whether this member is the one that founds the cluster: the first address of the list, in the order of their texts.
pub(super) fn is_founder(config: &Config, spec: &MemberSpec) -> bool {
    let first = config
        .peers
        .iter()
        .min_by_key(|address| address.to_string());
    config.cluster_size.is_some() && first.is_some_and(|first| spec.is_at(first))
}

/// Join the cluster of the other hosts, or found one if they have none.
///
/// # Errors
///
/// [`Failure`]: the cluster refuses this member, or the data directory cannot be read or written.
pub(super) async fn found_or_join(
    config: &Config,
    mut directory: DataDir,
    spec: MemberSpec,
    contacts: Contacts,
) -> Result<Started, Failure> {
    let limits = history_limits(config);
    let mut reported = Vec::new();
    loop {
        let attempt = try_to_join(
            directory,
            spec.clone(),
            contacts.clone(),
            RetryPolicy::ONCE,
            limits,
        );
        directory = match attempt.await? {
            JoinAttempt::Started(started) => return Ok(started),
            JoinAttempt::Failed(_, failure) if failure.refusal().is_some() => {
                return Err(failure.to_string().into());
            }
            JoinAttempt::Failed(directory, _) => *directory,
        };
        let local = contacts.access.identify(&directory, &spec)?;
        let missing = list_missing(&local, &contacts.peers).await;
        if missing.is_empty() {
            break;
        }
        if missing != reported {
            info!(waiting_for = %missing.join(","), "waiting for the other hosts before the cluster is founded");
            reported = missing;
        }
        sleep(PAUSE).await;
    }
    info!(name = %spec.name, "first of -peers, and no other has a cluster");
    // The founder gets an id of its own: this one may have been shown to another cluster.
    directory.retire_member()?;
    let settings = config
        .cluster_size
        .map(|size| config.settings.with_active_size(size));
    let foundation = Foundation {
        founding: Founding::Alone,
        settings: settings.unwrap_or(config.settings),
    };
    let member = found_cluster(directory, spec, foundation, limits)?;
    Ok(Started::Member(Box::new(member)))
}

/// The hosts that are not known to wait for a cluster: only a host that joins one answers without having one. A refused
/// connection proves nothing, since a member that is stopped refuses too.
async fn list_missing(local: &Local, peers: &[Address]) -> Vec<String> {
    let mut missing = Vec::new();
    for peer in peers {
        match dial(local, None, peer, Purpose::AddressCheck).await {
            Ok(link) if link.listener.cluster.is_none() => {}
            Ok(_) | Err(_) => missing.push(peer.to_string()),
        }
    }
    missing
}
