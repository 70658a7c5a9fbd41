//! The lifecycle of a cluster member inside the server: startup, serving and shutdown.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet, spawn_blocking};
use tracing::{info, warn};

use oxetcd_base::cluster::{ClusterId, Member as Identity, MemberId, MemberList, Refusal};
use oxetcd_fleet::report::own::Reporter;
use oxetcd_lifecycle::bootstrap::PreparedMember;
use oxetcd_lifecycle::bootstrap::local::to_history_limits;
use oxetcd_lifecycle::membership::keyring::MemberKeyring;
use oxetcd_lifecycle::membership::members_file::read_own_record;
use oxetcd_lifecycle::membership::presence::PresenceHandler;
use oxetcd_lifecycle::membership::reports::Reports;
use oxetcd_lifecycle::membership::{
    Administration, AdmissionPolicy, Answers, Membership, PeerAccess, keep_members,
};
use oxetcd_lifecycle::migrate;
use oxetcd_replication::consensus::driver::SaveSnapshot;
use oxetcd_replication::consensus::{End, Handle, Running, Settings, Start};
use oxetcd_replication::transport::{
    CurrentLeader, Handlers, Inbox, IsLeader, KnownMembers, Listener, Local, Peers, Stats,
    snapshot_files,
};
use oxetcd_replication::wal::{
    DataDir, EntryKind, Note, RealDisk, StorageError, random_number, write_snapshot,
};
use oxetcd_system::config::{AutoCompaction, Console, MemberConfig, V3Limits};
use oxetcd_system::host::{Failure, memory_limit, systemd};
use oxetcd_system::net::RuntimeThread;
use oxetcd_system::net::tls::Connector;

use super::damage::watch_for_damage;
use super::disk_watch;
use super::inbox::inbox;
use super::managed::ManagedTls;
use super::moved_members::Search;
use super::other_clusters::{OtherClusters, Surrender};
use super::port_setup::connection_policy;
use super::reporting::keep_statuses;
use super::stale_peers::{Host, Peer, StalePeers};
use crate::http::{ApiState, Endpoint, MemberDescription, PeerPages, Port, ServerMetrics};
use crate::jwt::JwtKey;
use crate::service::Service;

/// The polling interval while waiting for a log entry to be applied.
const APPLIED_INTERVAL: Duration = Duration::from_millis(2);

/// The polling interval at startup while waiting for a majority of the members to join, or for this
/// member's new name to be recorded.
const FORMING_INTERVAL: Duration = Duration::from_millis(20);

/// The grace period at the end of shutdown for sending the last queued messages.
const LAST_MESSAGES_WAIT: Duration = Duration::from_millis(50);

/// Maximum wait at shutdown for cancelled v3 lock requests to remove their keys from the lock
/// queues.
const WITHDRAWAL_WAIT_MAX: Duration = Duration::from_secs(2);

/// Maximum wait for a leadership transfer at shutdown. It must be shorter than the systemd unit's `TimeoutStopSec`.
const TRANSFER_WAIT_MAX: Duration = Duration::from_secs(10);

pub(super) struct Member {
    running: Running,
    handle: Handle,
    listener: Arc<Listener>,
    membership: Membership,
    reports: Arc<Reports>,
    /// Background tasks, such as the disk monitor. Dropping the set aborts them.
    tasks: JoinSet<()>,
    /// The task that watches for damage to this member's store. It finishes, with a description of
    /// the damage, only if the member must be replaced.
    damaged: JoinSet<String>,
    /// The task that checks whether peers have formed a separate cluster. It finishes only if this
    /// member must stop and join that other cluster.
    superseded: JoinSet<Surrender>,
    /// The task that announces this member's addresses to the cluster, or `None` once it has finished.
    announcing: Option<JoinHandle<Result<(), Refusal>>>,
    /// Whether the member's data is of a cluster version that serves.
    is_migrated: watch::Receiver<bool>,
    pages: Arc<ApiState>,
    /// The state needed to enable access control under managed TLS. Clients are not served until
    /// access control is enabled.
    managed: Option<(ManagedTls, Arc<Service>)>,
    stop: watch::Sender<bool>,
    /// The data directory, locked while this value lives.
    directory: DataDir,
    identity: Identity,
    /// The member list that this member received when it was admitted to the cluster.
    named_members: Vec<Identity>,
    /// The Raft index that must be applied before clients are served, or `None` once the member is serving.
    needed_index: Option<u64>,
}

