//! The etcd server: binds its ports, starts a member or a standby, and runs until it is stopped.
//!
//! A server may switch between member and standby many times. Its ports stay open, and only their
//! handlers change.
//!
//! - `member` and [`standby`] implement the two roles.
//! - `rejoin` gives up an unused cluster for another one.
//! - `ports` manages the listening sockets.
//! - `port_setup` configures the ports.
//! - `embedded` runs a member without ports.
//! - [`daemon`] adds signal handling and systemd notifications.

pub(crate) mod audiences;
pub(crate) mod daemon;
mod damage;
mod disk_watch;
mod dry_run;
mod embedded;
mod exposure;
mod forwarding;
mod inbox;
mod managed;
mod member;
mod monitoring;
mod moved_members;
mod other_clusters;
mod other_etcd;
mod port_setup;
mod ports;
mod program;
mod proxy;
mod rejoin;
mod reporting;
mod stale_peers;
pub(crate) mod standby;
mod tls;
mod unix_socket;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::{info, warn};

use oxetcd_base::cluster::Member as Identity;
use oxetcd_fleet::report;
use oxetcd_fleet::report::own::Reporter;
use oxetcd_lifecycle::bootstrap::local::to_history_limits;
use oxetcd_lifecycle::bootstrap::{
    self, Contacts, JointRestore, PreparedMember, PreparedStandby, Started, Takeover,
    retire_etcd_files,
};
use oxetcd_replication::consensus;
use oxetcd_replication::transport::timeouts;
use oxetcd_system::config::MemberConfig;
use oxetcd_system::host::Failure;
use oxetcd_system::host::systemd::{self, Sockets};
use oxetcd_system::net::RuntimeThread;

use crate::http::{self, ClientThreads, Endpoint, ServerMetrics};
pub(crate) use embedded::Embedded;
use exposure::warn_of_public_ports;
use member::{Member, MemberEvent};
use port_setup::{connection_policy, log_addresses, reserve_ports, warn_if_closed};
pub(crate) use ports::Port;
pub use program::main;
use stale_peers::{Host, Peer, StalePeers};
use standby::Standby;
pub(crate) use tls::Tls;

/// A running daemon, which owns the listening ports and acts as either a member or a standby.
pub struct Server {
    config: MemberConfig,
    client: Port,
    /// The advertised URL of the `-v3-addr` listener, if there is one.
    v3_url: Option<String>,
    peer: Port,
    /// The port of `-metrics-addr`, if that option is set.
    monitoring: Option<Port>,
    metrics: Arc<ServerMetrics>,
    reporter: Arc<Reporter>,
    /// The dedicated thread that serves the peer port and the connections to peers.
    thread: RuntimeThread,
    tls: Tls,
    /// The task that renews the registration with the discovery service.
    registering: Option<JoinHandle<()>>,
    /// This server's state in a migration from etcd, if it replaces an etcd member.
    takeover: Option<Takeover>,
    /// Keeps the connections open that were accepted since an unused cluster was given up.
    rejoining: Option<watch::Sender<bool>>,
    role: Role,
    condition: watch::Sender<Condition>,
}

/// The state of a server, as reported to the service manager.
#[derive(Clone)]
pub enum Condition {
    /// The server does not serve clients yet.
    Starting,
    /// A member that serves clients.
    Member(consensus::Handle),
    /// A standby. The channel holds the leader that the standby currently knows, if any.
    Standby(watch::Receiver<Option<Identity>>),
}

enum Role {
    Member(Box<Member>),
    Standby(Box<Standby>),
    /// A standby that was admitted as a member. It keeps redirecting clients until it has received the cluster's data.
    Joining(Box<Member>, Box<Standby>),
    /// A member that was removed permanently. As in etcd 3, the server stops instead of becoming a standby.
    Removed(Box<Member>),
    /// No role, because a role change has failed, for example from standby to member. The server
    /// stops.
    None,
}

