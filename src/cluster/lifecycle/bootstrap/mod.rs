//! Startup: from the options and the data directory to a member or a standby that can run.
//!
//! - [`plan`]: what to do, decided from what the data directory holds. Pure.
//! - [`local`]: the data directory, and the member or the standby that it becomes.
//! - `survey`: the rule for founding a cluster.
//! - `found`: the first member of a new cluster, also of one that hosts with the same list of peers form.
//! - `shared_name`: the same for hosts that share a name in `-peers`.
//! - `join`: one more member of a cluster, or a standby.
//! - `peer_url`: the peer URL of a member that restarts with etcd 3's options.
//! - `takeover`: the first start on the data of etcd 3.
//! - `joint_restore`: the first start after a restore on each host.
//! - `member_folder`: the layout of a data directory with etcd 3's options.
//! - `staged_restore`: a restore that arrives as the folder `member`.
//! - `name`: the name of a member with data.
//! - `defragment`: a new snapshot in the directory of a stopped member.
//! - `inspection`: a read-only look at the directory of a running member.
//! - `heal`: a member whose data is damaged comes back as a new identity.
//! - `force_new_cluster`: a member of a lost cluster becomes the only one of a new cluster; so does a backup.
//! - `old_cluster`: `-force-new-cluster` splits no cluster that has its quorum.
//! - `forced`: `-force` and `-force-new-cluster` act once.
//! - `moved_directory`: a service whose data directory has changed leaves no keys behind.
//! - `discovery`: `search` finds a cluster by a discovery token; `token` is the token's directory at the discovery
//!   service.

mod defragment;
mod force_new_cluster;
mod forced;
mod found;
mod heal;
mod inspection;
mod join;
mod joint_restore;
pub mod local;
mod member_folder;
mod moved_directory;
mod name;
mod old_cluster;
mod peer_url;
pub mod plan;
mod shared_name;
mod staged_restore;
mod survey;
mod takeover;

mod discovery {
    pub(super) mod search;
    pub(super) mod token;
}

use std::path::Path;

use futures_util::future::join_all;
use tracing::info;

use oxetcd_base::cluster::{Address, ClusterId, MemberId, MemberSpec, peer_address};
use oxetcd_replication::transport::timeouts::scaled;
use oxetcd_replication::wal::{DataDir, Founding, Identity, Note};
use oxetcd_system::config::{MemberConfig, is_of_earlier_release};
use oxetcd_system::host::Failure;
use oxetcd_system::host::systemd;
use oxetcd_system::net::names;

use crate::folders::{open_directory, open_unmarked};
use crate::membership::client::RetryPolicy;
use crate::membership::probe::{DryRun, PeerState, dry_run_join, probe, throwaway_identity};
use crate::membership::{PeerAccess, known_members};
use crate::migrate::{self, first_release};
use discovery::search::Search;
use force_new_cluster::{continue_with_intact, is_unfinished};
use found::{InitialCluster, found_cluster};
use heal::START_TIMEOUT;
use join::join_or_stand_by;
use local::{Contents, LogCondition, RecoveredState, describe, read_standby_file, recover};
use name::{choose_damaged_name, choose_name};
use plan::{DataDirAction, LocalState, Plan, PlanError, Start, StartInputs, plan_start};

pub use defragment::defragment;
pub use discovery::token::{TokenDirectory, TokenError};
pub(crate) use force_new_cluster::restore_from;
pub use forced::{check_force, rearm_force, rearm_options};
pub use heal::heal;
pub use inspection::{StoredMember, find_stored_member};
pub use join::{SeatRequest, request_seat};
pub use joint_restore::{JointRestore, RestoreInputs};
use local::to_history_limits;
pub use local::{Contacts, PreparedMember, PreparedStandby, Started};
pub use member_folder::{arrange_directory, has_keys_outside, retire_etcd_files};
pub use moved_directory::DirectoryRecord;
pub use staged_restore::{stage_restore, to_installed};
pub use survey::{can_authenticate, listen_time};
pub use takeover::{Forecast, Takeover};

