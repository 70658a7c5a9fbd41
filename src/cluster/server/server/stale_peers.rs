//! Checks that this host's `-peers` or discovery URL would still lead a new host to the cluster.
//!
//! A running host needs neither, because it knows the members. Without this check, the first sign of outdated user-data
//! would be a replacement that never joins. The same task keeps the registrations of a discovery token current.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

use oxetcd_base::cluster::{Address, ClusterId, Member, MemberSpec, peer_address};
use oxetcd_base::util::tick::wait_for_tick;
use oxetcd_fleet::report::own::Reporter;
use oxetcd_lifecycle::bootstrap::{TokenDirectory, TokenError};
use oxetcd_lifecycle::membership::PeerAccess;
use oxetcd_lifecycle::membership::probe::{PeerState, probe, throwaway_identity};
use oxetcd_replication::consensus::{Handle, Role};
use oxetcd_system::config::MemberConfig;
use oxetcd_system::host::Failure;
use oxetcd_system::net::names;

use super::proxy::leads_to_cluster;
use crate::http::proxy::Upstream;

/// The interval between checks after a failed one, and the delay after a change of the members.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The interval between checks while they pass and the members stay the same.
const INTERVAL: Duration = Duration::from_secs(60);

/// The number of consecutive failed checks that are reported. A single lookup may fail without a fault.
const FAILURES_MIN: u32 = 3;

/// The check of one host.
pub(super) struct StalePeers {
    peers: Vec<Address>,
    tokens: Option<TokenDirectory>,
    host: Host,
}

/// The checking host, with its knowledge of the cluster.
pub(super) enum Host {
    Member(Peer, Handle),
    /// A standby, which knows only the leader.
    Standby(Peer, watch::Receiver<Option<Member>>),
    Worker(Arc<Upstream>),
}

/// A host with a peer port.
pub(super) struct Peer {
    pub(super) spec: MemberSpec,
    pub(super) cluster: ClusterId,
    pub(super) access: PeerAccess,
}

impl StalePeers {
    /// Prepares the check. Returns `None` if the options name no other host, or are etcd's, which apply to one start only.
    ///
    /// # Errors
    ///
    /// [`Failure::Options`]: a CA file for the discovery service cannot be read.
    pub(super) fn new(config: &MemberConfig, host: Host) -> Result<Option<Self>, Failure> {
        if config.is_etcd3 || config.peers.is_empty() && config.discovery.is_none() {
            return Ok(None);
        }
        Ok(Some(Self {
            peers: config.peers.clone(),
            tokens: super::tls::token_directory(config)?,
            host,
        }))
    }

    /// Repeats the check, and keeps its result in this host's report. Never returns.
    pub(super) async fn run(self, reporter: Arc<Reporter>) {
        let mut failures = 0_u32;
        let mut passed: Option<(Instant, Vec<Address>)> = None;

        // Let the start finish first, which registers this host.
        wait_for_tick(RETRY_INTERVAL).await;
        loop {
            wait_for_tick(RETRY_INTERVAL).await;
            let members = self.host.list_members();
            let is_fresh =
                |(time, known): &(Instant, _)| time.elapsed() < INTERVAL && *known == members;
            if members.is_empty() || passed.as_ref().is_some_and(is_fresh) {
                continue;
            }

            let Some(reason) = self.find_fault(&members).await else {
                if failures >= FAILURES_MIN {
                    info!("the options of this host lead to the cluster again");
                }
                failures = 0;
                passed = Some((Instant::now(), members));
                reporter.set_stale_peers(None);
                continue;
            };

            passed = None;
            failures = failures.saturating_add(1);
            if failures == FAILURES_MIN {
                warn!(
                    reason,
                    "a new host with these options would not find the cluster"
                );
            }
            if failures >= FAILURES_MIN {
                reporter.set_stale_peers(Some(reason));
            }
        }
    }

    /// Returns why neither the discovery token nor the peers lead to the cluster. A new host needs only one of them.
    async fn find_fault(&self, members: &[Address]) -> Option<String> {
        let mut reasons = Vec::new();
        if let Some(tokens) = &self.tokens {
            let url = tokens.url().to_redacted();
            match self.list_registered(tokens, members).await {
                Ok(registered) if self.has_member(&registered, members).await => return None,
                Ok(_) => reasons.push(format!("no member is registered at {url}")),
                Err(error) => reasons.push(format!(
                    "{url}: {}",
                    tokens.url().redact(&error.to_string())
                )),
            }
        }

        if !self.peers.is_empty() {
            if self.has_member(&self.peers, members).await {
                return None;
            }
            let peers = Vec::from_iter(self.peers.iter().map(Address::to_string));
            reasons.push(format!("no member is at its peers {}", peers.join(", ")));
        }
        Some(reasons.join("; "))
    }

    /// Lists the addresses that the token has. Restores this host's own, and as the leader removes those that are gone.
    async fn list_registered(
        &self,
        tokens: &TokenDirectory,
        members: &[Address],
    ) -> Result<Vec<Address>, TokenError> {
        let listed = match &self.host {
            Host::Member(own, _) | Host::Standby(own, _) => tokens.list_repaired(&own.spec).await?,
            Host::Worker(_) => tokens.list_all().await?,
        };

        if self.host.is_leader() {
            tokens.remove_gone(&listed, members).await;
        }
        Ok(listed.into_iter().map(|entry| entry.address).collect())
    }

    /// Returns whether one of `addresses` leads to the cluster. A member that is down counts, because other checks name it.
    async fn has_member(&self, addresses: &[Address], members: &[Address]) -> bool {
        let lookups = join_all(addresses.iter().map(names::pin_all)).await;
        let hosts = Vec::from_iter(lookups.into_iter().flatten().flatten());
        let is_member = |address: &Address| {
            members
                .iter()
                .any(|member| member.is_same_endpoint(address))
        };
        if addresses.iter().chain(&hosts).any(is_member) {
            return true;
        }

        // An address may also be another one of a member, or that of a standby or a balancer.
        let probes = hosts
            .iter()
            .map(|address| self.host.reaches_cluster(address));
        join_all(probes).await.contains(&true)
    }
}

impl Host {
    /// Lists the members' addresses that a host of this kind could join at. The list is empty while it is unknown.
    fn list_members(&self) -> Vec<Address> {
        let to_address = |member: &Member| peer_address(&member.peer_url).ok();
        match self {
            Self::Member(_, handle) => handle
                .applied()
                .store
                .members()
                .filter_map(to_address)
                .collect(),
            Self::Standby(_, leader) => leader.borrow().iter().filter_map(to_address).collect(),
            Self::Worker(upstream) if upstream.route.borrow().fault.is_some() => Vec::new(),
            Self::Worker(upstream) => {
                let ports = upstream.member_ports.borrow();
                ports.iter().map(|port| port.address.clone()).collect()
            }
        }
    }

    fn is_leader(&self) -> bool {
        matches!(self, Self::Member(_, handle) if handle.applied().raft_status.role == Role::Leader)
    }

    async fn reaches_cluster(&self, address: &Address) -> bool {
        let own = match self {
            Self::Member(own, _) | Self::Standby(own, _) => own,
            Self::Worker(upstream) => return leads_to_cluster(upstream, address).await,
        };
        let Ok(local) = throwaway_identity(&own.access, &own.spec) else {
            return false;
        };

        let state = probe(&local, address).await;
        state == PeerState::Member(own.cluster) || state == PeerState::Standby
    }
}