impl Server {
    /// Binds the ports, opens the data directory, and starts a member or a standby. The client port accepts connections only
    /// once this host has the cluster's data or can redirect clients.
    ///
    /// # Errors
    ///
    /// [`Failure`]: a TLS file is not valid, a port cannot be bound, or [`bootstrap::start_host`] fails.
    pub async fn start(mut config: MemberConfig, sockets: Sockets) -> Result<Self, Failure> {
        timeouts::configure(config.election_timeout);
        if config.proxy.is_some() {
            return Err(Failure::Options(
                "-proxy is set, and a proxy never becomes a member".to_owned(),
            ));
        }

        port_setup::check_listed_address(&config)?;
        let mut takeover = Takeover::open(&mut config).await?;
        let mut restore = JointRestore::open(&mut config)?;
        let tls = Tls::open(&config)?;

        let not_started = |error| format!("cannot start a thread: {error}");
        let thread = RuntimeThread::start("peers").map_err(not_started)?;
        let lanes = Some(Arc::new(ClientThreads::start().map_err(not_started)?));
        let (client, mut peer) = reserve_ports(&config, sockets, &tls, &thread, lanes).await?;
        let mut client = client.with_sockets(&config)?;

        let reporter = reporting::open(&config, &tls, report::Role::Member);
        client.options.reporter = Some(reporter.clone());
        let urls = (client.url(&config.client)?, peer.url(&config.peer)?);
        log_addresses(&config, &urls);
        let v3_url = client.reserve_v3(&config).await?;

        warn_if_closed(&config, &tls);
        monitoring::log_lowered_quota(&config);
        let metrics = monitoring::measure(&config, &tls, &[("client", &client), ("peer", &peer)]);

        // Keep `_starting` alive until this function returns. Dropping it closes the monitoring connections that were
        // accepted during startup.
        let (_starting, stopped) = watch::channel(false);
        let policy = connection_policy(&config, &metrics, stopped);
        let monitoring = monitoring::open_port(&config, &tls, http::starting(policy)).await?;

        let tokens = tls::token_directory(&config)?;
        let (stop, stopped) = watch::channel(false);
        let mut taken_over = None;
        if let Some(takeover) = &mut takeover {
            let policy = connection_policy(&config, &metrics, stopped.clone());
            peer.show(http::taking_over(policy, takeover.subscribe()))?;
            taken_over = takeover.run(&config, urls.clone(), &tls.access).await?;
        } else if let Some(restore) = &mut restore {
            let policy = connection_policy(&config, &metrics, stopped.clone());
            peer.show(http::taking_over(policy, restore.subscribe()))?;
            taken_over = restore.run(&config, urls.clone(), &tls.access).await?;
        }

        let started = if let Some(started) = taken_over {
            started
        } else {
            let starting = bootstrap::start_host(&config, urls, &tls.access, tokens.as_ref(), &[]);
            let mut starting = std::pin::pin!(starting);
            tokio::select! {
                started = &mut starting => started?,
                () = tls.access.port.joining() => {
                    // Open the peer port now, because the leader checks that a host responds before admitting it.
                    peer.show(Endpoint::joining(connection_policy(&config, &metrics, stopped.clone())))?;
                    starting.await?
                }
            }
        };

        let registering = tokens.map(|tokens| {
            let (spec, id) = started.spec();
            tokio::spawn(async move { tokens.keep_registered(&spec, id).await })
        });
        let mut server = Self {
            config,
            client,
            v3_url,
            peer,
            monitoring,
            metrics,
            reporter,
            thread,
            tls,
            registering,
            takeover,
            rejoining: None,
            role: Role::None,
            condition: watch::Sender::new(Condition::Starting),
        };

        match started {
            Started::Member(prepared) => {
                // A member with a valid copy migrates, and may wait for the other members without a time limit.
                if prepared.directory.has_copy() {
                    let policy = connection_policy(&server.config, &server.metrics, stopped);
                    server.client.show_at_socket(http::migrating(policy))?;
                }

                let mut member = server.start_member(*prepared)?;
                if let Some(takeover) = &server.takeover {
                    member.follow_takeover(takeover.subscribe());
                } else if let Some(restore) = &restore {
                    member.follow_takeover(restore.subscribe());
                }
                server.peer.show(member.peer_endpoint())?;
                server.role = Role::Member(Box::new(member));
                while server.is_starting() {
                    server.step().await?;
                }
                if matches!(server.role, Role::Removed(_)) {
                    return Err(Failure::Directory(describe_removal(&server.config)));
                }
            }
            Started::Standby(prepared) => server.stand_by(prepared)?,
        }

        // Close the connections that the peer port accepted while this host was joining.
        drop(stop);
        Ok(server)
    }

