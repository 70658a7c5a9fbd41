//! Maintains the *route* of a worker or standby: the member to which it forwards requests, followed
//! by the other members in failover order.
//!
//! The tracker discovers the members, polls the member in use, and saves the member list for the
//! next start.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use oxetcd_base::cluster::{Address, ClusterId, Member};
use oxetcd_base::util::backoff::jitter;
use oxetcd_lifecycle::bootstrap::TokenDirectory;
use oxetcd_replication::wal::{DataDir, Note};
use oxetcd_system::config::MemberConfig;
use oxetcd_system::host::Failure;
use oxetcd_system::net::liveness::Freshness;
use oxetcd_system::net::names;
use oxetcd_system::net::tls::Connector;

use super::placement::Placement;
use super::poll::{Polled, Poller, parse_urls};
use super::search::{NoRoute, Search};
use crate::http::proxy::{Departure, Route, Upstream};
use crate::server::reporting::WorkerReports;

/// Upper bound on both the polling interval and the poll timeout for a healthy member.
const INTERVAL_MAX: Duration = Duration::from_secs(2);

/// The interval between checks while no member is healthy, or after a lost connection or failover.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The minimum interval between polls of the `-peers` addresses while the known members are
/// reachable but unhealthy. These polls are rate-limited because each opens new connections.
const PEERS_INTERVAL: Duration = Duration::from_secs(10);

/// The time that a worker waits for its current member to recover before switching to another,
/// healthy member. The wait avoids needless failovers after a stall or an election, when all
/// members recover at about the same time.
const LAST_CHANCE: Duration = Duration::from_millis(250);

/// Maximum time for which requests are paused while the proxy switches back to its preferred
/// member.
const MOVE_TIME_MAX: Duration = Duration::from_millis(500);

/// Minimum timeout for connecting to or checking a member. The actual timeout is the longer of this
/// and five election timeouts.
const TIME_LIMIT_MIN: Duration = Duration::from_secs(2);

/// The format version of the member list saved in the data directory.
const RECORD_VERSION: u64 = 1;

/// The background task that chooses the member to which a worker or standby forwards requests.
pub(in crate::server) struct Tracker {
    pub(in crate::server) upstream: Arc<Upstream>,
    /// The directory in which a worker saves the member list. `None` on a standby, where the
    /// `standby` module saves the list instead.
    directory: Option<DataDir>,
    peers: Vec<Address>,
    /// On a standby, the current leader, which is polled instead of `peers`. `None` on a worker.
    leader: Option<watch::Receiver<Option<Member>>>,
    tokens: Option<TokenDirectory>,
    has_tls: bool,
    /// A checksum of `-peers` and `-discovery`. A member list saved with a different checksum is
    /// ignored.
    sources: u32,
    recorded: Value,
    /// Whether this process has reached its cluster since it started. If so, it refuses other
    /// clusters, such as an empty one that a reinstalled host has founded. A cluster created by a
    /// recovery or restore is still accepted.
    is_pinned: bool,
    /// Whether the last check found a healthy member.
    is_healthy: bool,
    placement: Placement,
    /// The last poll response from the member that currently receives the forwarded requests.
    last: Option<Polled>,
    /// The time when a healthy member was last found, or a poll of the `-peers` addresses was last
    /// due. The next poll is due `PEERS_INTERVAL` later.
    ///
    /// This rate limit does not apply before the cluster is first reached, or while no known member
    /// seems to be running.
    members_verified: Instant,
    /// The reason why this worker's enrolment failed, if it did. When no member is usable, the
    /// tracker reports this reason instead of its own error.
    pub(super) refusal: Option<watch::Receiver<Option<String>>>,
    /// The sender of the worker's status reports. `None` on a standby, which reports to the
    /// leader's peer port instead.
    pub(super) reports: Option<Arc<WorkerReports>>,
}