/// Open the data directory, plan the start, and carry it out: found a cluster, join one, restart, or stand by. `urls`
/// are the URLs of this member's client and peer port. `departed` lists the members whose hosts are known to have
/// joined another cluster instead.
///
/// # Errors
///
/// [`Failure`]: the data directory cannot be used, the options do not fit what it holds, the environment is outdated,
/// or no cluster could be founded or joined.
pub async fn start_host(
    config: &MemberConfig,
    urls: (String, String),
    access: &PeerAccess,
    tokens: Option<&TokenDirectory>,
    departed: &[MemberId],
) -> Result<Started, Failure> {
    first_release::convert(config, &urls.1, access)?;
    let mut directory = open_unmarked(&config.data_dir)?;
    let has_variables = !is_of_earlier_release(&config.data_dir);
    directory.set_restored(false)?;
    let limits = to_history_limits(config);
    let (client_url, peer_url) = urls;
    let spec_of = |name| MemberSpec {
        name,
        client_url: client_url.clone(),
        peer_url: peer_url.clone(),
    };
    let force_new_cluster = forced::check_new_cluster(config, &directory)?;
    if force_new_cluster {
        old_cluster::check_lost(&directory, &spec_of(config.name.clone()), access).await?;
    }
    let state = match recover(&mut directory, limits, config.force)? {
        LogCondition::Whole(state) => state.map(|state| *state),
        LogCondition::Damaged(damage) if force_new_cluster => {
            let spec = spec_of(choose_damaged_name(config, &directory)?);
            return started_by_force(continue_with_intact(directory, &damage, spec, limits)?);
        }
        LogCondition::Damaged(damage) => {
            let spec = spec_of(choose_damaged_name(config, &directory)?);
            let contacts = Contacts {
                access: access.clone(),
                peers: config.peers.clone(),
            };
            return heal(
                directory,
                (&damage, scaled(START_TIMEOUT)),
                spec,
                &contacts,
                limits,
            )
            .await;
        }
    };
    let mut contents = describe(&directory, state.as_ref(), config.force)?;
    // A founder whose applicants have all joined another cluster is alone again.
    let present = contents
        .forming_members
        .iter()
        .filter(|id| !departed.contains(id));
    if !departed.is_empty()
        && present.count() == 1
        && let LocalState::Member { members, .. } = &mut contents.state
    {
        *members = 1;
    }
    let name = choose_name(config, &directory, state.as_ref(), contents.is_untouched())?;
    let mut spec = spec_of(name);
    let is_unfinished = is_unfinished(&directory, state.as_ref());
    if force_new_cluster || !config.force && is_unfinished {
        // An interrupted attempt has made its copy, and has changed the member's identity since.
        if !is_unfinished && let Some(state) = &state {
            migrate::keep_copy(&directory, &state.store, &state.recovered.entries)?;
        }
        peer_url::follow_record(config, &directory, &mut spec, None).await?;
        let member = force_new_cluster::force_new_cluster(directory, state, spec, limits)?;
        return started_by_force(member);
    }
    let mut executor = Executor {
        config,
        access,
        tokens,
        is_called: false,
    };
    let plan = executor
        .plan(&directory, &contents, state.as_ref(), &spec)
        .await?;
    if plan.start == Start::Restart
        && let Some(state) = &state
    {
        migrate::keep_copy(&directory, &state.store, &state.recovered.entries)?;
    }
    // Not earlier: a start that is refused decides nothing about the data that comes here later.
    if has_variables {
        directory.permit_etcd3_options()?;
    }
    if plan.start == Start::Restart {
        let marked = contents.is_etcd3.then_some(access);
        peer_url::follow_record(config, &directory, &mut spec, marked).await?;
    }
    let (mut directory, state) = prepare(plan.data_dir, directory, state, &config.data_dir)?;
    if state.is_none() && is_stale_identity(directory.identity(), &plan.start, &spec.name) {
        directory = recreate(directory, &config.data_dir)?;
    }
    let disk = directory.disk();
    let started = executor.run(plan.start, directory, state, spec).await?;
    if config.force {
        forced::record_force(&disk)?;
    }
    Ok(started)
}