    /// Returns a shared handle for reloading the server's certificates and secrets.
    pub fn tls(&self) -> Tls {
        self.tls.clone()
    }

    /// Subscribes to the server's state (starting, member or standby), for reporting to the service
    /// manager.
    pub fn condition(&self) -> watch::Receiver<Condition> {
        self.condition.subscribe()
    }

    /// Serves until `shutdown` completes, then transfers leadership, ends watches and requests, and closes the ports.
    ///
    /// # Errors
    ///
    /// [`Failure`]: the member or the standby failed.
    pub async fn run(
        mut self,
        shutdown: impl Future<Output = &'static str>,
    ) -> Result<(), Failure> {
        let mut shutdown = std::pin::pin!(shutdown);
        while !matches!(self.role, Role::Removed(_)) {
            tokio::select! {
                stepped = self.step() => stepped?,
                signal = &mut shutdown => {
                    info!("{signal}: stopping");
                    reporting::report_power_off(&self.reporter, self.send_report()).await;
                    break;
                }
            }
        }

        if let Some(registering) = &self.registering {
            registering.abort();
        }

        // If this member was removed from the cluster, keep its `Member` value alive until the
        // shutdown is complete. Dropping the value would unlock the data directory.
        let mut removed = None;
        let member = match self.role {
            Role::Member(member) => Some(member),
            Role::Joining(member, standby) => {
                standby.end_requests();
                Some(member)
            }
            Role::Standby(standby) => {
                standby.end_requests();
                None
            }
            // If this process has never seen a leader, the member was already removed when it
            // started. Report that as a startup error.
            Role::Removed(member) if member.handle().metrics().leader_changes.get() == 0 => {
                return Err(Failure::Directory(describe_removal(&self.config)));
            }
            Role::Removed(member) => {
                warn!("{}", describe_removal(&self.config));
                systemd::stopping("removed from the cluster");
                member.wait_for_last_response().await;
                member.end_requests();
                removed = Some(member);
                None
            }
            Role::None => None,
        };

        if let Some(member) = &member {
            member
                .transfer_leadership(self.config.election_timeout)
                .await;
            member.end_requests();
        }

        if let Some(monitoring) = self.monitoring {
            monitoring.close().await;
        }
        if let Some(member) = &member {
            member.wait_for_withdrawals().await;
        }
        self.client.close().await;
        self.peer.close().await;

        let stopped = match member {
            Some(member) => member.stop().await,
            None => Ok(()),
        };
        drop(removed);
        info!("stopped");
        stopped
    }

    /// Returns a future that delivers this host's current report to the members.
    fn send_report(&self) -> impl Future<Output = ()> + use<> {
        let (reports, leader) = match &self.role {
            Role::Member(member) | Role::Joining(member, _) => (Some(member.reports()), None),
            Role::Standby(standby) => (None, standby.leader().borrow().clone()),
            Role::Removed(_) | Role::None => (None, None),
        };
        let (reporter, tls) = (self.reporter.clone(), self.tls.access.pages.clone());

        async move {
            match reports {
                Some(reports) => reports.share_own_report().await,
                None => reporting::send_as_standby(&reporter, &tls, leader).await,
            }
        }
    }

    fn is_starting(&self) -> bool {
        matches!(self.role, Role::Member(_))
            && matches!(*self.condition.borrow(), Condition::Starting)
    }

