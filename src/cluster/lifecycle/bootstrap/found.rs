//! Founding a cluster: its first member, its settings, and a snapshot that holds both.

use tracing::info;

use oxetcd_base::cluster::{Address, ClusterId, Member, MemberId, MemberSpec, Permit, Settings};
use oxetcd_replication::consensus;
use oxetcd_replication::wal::{
    DataDir, Founding, SnapshotMeta, draw_member, random_number, write_snapshot,
};
use oxetcd_store::{ClusterTime, Command, HistoryLimits, Stamped, Store, WallTime, image};
use oxetcd_system::config::MemberConfig;
use oxetcd_system::host::{Failure, systemd};

use super::join::join_or_stand_by;
use super::local::{
    Contacts, PreparedMember, RecoveredState, Started, get_or_create_id, identify, open_log,
    single_voter,
};
use super::survey::{Survey, Verdict};
use crate::bootstrap::local::to_history_limits;
use crate::membership::client::RetryPolicy;

/// The origin and the initial settings of a new cluster.
pub(super) struct InitialCluster {
    pub(super) founding: Founding,
    pub(super) settings: Settings,
    /// The other initial members of a cluster that is formed from etcd 3's options; `None` for any other cluster.
    pub(super) permits: Option<Vec<Permit>>,
}

impl InitialCluster {
    /// Describes the cluster that `config` founds, with this `activeSize` if one is given. It lists no other members.
    pub(super) fn new(config: &MemberConfig, founding: Founding, size: Option<u64>) -> Self {
        let settings = config.settings;
        Self {
            founding,
            settings: size.map_or(settings, |size| settings.with_active_size(size)),
            permits: config.is_etcd3.then(Vec::new),
        }
    }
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
    initial: InitialCluster,
    limits: HistoryLimits,
) -> Result<PreparedMember, Failure> {
    systemd::check_environment()?;
    let InitialCluster {
        founding,
        settings,
        permits,
    } = initial;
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
    get_or_create_id(&mut directory, &spec.name, founding)?;
    let member = identify(&directory, spec)?;
    let empty = Store::new(limits).at_latest_version();
    let mut store = add_founder(empty, consensus::wall_clock(), &member, &settings)?;
    if let Some(permits) = permits {
        store.mark_as_etcd3(permits);
    }
    write_first_snapshot(directory, member, store)
}

/// Founds the cluster that continues one of etcd with its data in `store`, whose deadlines count from `zero`. The founder keeps its id.
///
/// # Errors
///
/// [`Failure::Other`]: the directory cannot be written.
pub(super) fn found_from_etcd(
    mut directory: DataDir,
    (spec, id): (MemberSpec, MemberId),
    (store, zero): (Store, WallTime),
    settings: &Settings,
    permits: Vec<Permit>,
) -> Result<PreparedMember, Failure> {
    // Of an attempt that was interrupted.
    directory.discard_member()?;
    directory.found(&spec.name, Founding::Forced)?;
    directory.adopt_id(id)?;
    let member = identify(&directory, spec)?;
    let mut store = add_founder(store, zero, &member, settings)?;
    store.mark_as_etcd3(permits);
    write_first_snapshot(directory, member, store)
}

fn write_first_snapshot(
    mut directory: DataDir,
    founder: Member,
    store: Store,
) -> Result<PreparedMember, Failure> {
    let cluster = get_or_draw_cluster(&mut directory)?;
    let snapshot = SnapshotMeta {
        index: 1,
        term: 1,
        configuration: single_voter(founder.id),
    };
    let (wal, _) = open_log(&directory)?;
    write_snapshot(&directory.disk(), &snapshot, image::encode(&store))?;
    let state = RecoveredState::restart_log(wal, store, snapshot)?;
    info!(name = %founder.name, %cluster, "cluster founded");
    PreparedMember::new(directory, state, founder.into())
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

/// Adds the founder and the settings to the first store of a cluster, whose clock reads zero at the wall time `zero`.
fn add_founder(
    mut store: Store,
    zero: WallTime,
    founder: &Member,
    settings: &Settings,
) -> Result<Store, Failure> {
    let settings = Command::PutSettings(bytes::Bytes::from(settings.to_string()));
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

/// Returns the address that founds the cluster of a static list: the first in the order of their texts.
pub(super) fn founder_of_list(config: &MemberConfig) -> Option<&Address> {
    let first = config
        .peers
        .iter()
        .min_by_key(|address| address.to_string());
    config.cluster_size.and(first)
}

/// Joins the cluster of a static list, or founds it. Waits for the other hosts without a time limit.
///
/// # Errors
///
/// [`Failure`]: the cluster refuses this member, or the data directory cannot be read or written.
pub(super) async fn found_or_join(
    config: &MemberConfig,
    mut directory: DataDir,
    spec: MemberSpec,
    mut contacts: Contacts,
) -> Result<Started, Failure> {
    let limits = to_history_limits(config);
    get_or_create_id(&mut directory, &spec.name, Founding::Peers)?;
    let survey = Survey {
        config,
        access: &contacts.access,
        spec: &spec,
        required: &contacts.peers,
        founder: founder_of_list(config),
    };
    let others = match survey.run(&directory).await? {
        Verdict::Found(others) => others,
        Verdict::Join(peers) => {
            contacts.peers = peers;
            let retry = RetryPolicy::FOREVER;
            return join_or_stand_by(directory, spec, contacts, retry, limits).await;
        }
    };
    info!(name = %spec.name, "no listed host has a cluster, and this one has the lowest address: founding it");
    // The founder gets an id of its own: this one may have been shown to another cluster.
    directory.retire_member()?;
    let mut initial = InitialCluster::new(config, Founding::Alone, config.cluster_size);
    if let Some(permits) = &mut initial.permits {
        for address in others {
            permits.push(Permit {
                id: draw_member()?,
                name: String::new(),
                peer_urls: vec![address.url()],
                is_learner: false,
            });
        }
    }
    let member = found_cluster(directory, spec, initial, limits)?;
    Ok(Started::Member(Box::new(member)))
}