/// Opens the data directory for a proxy, and sets aside the unused cluster that the package may have started.
///
/// # Errors
///
/// [`Failure::Directory`] if it holds any other member and `-force` is not set.
pub fn open_for_proxy(config: &MemberConfig, access: &PeerAccess) -> Result<DataDir, Failure> {
    first_release::convert(config, &config.peer.advertised.url(), access)?;
    let mut directory = open_directory(&config.data_dir)?;
    let is_unused = match recover(&mut directory, to_history_limits(config), config.force)? {
        LogCondition::Whole(None) => true,
        LogCondition::Whole(Some(state)) => {
            describe(&directory, Some(&state), false)?.is_untouched()
        }
        LogCondition::Damaged(_) => false,
    };
    if !is_unused && !config.force {
        return Err(Failure::Directory(format!(
            "{} holds the data of a member: remove it from its cluster (etcdctl member remove), then start the proxy once \
             with -force, which sets the data aside",
            config.data_dir.display()
        )));
    }
    directory.forget_successor()?;
    if directory.identity().is_some()
        && let Some(aside) = directory.retire_member()?
    {
        info!(path = %aside.display(), "data set aside");
    }
    Note::Standby.remove(&directory.disk())?;
    if config.force {
        forced::record_force(&directory.disk())?;
    }
    Ok(directory)
}

fn recreate(directory: DataDir, path: &Path) -> Result<DataDir, Failure> {
    // It is locked while it is open.
    drop(directory);
    DataDir::destroy(path)?;
    Ok(DataDir::open(path)?)
}

/// The member that `-force-new-cluster` made; records that the option has acted.
fn started_by_force(member: PreparedMember) -> Result<Started, Failure> {
    forced::record_new_cluster(&member.directory.disk())?;
    Ok(Started::Member(Box::new(member)))
}

/// The peers to ask: those in the options, and for a member that was admitted and has no data yet those that it knows.
fn list_peers(
    config: &MemberConfig,
    directory: &DataDir,
    local_state: &LocalState,
) -> Result<Vec<Address>, Failure> {
    let mut peers = config.peers.clone();
    if *local_state == LocalState::Empty {
        let known = known_members(directory)?.unwrap_or_default();
        let known = known
            .iter()
            .filter_map(|member| peer_address(&member.peer_url).ok());
        peers.extend(known);
    }
    Ok(peers)
}

/// Check that no option is misspelled: a member without data might found a cluster of its own.
fn check_spelling(config: &MemberConfig) -> Result<(), Failure> {
    let advice = "correct or remove it; a first start would otherwise found the wrong cluster";
    match config.misspelled.first() {
        Some(misspelled) => Err(Failure::Options(format!("{misspelled} ({advice})"))),
        None => Ok(()),
    }
}

/// The context in which a start is planned and carried out.
struct Executor<'a> {
    config: &'a MemberConfig,
    access: &'a PeerAccess,
    tokens: Option<&'a TokenDirectory>,
    /// Whether the only known peer is one that dialled this host.
    is_called: bool,
}