pub(super) enum MemberEvent {
    /// The member has applied enough of the log to serve clients.
    Ready,
    Removed,
    /// The member's store is damaged. The member can safely be replaced, because its peers have a
    /// quorum without it.
    Damaged(String),
    /// The member's cluster is unused, and the host must join another one.
    Superseded(Surrender),
}

impl Member {
    /// Starts the Raft driver, the peer connections and the background tasks.
    ///
    /// # Errors
    ///
    /// [`Failure::Other`]: Raft rejects the recovered state, or a thread cannot be spawned.
    pub(super) fn start(
        config: &MemberConfig,
        metrics: &Arc<ServerMetrics>,
        prepared: PreparedMember,
        thread: &RuntimeThread,
        access: &PeerAccess,
        managed: Option<ManagedTls>,
        reporter: Option<Arc<Reporter>>,
    ) -> Result<Self, Failure> {
        let needed_index = needed_index(&prepared);
        let PreparedMember {
            directory,
            wal,
            recovered,
            store,
            member,
            cluster,
            boot,
            named_members,
        } = prepared;

        let disk = directory.disk();
        let stats: Arc<Stats> = Arc::default();
        let local = access.identify(&directory, &member.clone().into())?;
        let policy = admission_policy(config, &directory, access);
        let members: Vec<_> = store.members().chain(&named_members).cloned().collect();

        let mut start = Start::new(store, &recovered);
        start.keeps_history = config.etcd3.auto_compaction.is_some();
        let handle = start.handle();
        let inputs = start.input_sender();
        let inbox = inbox(inputs.clone(), disk.clone(), to_history_limits(config));
        let known = KnownMembers::new(start.removed_ids());
        let mut peers = peers(&local, &known, thread, &inbox, &disk, &stats);
        peers.set_members(&members);

        let membership = Membership::new(cluster, handle.clone(), local.clone(), known.clone());
        let reports = Reports::new(handle.clone(), local.clone(), reporter.clone());
        if let Some(former) = read_own_record(&directory)?.filter(|own| own.name != member.name) {
            reports.forget(&former.name);
        }
        let keyring = managed.as_ref().map(|managed| MemberKeyring {
            keyring: managed.keyring.clone(),
            disk: disk.clone(),
        });
        let administration = Administration::new(handle.clone(), local.clone())
            .with_keyring(keyring)
            .with_reports(reports.clone())
            .with_etcd3(config.is_etcd3)
            .with_policy(&policy);

        let for_hosts = (managed.as_ref()).map(|own| (own.tls.clone(), administration.clone()));
        let jwt_key = config.etcd3.jwt.as_ref().map(JwtKey::open);
        let jwt_key = jwt_key.and_then(|key| key.inspect_err(|error| warn!("{error}")).ok());
        let service = Service::with_tls(handle.clone(), config.etcd3.limits, jwt_key, for_hosts);
        service.connect_coordinator(&administration);
        let answers = Answers::new(
            local.clone(),
            membership.clone(),
            administration.clone(),
            policy,
        );
        let answers = answers
            .with_static_list(config.cluster_size.map_or(&[], |_| &config.peers))
            .with_presence(managed.is_some().then(|| handle_presence(service.clone())));

        let superseded = OtherClusters::start(
            config, access, &handle, &known, &directory, &member, metrics,
        )?;
        let search = Search::new(config, &local, member.clone().into())?;
        let mut tasks = search.start(&handle, &inbox);
        tasks.spawn(record_members(known.clone(), disk.clone(), cluster));
        tasks.spawn(reports.clone().follow());
        if let Some(reporter) = reporter {
            let own = Peer {
                spec: member.clone().into(),
                cluster,
                access: access.clone(),
            };
            if let Some(check) = StalePeers::new(config, Host::Member(own, handle.clone()))? {
                tasks.spawn(check.run(reporter.clone()));
            }
            tasks.spawn(keep_statuses(reporter, disk.clone()));
        }
        let path = directory.path().to_path_buf();
        tasks.spawn(disk_watch::watch(path, handle.metrics(), inputs));

        let handlers = handlers(inbox, &disk, &handle, answers);
        let listener = Listener::new(local, known, stats.clone(), handlers);
        let save: SaveSnapshot = Arc::new(move |meta, image| write_snapshot(&disk, meta, image));
        let damaged = watch_for_damage(&handle, &membership, start.input_sender());
        let settings = settings(config, cluster, member.id, boot)?;
        let running = start
            .run(settings, recovered, wal, peers, save, thread.runtime())
            .map_err(|error| error.to_string())?;
        access.port.serve(listener.clone());

        let announcing = tokio::spawn(membership.clone().announce(member.clone()));
        let (stop, stopped) = watch::channel(false);
        let policy = connection_policy(config, metrics, stopped);
        let description = describe(config, cluster, &member, access.pages.clone(), stats);

        let (migrated, is_migrated) = watch::channel(false);
        let migrating = migrate_data(
            handle.clone(),
            administration.clone(),
            access.pages.clone(),
            needed_index,
            directory.has_copy(),
        );
        let serving = run_service_tasks(
            service.clone(),
            reports.clone(),
            managed.clone(),
            config.etcd3.auto_compaction,
        );
        tasks.spawn(async move {
            migrating.await;
            migrated.send_replace(true);
            serving.await;
        });

        Ok(Self {
            managed: managed.map(|managed| (managed, service.clone())),
            pages: ApiState::new(service, description, administration, policy),
            running,
            handle,
            listener,
            membership,
            reports,
            tasks,
            damaged,
            superseded,
            announcing: Some(announcing),
            is_migrated,
            stop,
            directory,
            identity: member,
            named_members,
            needed_index: Some(needed_index),
        })
    }