impl Tracker {
    /// Creates a worker's tracker. It starts from the member list that the previous run saved, if
    /// any.
    pub(super) fn new(
        config: &MemberConfig,
        directory: DataDir,
        tls: Connector,
    ) -> Result<Self, Failure> {
        let sources = config.peers.iter().map(Address::to_string);
        let sources: String = sources
            .chain(config.discovery.iter().map(|url| url.path.clone()))
            .collect();
        let sources = crc32c::crc32c(sources.as_bytes());

        let recorded = Note::Members.load(&directory.disk())?.unwrap_or_default();
        let recorded = serde_json::from_slice::<Value>(&recorded).ok();
        let is_valid = |record: &Value| {
            let has_same_sources = record["sources"] == sources;
            record["proxy"] == RECORD_VERSION && has_same_sources && !config.force
        };
        let recorded = recorded.filter(is_valid).unwrap_or_default();

        let route = Route {
            cluster: recorded["cluster"].as_str().unwrap_or_default().to_owned(),
            members: parse_urls(&recorded["clientURLs"]),
            ..Route::default()
        };
        Ok(Self {
            upstream: open_upstream(config, route, tls),
            directory: Some(directory),
            peers: config.peers.clone(),
            leader: None,
            tokens: crate::server::tls::token_directory(config)?,
            has_tls: config.peer_tls.is_some() || config.etcd3.peer_tls.is_generated,
            sources,
            recorded,
            is_pinned: false,
            is_healthy: false,
            placement: Placement::new(config.name.clone()),
            last: None,
            members_verified: Instant::now(),
            refusal: None,
            reports: None,
        })
    }

    pub(in crate::server) fn of_standby(
        config: &MemberConfig,
        cluster: ClusterId,
        leader: watch::Receiver<Option<Member>>,
        tls: Connector,
    ) -> Self {
        let route = Route {
            cluster: cluster.to_short(),
            members: list_leader(&leader),
            ..Route::default()
        };
        Self {
            upstream: open_upstream(config, route, tls),
            directory: None,
            peers: Vec::new(),
            leader: Some(leader),
            tokens: None,
            has_tls: config.client_tls.is_some(),
            sources: 0,
            recorded: Value::Null,
            is_pinned: true,
            is_healthy: false,
            placement: Placement::new(config.name.clone()),
            last: None,
            members_verified: Instant::now(),
            refusal: None,
            reports: None,
        }
    }

    pub(in crate::server) async fn run(mut self) {
        loop {
            let was_pinned = self.is_pinned;
            self.is_healthy = self.check().await;
            if !self.is_healthy {
                sleep(jitter(RETRY_INTERVAL)).await;
                continue;
            }
            if !was_pinned {
                // This was the first contact with the cluster. Poll again at once to send the
                // worker's heartbeat, which cannot be sent until the cluster ID is known.
                continue;
            }

            let checked = Instant::now();
            if let Some(in_use) = &self.last {
                self.upstream.dialer.close_unused(&in_use.address);
            }
            self.check_former_members().await;
            self.return_home().await;

            let pause = self.interval().saturating_sub(checked.elapsed());
            let is_disturbed = timeout(pause, self.upstream.disturbed.notified())
                .await
                .is_ok();
            if is_disturbed {
                sleep(RETRY_INTERVAL.saturating_sub(checked.elapsed())).await;
            }
        }
    }

    /// Returns the interval between health checks of the member that receives the forwarded
    /// requests. An unresponsive member is abandoned after at most two intervals.
    fn interval(&self) -> Duration {
        INTERVAL_MAX.min((RETRY_INTERVAL + self.upstream.time_limit) / 2)
    }

    /// Polls the members and chooses which one receives requests. Returns whether that member is
    /// healthy.
    async fn check(&mut self) -> bool {
        let old = self.upstream.route.borrow().clone();
        let asks_peers = !self.is_pinned || self.members_verified.elapsed() >= PEERS_INTERVAL;
        let found = self.find_member(&old, asks_peers).await;

        let is_healthy = found.as_ref().is_ok_and(Polled::is_healthy);
        if is_healthy || asks_peers {
            self.members_verified = Instant::now();
        }

        match found {
            Ok(member) => {
                // Discard this result as stale if a request failed over to a different member
                // during the search.
                let in_use = self.upstream.route.borrow().members.first().cloned();
                if in_use.as_ref() != old.members.first()
                    && in_use.as_ref() != Some(&member.address)
                {
                    return false;
                }
                self.adopt(member, Departure::Failure);
            }
            Err(fault) => {
                let refusal = self
                    .refusal
                    .as_ref()
                    .and_then(|refusal| refusal.borrow().clone());
                let mut route = self.upstream.route.borrow().clone();
                route.fault = Some(refusal.unwrap_or_else(|| self.explain(&fault)));
                self.publish(route, Departure::Failure);
            }
        }
        is_healthy
    }

    /// Polls the members that no longer receive requests, but still serve streams.
    async fn check_former_members(&self) {
        let route = self.upstream.route.borrow().clone();
        let Some(in_use) = route.members.first() else {
            return;
        };
        let poller = Poller {
            reports: None,
            ..self.poller(&route)
        };
        let time_limit = self.interval();

        let attachments = &self.upstream.attachments;
        let checks = attachments
            .list_former(in_use)
            .into_iter()
            .map(|member| async move {
                // Add a hard timeout, so that the next check of the member in use is on time.
                let polling = poller.poll_healthy(&member, Freshness::Recent, time_limit);
                let is_healthy = matches!(timeout(time_limit, polling).await, Ok(Some(_)));
                attachments.record_check(&member, is_healthy);
            });
        join_all(checks).await;
    }