impl Executor<'_> {
    /// Plans the start from the directory, the options and the responses of other hosts. Changes no data.
    async fn plan(
        &mut self,
        directory: &DataDir,
        contents: &Contents,
        state: Option<&RecoveredState>,
        spec: &MemberSpec,
    ) -> Result<Plan, Failure> {
        let (config, local_state) = (self.config, &contents.state);
        let cluster = directory.identity().and_then(|identity| identity.cluster);
        let mut peers = list_peers(config, directory, local_state)?;
        if *local_state == LocalState::Empty {
            systemd::check_environment()?;
        }
        if *local_state == LocalState::Empty || contents.is_untouched() || config.force {
            check_spelling(config)?;
            if peers.is_empty() && self.tokens.is_none() {
                peers.extend(survey::listen_for_members(config, self.access, cluster).await?);
                self.is_called = !peers.is_empty();
            }
        }
        let own = peer_address(&spec.peer_url)
            .map_err(|error| format!("the peer URL {} {error}", spec.peer_url))?;
        let inputs = StartInputs {
            own: &own,
            has_token: self.tokens.is_some(),
            peers: &peers,
            force: config.force,
            is_renamed: contents.is_untouched()
                && directory
                    .identity()
                    .is_some_and(|identity| identity.name != spec.name),
        };
        let others = spec.list_others([], &peers);
        let planned = plan_start(local_state, &inputs);
        let would_lose_data = match &planned {
            Ok(plan) => plan.data_dir == DataDirAction::SetAside && contents.is_used,
            Err(error) => matches!(error, PlanError::WouldLoseKeys { .. }),
        };
        let plan = if !would_lose_data {
            planned?
        // etcd reads `initial-cluster` only at its first start.
        } else if config.is_etcd3 && contents.is_etcd3
            || self.has_founded_list(spec, state)
                && self
                    .find_clusters(spec, &others)
                    .await?
                    .iter()
                    .all(|it| Some(*it) == cluster)
        {
            Plan {
                data_dir: DataDirAction::Keep,
                start: Start::Restart,
            }
        } else {
            // The error names the number of keys, so all entries count.
            let whole = describe(directory, state, true)?;
            let plan = plan_start(&whole.state, &inputs)?;
            if whole.is_used {
                return Err(Failure::Directory(String::from(
                    "the data directory holds a cluster of one member, started without -discovery and -peers, with users, roles or \
                 leases: start without both to keep using it, or with -force to set it aside and join with an empty directory",
                )));
            }
            plan
        };
        // In its own cluster, the key of the old member is the proof.
        if let Some(cluster) = cluster.filter(|_| config.force || self.is_called)
            && !self.find_clusters(spec, &others).await?.contains(&cluster)
            && let DryRun::Refused(failure) = dry_run_join(self.access, spec, &others).await?
        {
            return Err(Failure::Options(format!(
                "{failure}. The data of this host is unchanged"
            )));
        }
        Ok(plan)
    }

    /// Returns whether the stored member is the founder of the static list or the shared name, at its listed address.
    fn has_founded_list(&self, spec: &MemberSpec, state: Option<&RecoveredState>) -> bool {
        let mut first = found::founder_of_list(self.config);
        if first.is_some() && self.config.has_shared_name() {
            // The name may have other hosts by now. The member that the package starts is on loopback.
            first = Some(&self.config.peer.advertised).filter(|own| !own.is_loopback());
        }
        let first = first.filter(|first| spec.is_at(first));
        first.zip(state).is_some_and(|(first, state)| {
            let mut members = state.store.members().cloned();
            members.any(|member| MemberSpec::from(member).is_at(first))
        })
    }

    /// Returns the clusters that respond at `addresses`.
    async fn find_clusters(
        &self,
        spec: &MemberSpec,
        addresses: &[Address],
    ) -> Result<Vec<ClusterId>, Failure> {
        let local = throwaway_identity(self.access, spec)?;
        let mut clusters = Vec::new();
        let hosts = names::resolve(addresses).await;
        for state in join_all(hosts.iter().map(|address| probe(&local, address))).await {
            if let PeerState::Member(cluster) = state {
                clusters.push(cluster);
            }
        }
        Ok(clusters)
    }

    async fn run(
        self,
        start: Start,
        directory: DataDir,
        state: Option<RecoveredState>,
        spec: MemberSpec,
    ) -> Result<Started, Failure> {
        let config = self.config;
        let limits = to_history_limits(config);
        let contacts = |peers| Contacts {
            access: self.access.clone(),
            peers,
        };
        match (start, state) {
            (Start::Restart, Some(state)) => {
                let member = PreparedMember::restart(directory, state, spec)?;
                Ok(Started::Member(Box::new(member)))
            }
            (Start::Restart | Start::Found, _) => {
                let initial = InitialCluster::new(config, Founding::Alone, None);
                let member = found_cluster(directory, spec, initial, limits)?;
                Ok(Started::Member(Box::new(member)))
            }
            (Start::Discover, _) => {
                let search = Search {
                    tokens: self.tokens.ok_or("no discovery token is set")?,
                    config,
                    spec,
                    access: self.access.clone(),
                };
                search.run(directory).await
            }
            (Start::Join(peers), _) if self.is_called => {
                let retry = RetryPolicy::FOREVER;
                let joined =
                    join_or_stand_by(directory, spec, contacts(peers), retry, limits).await;
                // Without an automatic restart, which might come while the cluster is down.
                joined.map_err(|failure| {
                    Failure::Options(format!(
                        "{failure}. To found another cluster instead, start once with -force"
                    ))
                })
            }
            (Start::Join(peers), _) if let Some(size) = config.cluster_size => {
                if config.has_shared_name() {
                    shared_name::found_or_join(config, directory, spec, contacts(peers), size).await
                } else {
                    found::found_or_join(config, directory, spec, contacts(peers)).await
                }
            }
            (Start::Join(peers), _) => {
                let retry = RetryPolicy {
                    attempts: config.retry_attempts_max,
                    interval: config.retry_interval,
                };
                join_or_stand_by(directory, spec, contacts(peers), retry, limits).await
            }
            (Start::Standby, _) => {
                let members = read_standby_file(&directory)?.ok_or("the standby file is gone")?;
                let contacts = contacts(config.peers.clone());
                let standby = PreparedStandby::new(directory, spec, members, contacts, limits)?;
                Ok(Started::Standby(Box::new(standby)))
            }
        }
    }
}