    /// Publishes `state` on the peer port, for hosts that start later. `state` is this host's
    /// progress in migrating from etcd or restoring a backup.
    pub(super) fn follow_takeover(&mut self, state: watch::Receiver<Bytes>) {
        self.membership.takeover = Some(state);
    }

    /// Starts the tasks that publish this member's `-v3-addr` URL and `client_urls` to the cluster.
    ///
    /// `client_urls` is empty if the member has only one network URL, because the member list
    /// already contains that URL.
    pub(super) fn announce_urls(&mut self, v3_url: Option<String>, client_urls: Vec<String>) {
        let service = Service::new(self.handle(), V3Limits::default());
        let id = self.identity.id;
        self.tasks
            .spawn(service.clone().announce_v3_url(id, v3_url));
        self.tasks
            .spawn(service.announce_client_urls(id, client_urls));
    }

    pub(super) fn handle(&self) -> Handle {
        self.handle.clone()
    }

    pub(super) fn reports(&self) -> Arc<Reports> {
        self.reports.clone()
    }

    pub(super) fn client_endpoint(&self) -> Endpoint {
        Endpoint::Member(Port::Client, self.pages.clone())
    }

    pub(super) fn monitoring_endpoint(&self) -> Endpoint {
        Endpoint::Member(Port::Monitoring, self.pages.clone())
    }

    pub(super) fn peer_endpoint(&self) -> Endpoint {
        let pages = PeerPages::Member(self.membership.clone());
        Endpoint::Member(Port::Peer(pages), self.pages.clone())
    }

    /// Waits until the member becomes ready, is removed, is found damaged or is superseded.
    ///
    /// # Errors
    ///
    /// - [`Failure::Directory`]: the data directory has vanished, or was copied from a member that is still running.
    /// - [`Failure::Other`]: the disk failed, the driver stopped, or another member has the same name or address.
    pub(super) async fn next_event(&mut self) -> Result<MemberEvent, Failure> {
        let event = self.wait_for_event().await;
        // If the data directory has vanished, report that instead of any other error. After other
        // errors the daemon may be restarted automatically, and without its data it might then
        // create a new, empty cluster.
        self.handle.metrics().check_log().map_err(|vanished| {
            Failure::Directory(format!(
                "{vanished}. This member has stopped. Put the directory back or restore a backup (etcdctl snapshot \
                 restore). If the other members are healthy, start it with an empty directory and -peers set to one of \
                 them; without -peers it may found a new, empty cluster"
            ))
        })?;
        event
    }