    /// Waits for the next role change and carries it out. Not cancel safe: after cancellation the server can only be stopped.
    async fn step(&mut self) -> Result<(), Failure> {
        match &mut self.role {
            Role::Member(member) | Role::Joining(member, _) => match member.next_event().await? {
                MemberEvent::Ready => self.serve_clients(),
                MemberEvent::Removed => self.leave(),
                MemberEvent::Damaged(damage) => self.heal(&damage).await,
                MemberEvent::Superseded(surrender) => Box::pin(self.rejoin(surrender)).await,
            },
            Role::Standby(standby) => {
                let prepared = standby.wait_for_seat().await?;
                let member = self.start_member(prepared)?;
                self.peer.show(member.peer_endpoint())?;
                if let Role::Standby(standby) = std::mem::replace(&mut self.role, Role::None) {
                    self.role = Role::Joining(Box::new(member), standby);
                }
                Ok(())
            }
            Role::Removed(_) | Role::None => {
                Err("the server is neither a member nor a standby".into())
            }
        }
    }

    fn start_member(&self, prepared: PreparedMember) -> Result<Member, Failure> {
        if managed::is_recorded(&prepared) {
            managed::check_kept(&self.config)?;
        }

        let access = &self.tls.access;
        let managed = self.tls.managed.clone();
        self.reporter
            .identify(&prepared.member.name, report::Role::Member);
        Member::start(
            &self.config,
            &self.metrics,
            prepared,
            &self.thread,
            access,
            managed,
            Some(self.reporter.clone()),
        )
    }

    /// Starts serving clients. Called once the member reports `MemberEvent::Ready`.
    fn serve_clients(&mut self) -> Result<(), Failure> {
        // Check the TLS options again, because a new member learns only now whether the cluster uses managed TLS.
        if let Role::Member(member) | Role::Joining(member, _) = &self.role
            && member.handle().applied().store.hosts().is_managed
        {
            managed::check_kept(&self.config)?;
            managed::warn_if_declined(&self.config);
        }

        if let Some(takeover) = &mut self.takeover {
            takeover.complete()?;
            if let Role::Member(member) = &self.role
                && let Some(advice) = daemon::describe_absent(&member.handle().applied().store)
            {
                warn!("{advice}");
            }
        }
        retire_etcd_files(&self.config);

        self.role = match std::mem::replace(&mut self.role, Role::None) {
            Role::Member(member) => {
                self.client.show(member.client_endpoint())?;
                monitoring::show(&mut self.monitoring, member.monitoring_endpoint())?;
                Role::Member(member)
            }
            Role::Joining(member, standby) => {
                self.client.show(member.client_endpoint())?;
                monitoring::show(&mut self.monitoring, member.monitoring_endpoint())?;
                standby.end_requests();
                Role::Member(member)
            }
            other @ (Role::Standby(_) | Role::Removed(_) | Role::None) => other,
        };

        if let Role::Member(member) = &mut self.role {
            member.announce_urls(self.v3_url.clone(), self.config.etcd3.client_urls.clone());
            warn_of_public_ports(&self.config, Some(&member.handle().applied().store));
            let condition = Condition::Member(member.handle());
            self.condition.send_replace(condition);
        }
        self.rejoining = None;
        info!("serving clients");
        Ok(())
    }

    /// Turns a removed member into a standby, and moves its data into a subdirectory. In a cluster
    /// formed from etcd 3's options or data, the member stops instead.
    fn leave(&mut self) -> Result<(), Failure> {
        let member = match std::mem::replace(&mut self.role, Role::None) {
            Role::Member(member) => member,
            Role::Joining(member, standby) => {
                standby.end_requests();
                member
            }
            Role::Standby(_) | Role::Removed(_) | Role::None => return Ok(()),
        };

        if member.handle().applied().store.is_etcd3() {
            // Stop and leave the data in place, as etcd 3 does.
            self.role = Role::Removed(member);
            return Ok(());
        }

        let (directory, identity, list) = member.into_remains();
        info!(name = %identity.name, "removed from the cluster: becoming a standby");
        let limits = to_history_limits(&self.config);
        let contacts = Contacts {
            access: self.tls.access.clone(),
            peers: self.config.peers.clone(),
        };
        let prepared = PreparedStandby::new(directory, identity.into(), list, contacts, limits)?;
        self.stand_by(Box::new(prepared))
    }