/// Do with the data directory what was planned; returns the one to use from then on.
fn prepare(
    action: DataDirAction,
    mut directory: DataDir,
    state: Option<RecoveredState>,
    path: &Path,
) -> Result<(DataDir, Option<RecoveredState>), Failure> {
    if let Some(sentence) = action.sentence() {
        info!("{}: {sentence}", path.display());
    }
    match action {
        DataDirAction::Keep => return Ok((directory, state)),
        DataDirAction::SetAside => {
            drop(state);
            let aside = directory.set_aside()?;
            info!(path = %aside.display(), "data set aside");
            drop(directory);
        }
        DataDirAction::Force { .. } => {
            drop(state);
            let has_cluster = directory.identity().is_some_and(|it| it.cluster.is_some());
            let aside = if has_cluster {
                Some(directory.set_aside()?)
            } else {
                directory.retire_member()?
            };
            if let Some(aside) = aside {
                info!(path = %aside.display(), "data set aside");
            }
            drop(directory);
            // The list of a standby is left.
            DataDir::destroy(path)?;
        }
    }
    Ok((DataDir::open(path)?, None))
}

/// Whether the identity of a directory without data is left over from a start that failed, and does not fit this
/// one: it has another name, or was made for another kind of start. Then this start makes a new identity.
fn is_stale_identity(identity: Option<&Identity>, start: &Start, name: &str) -> bool {
    let Some(identity) = identity else {
        return false;
    };
    let is_alone = identity.founding == Founding::Alone;
    match start {
        Start::Restart | Start::Standby => false,
        // Once admitted to a cluster, it belongs there, and must not silently found another one.
        Start::Found => identity.cluster.is_none() && (!is_alone || identity.name != name),
        // An id that was never admitted to a cluster may still have claimed the token.
        Start::Join(_) | Start::Discover => {
            is_alone || (identity.cluster.is_none() && identity.name != name)
        }
    }
}