    async fn wait_for_event(&mut self) -> Result<MemberEvent, Failure> {
        loop {
            let needed_index = self.needed_index;
            let applied = async {
                let Some(index) = needed_index else {
                    return std::future::pending().await;
                };
                if self.is_migrated.wait_for(|done| *done).await.is_err() {
                    return Err("the migration of the data stopped unexpectedly".into());
                }
                wait_until_applied(&self.handle, index).await;
                wait_for_name(&self.handle, &self.identity).await;
                match &self.managed {
                    Some((managed, service)) => managed.secure(service).await,
                    None => Ok(()),
                }
            };
            let announced = async {
                match &mut self.announcing {
                    Some(announcing) => announcing.await.unwrap_or(Ok(())),
                    None => std::future::pending().await,
                }
            };

            tokio::select! {
                ended = self.running.ended() => return match ended.map_err(|error| error.to_string())? {
                    End::Removed => Ok(MemberEvent::Removed),
                    End::IsCopy(sentence) => Err(Failure::Directory(sentence)),
                    End::Stopped => Err("the driver stopped unexpectedly".into()),
                },
                secured = applied => {
                    secured?;
                    self.needed_index = None;
                    Note::Standby.remove(&self.directory.disk())?;
                    return Ok(MemberEvent::Ready);
                }
                Some(Ok(damage)) = self.damaged.join_next() => return Ok(MemberEvent::Damaged(damage)),
                Some(Ok(surrender)) = self.superseded.join_next() => return Ok(MemberEvent::Superseded(surrender)),
                announced = announced => {
                    self.announcing = None;
                    announced.map_err(|refusal| refusal.to_string())?;
                }
            }
        }
    }

    /// Transfers leadership before a shutdown, if this member is the leader. Waits a limited time
    /// for a successor.
    pub(super) async fn transfer_leadership(&self, election_timeout: Duration) {
        let me = self.identity.id;
        let leader = || self.handle.applied().raft_status.leader;
        if leader() != Some(me) {
            return;
        }

        // Keep running until a successor is elected, because it needs this member's vote and last
        // log entries.
        let transfer = async {
            while leader().is_none_or(|leader| leader == me) && self.has_linked_voter() {
                self.running.transfer_leadership();
                tokio::time::sleep(APPLIED_INTERVAL).await;
            }
        };
        let limit = (2 * election_timeout).min(TRANSFER_WAIT_MAX);
        if tokio::time::timeout(limit, transfer).await.is_err() {
            warn!("leadership transfer timed out: the other members will hold an election");
        }
    }

    fn has_linked_voter(&self) -> bool {
        let voters = self.handle.applied().configuration.voters.clone();
        let mut voters = voters.into_iter().filter_map(MemberId::new);
        voters.any(|id| self.listener.is_linked(id))
    }

    /// Signals watches, requests and idle connections to end.
    pub(super) fn end_requests(&self) {
        if let Some(announcing) = &self.announcing {
            announcing.abort();
        }
        // Ignore a send error, which only means that there are no connections to stop.
        let _ = self.stop.send(true);
    }

    /// Waits briefly, so that the client that requested this member's removal gets its response before shutdown.
    pub(super) async fn wait_for_last_response(&self) {
        let waiting = self.handle.wait_for_stop_delays();
        let _ = tokio::time::timeout(WITHDRAWAL_WAIT_MAX, waiting).await;
    }

    /// Waits briefly for the lock requests cancelled by [`Member::end_requests`] to delete their keys from the lock queues.
    pub(super) async fn wait_for_withdrawals(&self) {
        let waiting = self.handle.wait_for_stop_delays();
        if tokio::time::timeout(WITHDRAWAL_WAIT_MAX, waiting)
            .await
            .is_err()
        {
            warn!("lock calls not withdrawn in time: their keys may last as long as their leases");
        }
    }

    /// Stops the Raft driver. Call this before [`Member::into_remains`].
    ///
    /// # Errors
    ///
    /// [`Failure::Other`]: the driver had already failed.
    pub(super) async fn stop_driver(&mut self) -> Result<(), Failure> {
        let stopped = self.running.stop().await;
        stopped
            .map(|_| ())
            .map_err(|error| error.to_string().into())
    }

    /// Stops the driver and closes the peer listener. Call this after requests have ended.
    ///
    /// # Errors
    ///
    /// [`Failure::Other`]: the driver had already failed.
    pub(super) async fn stop(mut self) -> Result<(), Failure> {
        let stopped = self.running.stop().await;
        tokio::time::sleep(LAST_MESSAGES_WAIT).await;
        self.listener.close();
        stopped.map_err(|error| error.to_string())?;
        Ok(())
    }