    /// Makes `member` the destination of future requests, and saves the list of cluster members
    /// that it reported.
    fn adopt(&mut self, member: Polled, departure: Departure) {
        let route = self.placement.make_route(&member);
        self.record(&route);
        self.publish(route, departure);
        self.upstream
            .member_ports
            .send_replace(member.ports.clone());

        // Cache the member's confirmation that the cluster has a quorum. The worker answers
        // liveness checks from local programs with this confirmation until it expires.
        if member.is_healthy() {
            self.upstream.quorum.send_replace(member.quorum);
        }
        self.is_pinned = true;
        self.last = Some(member);
    }

    fn publish(&self, new: Route, departure: Departure) {
        if new == *self.upstream.route.borrow() {
            return;
        }

        match (&new.fault, new.members.first()) {
            (None, Some(member)) => {
                info!(member = %member.to_numeric(), cluster = new.cluster, members = new.members.len(), "forwarding")
            }
            (reason, _) if self.leader.is_some() => {
                warn!(reason, "standby cannot forward v3 calls")
            }
            (reason, _) => warn!(reason, "cluster unavailable"),
        }
        self.upstream.set_route(new, departure);
    }

    /// Switches this worker's forwarding back to its preferred member after a failover, so that the
    /// workers stay evenly spread over the members. Requests are paused during the switch, so that
    /// none fails.
    ///
    /// Returns `None` if no switch is due, or if switching is not possible now.
    async fn return_home(&mut self) -> Option<()> {
        if self.leader.is_some() {
            return None;
        }
        let home = self
            .placement
            .find_due_home(self.last.as_ref()?, &self.peers)?;

        // Check that this worker's preferred member (`home`) is healthy before switching back to
        // it. A switch pauses client requests, so avoid attempts that are bound to fail.
        let route = self.upstream.route.borrow().clone();
        self.poller(&route)
            .poll_healthy(&home, Freshness::Recent, RETRY_INTERVAL)
            .await?
            .quorum?;
        self.placement.retry_soon();

        // Pause forwarding until `home`, the member to switch to, has applied all acknowledged
        // writes. Clients then still read their own writes after the switch.
        let pausing = Arc::clone(&self.upstream.requests).write_owned();
        let _paused = timeout(MOVE_TIME_MAX / 2, pausing).await.ok()?;
        let member = self
            .poller(&route)
            .poll_healthy(&home, Freshness::Current, MOVE_TIME_MAX / 2)
            .await?;

        self.adopt(member, Departure::Planned);
        Some(())
    }

    fn poller<'a>(&'a self, route: &'a Route) -> Poller<'a> {
        Poller {
            upstream: &self.upstream,
            route,
            last: self.last.as_ref(),
            reports: self.reports.as_deref(),
        }
    }

    /// Explains why no usable member was found. Suggests a join token if the members appear to use
    /// TLS and this worker has no TLS settings.
    fn explain(&self, fault: &NoRoute) -> String {
        let mut text = self.upstream.name_expiry(fault.to_string());
        if matches!(
            fault,
            NoRoute::Unusable {
                suspects_tls_mismatch: true,
                ..
            }
        ) && !self.has_tls
            && self.refusal.is_none()
            && self.leader.is_none()
        {
            text.push_str("; if the members run with -tls managed, give this worker a join token");
        }
        text
    }

    /// Returns the member to forward requests to. This is the current member while it is healthy,
    /// or else the result of a new search.
    async fn find_member(&self, old: &Route, asks_peers: bool) -> Result<Polled, NoRoute> {
        let poller = self.poller(old);
        let in_use = match old.members.first() {
            Some(in_use) if self.is_pinned => in_use,
            Some(_) | None => return self.find_first_member(poller).await,
        };
        if self.is_healthy
            && let Some(member) = poller
                .poll_healthy(in_use, Freshness::Recent, self.interval())
                .await
        {
            return Ok(member);
        }

        let found = self.search(poller, asks_peers).await?;
        if found.address == *in_use {
            return Ok(found);
        }

        // Poll the current member once more before switching, because it might just have recovered
        // from a stall or an election.
        let polling = poller.poll_healthy(in_use, Freshness::Recent, LAST_CHANCE);
        // Add a hard timeout. `poll_healthy` keeps waiting while the member answers other requests,
        // which even a member without a quorum can do.
        let recovered = timeout(LAST_CHANCE, polling).await.ok().flatten();
        Ok(recovered.unwrap_or(found))
    }