    /// Replaces this member after its data was found to be damaged. The host rejoins with a new
    /// identity, and fetches all data from its peers. Clients are redirected meanwhile.
    async fn heal(&mut self, damage: &str) -> Result<(), Failure> {
        let (Role::Member(mut member) | Role::Joining(mut member, _)) =
            std::mem::replace(&mut self.role, Role::None)
        else {
            return Ok(());
        };

        member.end_requests();
        member.stop_driver().await?;
        let (directory, identity, list) = member.into_remains();

        let (stop, stopped) = watch::channel(false);
        let policy = connection_policy(&self.config, &self.metrics, stopped);
        let port = &self.tls.access.port;
        let standby = Standby::of_damaged(identity.name.clone(), &list, port, policy, stop);
        self.show_standby(&standby)?;

        let contacts = Contacts {
            access: self.tls.access.clone(),
            peers: self.config.peers.clone(),
        };
        let limits = to_history_limits(&self.config);
        let damage = (damage, Duration::MAX);
        let healed = bootstrap::heal(directory, damage, identity.into(), &contacts, limits);
        match healed.await? {
            Started::Standby(prepared) => self.stand_by(prepared),
            Started::Member(prepared) => {
                let member = self.start_member(*prepared)?;
                self.peer.show(member.peer_endpoint())?;
                self.role = Role::Joining(Box::new(member), Box::new(standby));
                Ok(())
            }
        }
    }

    fn stand_by(&mut self, prepared: Box<PreparedStandby>) -> Result<(), Failure> {
        let (stop, stopped) = watch::channel(false);
        self.reporter
            .identify(&prepared.spec.name, report::Role::Standby);
        let mut ended = stopped.clone();
        let own = Peer {
            spec: prepared.spec.clone(),
            cluster: prepared.members.cluster,
            access: self.tls.access.clone(),
        };
        let standby = Standby::new(
            prepared,
            connection_policy(&self.config, &self.metrics, stopped),
            stop,
        );
        self.show_standby(&standby)?;
        warn_of_public_ports(&self.config, None);

        let reporter = self.reporter.clone();
        let tls = self.tls.access.pages.clone();
        let check = StalePeers::new(&self.config, Host::Standby(own, standby.leader()))?;
        let checking = join_all(check.map(|check| check.run(reporter.clone())));
        let reporting = reporting::report_as_standby(reporter, tls, standby.leader());
        tokio::spawn(async move {
            tokio::select! {
                _ = ended.wait_for(|&stop| stop) => {}
                _ = join(reporting, checking) => {}
            }
        });

        self.role = Role::Standby(Box::new(standby));
        Ok(())
    }

    /// Switches the ports to standby mode, which redirects most client requests to the leader.
    /// Requests that cannot be redirected, such as gRPC calls, are proxied.
    fn show_standby(&mut self, standby: &Standby) -> Result<(), Failure> {
        forwarding::start(&self.config, &self.tls, &standby.pages, standby.leader());
        self.client.show(standby.client_endpoint())?;
        self.peer.show(standby.peer_endpoint())?;
        monitoring::show(&mut self.monitoring, standby.monitoring_endpoint())?;
        self.condition
            .send_replace(Condition::Standby(standby.leader()));
        self.rejoining = None;
        Ok(())
    }
}

fn describe_removal(config: &MemberConfig) -> String {
    format!(
        "this member was removed from its cluster. To use the host again, empty {}, run etcdctl member add on a member's \
         host, and start with the options that it prints",
        config.data_root.display()
    )
}