    /// Ends the requests and closes the listener of a removed or damaged member. Returns what the
    /// host needs to rejoin or become a standby. The returned list excludes this member.
    pub(super) fn into_remains(self) -> (DataDir, Identity, MemberList) {
        self.end_requests();
        self.listener.close();

        let mut list = self.membership.member_list();
        if list.members.is_empty() {
            // Fall back to the member list received when joining, because no cluster data has been replicated here yet.
            list.members = self.named_members;
        }
        list.members.retain(|other| other.id != self.identity.id);
        (self.directory, self.identity, list)
    }
}

/// Migrates the member's data if it is of an old cluster version. A member without data first waits for the leader's.
async fn migrate_data(
    handle: Handle,
    administration: Administration,
    pages: Connector,
    needed_index: u64,
    has_copy: bool,
) {
    if migrate::is_needed(&handle) {
        wait_until_applied(&handle, needed_index).await;
        migrate::complete(&administration, &pages, has_copy).await;
    }
}

/// Runs the background tasks of the service, which rely on migrated data.
async fn run_service_tasks(
    service: Arc<Service>,
    reports: Arc<Reports>,
    managed: Option<ManagedTls>,
    auto_compaction: Option<AutoCompaction>,
) {
    let mut tasks = JoinSet::new();
    tasks.spawn(service.clone().follow_withdrawals());
    tasks.spawn(service.clone().follow_dropped_secrets());
    tasks.spawn(service.clone().record_secrets());
    tasks.spawn(service.clone().keep_evicting());
    tasks.spawn(service.clone().keep_forgetting(reports));
    tasks.spawn(service.clone().run_coordinator());
    tasks.spawn(service.clone().serve_turn_watches());
    tasks.spawn(service.clone().relay_check_ins());
    tasks.spawn(service.clone().record_uses());
    if let Some(managed) = managed {
        tasks.spawn(managed.warn_of_roles(service.clone()));
    }
    if let Some(rule) = auto_compaction {
        tasks.spawn(service.clone().compact_automatically(rule));
    }

    while tasks.join_next().await.is_some() {}
}

/// Returns the credentials that this member accepts from joining hosts.
fn admission_policy(
    config: &MemberConfig,
    directory: &DataDir,
    access: &PeerAccess,
) -> AdmissionPolicy {
    // Use the discovery token saved in the data directory, even if `-discovery` now names another.
    let token = directory
        .credentials()
        .and_then(|credentials| credentials.token.clone());
    // An operator revokes that token by turning on managed TLS, or by replacing `-discovery` with a
    // peer secret.
    let is_revoked =
        config.managed.is_on || config.discovery.is_none() && !access.secrets.current().is_empty();
    AdmissionPolicy {
        secrets: access.secrets.clone(),
        token: token.filter(|_| !is_revoked),
        allowed_names: config.peer_allowed_names.clone(),
        is_open: config.peer_open_join,
        is_open_to_public: config.peer_open_join
            && super::audiences::of_peers(config).is_none_or(|audience| audience.resolve()),
    }
}

/// Saves the member list whenever it changes, so that a member with a damaged log can still find its peers.
async fn record_members(known: Arc<KnownMembers>, disk: RealDisk, cluster: ClusterId) {
    let mut members = known.members();
    loop {
        let list = members.borrow_and_update().clone();
        let disk = disk.clone();
        // Skip an empty list, which only means that no cluster data has arrived yet.
        if !list.is_empty() {
            let kept = spawn_blocking(move || keep_members(&disk, cluster, &list)).await;
            if let Ok(Err(error)) = kept {
                warn!(%error, "members not recorded beside the log");
            }
        }
        if members.changed().await.is_err() {
            return;
        }
    }
}

fn handlers(inbox: Inbox, disk: &RealDisk, handle: &Handle, answers: Answers) -> Handlers {
    Handlers {
        inbox,
        receive: snapshot_files::receive_to(disk.clone()),
        is_leader: is_leader(handle.clone()),
        leader: current_leader(handle.clone()),
        answer: answers.into_handler(),
    }
}

fn peers(
    local: &Local,
    known: &Arc<KnownMembers>,
    thread: &RuntimeThread,
    inbox: &Inbox,
    disk: &RealDisk,
    stats: &Arc<Stats>,
) -> Peers {
    let open = snapshot_files::open_from(disk.clone());
    Peers::new(
        local.clone(),
        known.clone(),
        thread.runtime().clone(),
        inbox.clone(),
        open,
        stats.clone(),
    )
}