    /// Chooses a member at startup: this worker's preferred (home) member if it is healthy, and
    /// otherwise any member.
    async fn find_first_member(&self, poller: Poller<'_>) -> Result<Polled, NoRoute> {
        let found = self.search(poller, true).await?;
        let home = match self.placement.find_home(&found, &self.peers) {
            Some(home) if self.leader.is_none() => home,
            Some(_) | None => return Ok(found),
        };

        let route = self.placement.make_route(&found);
        let polling = self
            .poller(&route)
            .poll_healthy(&home, Freshness::Recent, RETRY_INTERVAL);
        Ok(polling.await.unwrap_or(found))
    }

    /// Searches for a healthy member among the known members, then the configured peers, then the
    /// hosts registered with the discovery service.
    async fn search(&self, poller: Poller<'_>, asks_peers: bool) -> Result<Polled, NoRoute> {
        let mut search = Search::new(poller);

        // Try each address with TLS too, because the members may have enabled it since the list was
        // saved.
        let mut known = poller.route.members.clone();
        if self.has_tls {
            let members = poller.route.members.iter();
            known.extend(members.map(|member| member.clone().with_tls(true)));
        }
        if let Some(member) = search.ask(known).await {
            return Ok(member);
        }

        // Check whether any known member is still running. Count a member whose response is overdue
        // too, because opening more connections to a slow member would only add to its load.
        let is_stalled = |member| self.upstream.dialer.is_stalled(member);
        let members_exist =
            search.has_reached_member() || poller.route.members.iter().any(is_stalled);
        let peers = match &self.leader {
            Some(leader) => list_leader(leader),
            // A known member is still running, so skip the `-peers` addresses until their next poll
            // is due. These polls are rate-limited because each opens new connections.
            None if members_exist && !asks_peers => return search.settle(self.is_pinned).await,
            None => names::resolve(&self.peers).await,
        };
        // A name that omits the members can lead to a second cluster, so a restart is no reason to accept one there.
        let has_shared_name = peers.iter().any(|peer| peer.ip.is_some());
        let is_pinned = self.is_pinned || has_shared_name && !poller.route.cluster.is_empty();
        if let Some(member) = search.ask(peers).await {
            return Ok(member);
        }

        // Use discovery only if no member responded, because a slow discovery service would delay
        // the next poll of the members.
        if let Some(tokens) = &self.tokens
            && !search.has_reached_member()
        {
            match list_registered(tokens).await {
                Ok(others) => {
                    if let Some(member) = search.ask(others).await {
                        return Ok(member);
                    }
                }
                Err(error) => search
                    .reasons
                    .push((tokens.url().service.clone(), error.to_string())),
            }
        }
        search.settle(is_pinned).await
    }

    fn record(&mut self, route: &Route) {
        let Some(directory) = &self.directory else {
            return;
        };
        let mut urls: Vec<String> = route
            .members
            .iter()
            .map(|member| member.to_numeric().url())
            .collect();
        urls.sort();
        let record = json!({"proxy": RECORD_VERSION, "sources": self.sources, "cluster": route.cluster, "clientURLs": urls});
        if record != self.recorded {
            if let Err(error) = Note::Members.save(&directory.disk(), record.to_string().as_bytes())
            {
                warn!(%error, "member list not recorded for the next start");
            }
            self.recorded = record;
        }
    }
}

/// Returns the peer addresses of the hosts that have registered with the discovery service.
pub(super) async fn list_registered(tokens: &TokenDirectory) -> io::Result<Vec<Address>> {
    let others = tokens.list_all().await;
    let others = others.map_err(|error| io::Error::other(error.to_string()))?;
    Ok(others.into_iter().map(|one| one.address).collect())
}

/// Creates the forwarding state shared by all requests. `route` is marked as unavailable until a
/// member responds.
fn open_upstream(config: &MemberConfig, mut route: Route, tls: Connector) -> Arc<Upstream> {
    route.fault = Some("no member has responded yet".to_owned());
    let time_limit = TIME_LIMIT_MIN.max(config.election_timeout * 5);
    Arc::new(Upstream::new(route, tls, time_limit))
}

/// Returns the client address of the leader, if one is known.
fn list_leader(leader: &watch::Receiver<Option<Member>>) -> Vec<Address> {
    let leader = leader.borrow();
    let addresses = leader
        .iter()
        .map(|leader| Address::parse(&leader.client_url));
    addresses.flatten().collect()
}