/// Returns the handler for the requests that followers send to the leader about worker liveness. A
/// request either lists the workers that have checked in, or asks whether a worker has stopped
/// checking in.
fn handle_presence(service: Arc<Service>) -> PresenceHandler {
    Arc::new(move |request| service.handle_presence(request))
}

fn is_leader(handle: Handle) -> IsLeader {
    Arc::new(move |id, term| {
        let status = handle.applied().raft_status;
        status.term == term && status.leader == Some(id)
    })
}

fn current_leader(handle: Handle) -> CurrentLeader {
    Arc::new(move || handle.applied().raft_status.leader)
}

fn settings(
    config: &MemberConfig,
    cluster: ClusterId,
    id: MemberId,
    boot: u32,
) -> Result<Settings, StorageError> {
    let mut settings = Settings::new(cluster, id, boot)
        .with_timing(config.heartbeat_interval, config.election_timeout);
    settings.snapshot_every = config.snapshot_count;
    settings.store_bytes_max = config.quota_bytes;
    settings.capacity = memory_limit::read().map(memory_limit::largest_quota);
    settings.first_number = random_number()? >> 25;
    Ok(settings)
}

fn describe(
    config: &MemberConfig,
    cluster: ClusterId,
    member: &Identity,
    tls: Connector,
    traffic: Arc<Stats>,
) -> MemberDescription {
    let is_one_name =
        config.has_shared_name() && config.cluster_size.is_some() && config.peers.len() == 1;
    MemberDescription {
        shared_name: if is_one_name {
            config.list_peer_names().next()
        } else {
            None
        },
        id: member.id,
        cluster,
        name: member.name.clone(),
        client_url: member.client_url.clone(),
        tls,
        started: Timestamp::now(),
        traffic,
        console_edits: config.console == Console::Edit,
    }
}

/// Returns the log index that must be applied before clients are served.
fn needed_index(prepared: &PreparedMember) -> u64 {
    let recovered = &prepared.recovered;
    let last = recovered.entries.last().map_or(0, |entry| entry.index);
    let is_single_voter = recovered.snapshot.configuration.voters == [prepared.member.id.get()];
    let has_changed = recovered
        .entries
        .iter()
        .any(|entry| entry.kind == EntryKind::Membership);

    // All entries of a sole voter are committed, even if its saved commit index lags behind.
    let known = if is_single_voter && !has_changed {
        last
    } else {
        recovered.hard_state.commit
    };
    // Return at least 1, so that a member without data waits for the leader's snapshot.
    known.max(recovered.snapshot.index).max(1)
}

/// Waits until the entry `index` is applied here, and a majority of the cluster's initial voters has joined.
async fn wait_until_applied(handle: &Handle, index: u64) {
    while handle.applied().raft_index < index {
        tokio::time::sleep(APPLIED_INTERVAL).await;
    }

    let mut reported = String::new();
    while let Some(missing) = list_missing_voters(handle) {
        if missing != reported {
            info!(missing, "waiting for a majority of the members to join");
            systemd::status(&format!(
                "waiting for a majority to join; missing: {missing}"
            ));
            reported = missing;
        }
        tokio::time::sleep(FORMING_INTERVAL).await;
    }
}

/// Waits until the cluster has recorded this member's new name, if the member was renamed.
///
/// Call this before serving clients. Local programs look up drains by the new name, and would miss
/// a drain that is still stored under the old name.
async fn wait_for_name(handle: &Handle, own: &Identity) {
    let is_pending = || {
        (handle.applied().store.member(own.id)).is_some_and(|recorded| recorded.name != own.name)
    };
    if is_pending() {
        systemd::status("waiting for a leader, to record the new name");
    }
    while is_pending() {
        tokio::time::sleep(FORMING_INTERVAL).await;
    }
}

/// Lists the peer URLs of the initial voters that have not joined. Returns `None` once the cluster has formed.
fn list_missing_voters(handle: &Handle) -> Option<String> {
    let store = &handle.applied().store;
    let voters = store.join_permits().filter(|permit| !permit.is_learner);
    let urls = voters.filter_map(|permit| permit.peer_urls.first().map(String::as_str));
    store
        .is_forming()
        .then(|| urls.collect::<Vec<_>>().join(", "))
}
