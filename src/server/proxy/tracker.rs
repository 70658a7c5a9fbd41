//! Keeps the route of a proxy current: finds the members, checks the one in use, and records the list for a restart.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::bootstrap::TokenDirectory;
use crate::cluster::{Address, ClusterId, Member, MemberSpec};
use crate::config::MemberConfig;
use crate::host::Failure;
use crate::http::proxy::{Route, Upstream};
use crate::membership::api::{decode_member_list, member_list_path};
use crate::membership::client::list_reasons;
use crate::net::tls::Connector;
use crate::server::reporting::WorkerReports;
use crate::wal::{DataDir, Note};

/// The time between two checks.
const INTERVAL: Duration = Duration::from_secs(1);

/// The shortest timeout for a connection or a check; five election timeouts if that is longer.
const TIME_LIMIT_MIN: Duration = Duration::from_secs(2);

/// The version of the record in the data directory.
const RECORD_VERSION: u64 = 1;

/// The lowest index of a cluster that was recovered or restored.
const RECOVERED_INDEX_MIN: u64 = 1_000_000_000;

/// A search without a usable member.
#[derive(Debug, thiserror::Error)]
enum NoRoute {
    #[error("no member is listed or registered")]
    NoAddress,
    #[error("{}", list_reasons(.reasons))]
    Unusable {
        reasons: Vec<(Address, String)>,
        has_met_tls: bool,
    },
}

/// The background task of a proxy, or of a standby that forwards.
pub(in crate::server) struct Tracker {
    pub(in crate::server) upstream: Arc<Upstream>,
    /// None for a standby, which has its own record.
    directory: Option<DataDir>,
    peers: Vec<Address>,
    /// The leader that a standby knows; it takes the place of the peers.
    leader: Option<watch::Receiver<Option<Member>>>,
    tokens: Option<TokenDirectory>,
    has_tls: bool,
    /// A checksum of the options that name the cluster. A record made with other options is ignored.
    sources: u32,
    recorded: Value,
    /// Whether this process has reached the cluster of its route.
    is_pinned: bool,
    /// The reason why the worker is not enrolled, which explains any failure to find a route.
    pub(super) refusal: Option<watch::Receiver<Option<String>>>,
    /// None for a standby, which reports at the peer port.
    pub(super) reports: Option<Arc<WorkerReports>>,
}

impl Tracker {
    /// Creates the tracker with the recorded route, if there is one.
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
            record["proxy"] == RECORD_VERSION && record["sources"] == sources && !config.force
        };
        let recorded = recorded.filter(is_valid).unwrap_or_default();
        let route = Route {
            cluster: recorded["cluster"].as_str().unwrap_or_default().to_owned(),
            members: parse_urls(&recorded["clientURLs"]),
            fault: None,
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
            refusal: None,
            reports: None,
        })
    }

    /// Creates the tracker for a standby of `cluster`.
    pub(in crate::server) fn of_standby(
        config: &MemberConfig,
        cluster: ClusterId,
        leader: watch::Receiver<Option<Member>>,
        tls: Connector,
    ) -> Self {
        let route = Route {
            cluster: cluster.to_short(),
            members: list_leader(&leader),
            fault: None,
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
            refusal: None,
            reports: None,
        }
    }

    pub(in crate::server) async fn run(mut self) {
        loop {
            let old = self.upstream.route.borrow().clone();
            let new = match self.find_route(&old).await {
                Ok(new) => {
                    self.is_pinned = true;
                    self.record(&new);
                    new
                }
                Err(fault) => Route {
                    fault: (self.refusal.as_ref())
                        .and_then(|refusal| refusal.borrow().clone())
                        .or_else(|| Some(self.explain(&fault))),
                    ..old.clone()
                },
            };
            if new != old {
                match (&new.fault, new.members.first()) {
                    (None, Some(member)) => {
                        info!(%member, cluster = new.cluster, members = new.members.len(), "forwarding")
                    }
                    (reason, _) if self.leader.is_some() => {
                        warn!(reason, "standby cannot forward v3 calls")
                    }
                    (reason, _) => warn!(reason, "cluster unavailable"),
                }
                self.upstream.route.send_replace(new);
            }
            sleep(INTERVAL).await;
        }
    }

    /// Describes a failed search, with advice for a proxy that has no TLS settings and meets TLS.
    fn explain(&self, fault: &NoRoute) -> String {
        let mut text = self.upstream.name_expiry(fault.to_string());
        if matches!(
            fault,
            NoRoute::Unusable {
                has_met_tls: true,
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

    /// Keeps the member in use while it has a leader; otherwise asks the other members, then the peers and the token.
    async fn find_route(&self, old: &Route) -> Result<Route, NoRoute> {
        let mut search = Search::new(&self.upstream, &old.cluster, self.reports.as_deref());
        // After a restart the fastest member is taken, so that proxies do not all use the first.
        let in_use = old.members.iter().take(usize::from(self.is_pinned));
        // The members may have switched to TLS since they were recorded.
        let upgraded = old
            .members
            .iter()
            .map(|one| one.clone().with_tls(one.tls || self.has_tls));
        let known = old.members.iter().cloned().chain(upgraded).collect();
        let peers = self
            .leader
            .as_ref()
            .map_or_else(|| self.peers.clone(), list_leader);
        for addresses in [in_use.cloned().collect(), known, peers] {
            if let Some(route) = search.ask(addresses).await {
                return Ok(route);
            }
        }
        // While members respond, a slow discovery service must not delay the next check.
        if let Some(tokens) = self.tokens.as_ref().filter(|_| search.leaderless.is_none()) {
            match list_registered(tokens).await {
                Ok(others) => {
                    if let Some(route) = search.ask(others).await {
                        return Ok(route);
                    }
                }
                Err(error) => search
                    .reasons
                    .push((tokens.url().service.clone(), error.to_string())),
            }
        }
        search.settle(self.is_pinned).await
    }

    fn record(&mut self, route: &Route) {
        let Some(directory) = &self.directory else {
            return;
        };
        let mut urls: Vec<String> = route.members.iter().map(Address::url).collect();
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

/// Returns the peer addresses that are registered at a discovery token.
pub(super) async fn list_registered(tokens: &TokenDirectory) -> io::Result<Vec<Address>> {
    let nobody = MemberSpec {
        name: String::new(),
        client_url: String::new(),
        peer_url: String::new(),
    };
    let others = tokens.list_others(&nobody).await;
    let others = others.map_err(|error| io::Error::other(error.to_string()))?;
    Ok(others.into_iter().map(|one| one.address).collect())
}

/// Returns the state for requests, with a route that is not checked yet.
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

/// One search for a member of `cluster` that has a leader, and what else was found.
struct Search<'a> {
    upstream: &'a Upstream,
    cluster: &'a str,
    reports: Option<&'a WorkerReports>,
    asked: Vec<Address>,
    leaderless: Option<Route>,
    foreign: Vec<Route>,
    /// Whether a handshake has failed, or a plain request got a response that is not HTTP.
    has_met_tls: bool,
    reasons: Vec<(Address, String)>,
}

/// The response of one address.
enum Found {
    /// A client port, with the route through it.
    Member(Route),
    /// A peer port, with the client addresses that it names.
    Referral(Vec<Address>),
}

impl<'a> Search<'a> {
    fn new(upstream: &'a Upstream, cluster: &'a str, reports: Option<&'a WorkerReports>) -> Self {
        Self {
            upstream,
            cluster,
            reports,
            asked: Vec::new(),
            leaderless: None,
            foreign: Vec::new(),
            has_met_tls: false,
            reasons: Vec::new(),
        }
    }

    /// Asks the addresses that were not asked yet, and those that they refer to, concurrently.
    async fn ask(&mut self, mut addresses: Vec<Address>) -> Option<Route> {
        let (upstream, mut pending) = (self.upstream, FuturesUnordered::new());
        let reports = self.reports.map(|reports| (self.cluster, reports));
        loop {
            for address in addresses.drain(..) {
                if !self.asked.contains(&address) {
                    self.asked.push(address.clone());
                    pending
                        .push(async move { (inspect(upstream, &address, reports).await, address) });
                }
            }
            let (found, address) = pending.next().await?;
            match found {
                Ok(Found::Referral(members)) => addresses = members,
                Ok(Found::Member(route)) if route.cluster != self.cluster => {
                    self.reasons
                        .push((address, format!("it belongs to cluster {}", route.cluster)));
                    self.foreign.push(route);
                }
                Ok(Found::Member(route)) if route.fault.is_none() => return Some(route),
                Ok(Found::Member(route)) => {
                    self.leaderless = self.leaderless.take().or(Some(route))
                }
                Err(reason) => {
                    self.has_met_tls |= reason.kind() == io::ErrorKind::InvalidData;
                    self.reasons.push((address, reason.to_string()));
                }
            }
        }
    }

    /// Falls back to a member without a leader, then to another cluster if all that respond agree on it. A pinned proxy
    /// follows only a recovery, not a reinstalled host that founded an empty cluster.
    async fn settle(mut self, is_pinned: bool) -> Result<Route, NoRoute> {
        if let Some(route) = self.leaderless {
            return Ok(route);
        }
        if let Some(route) = self.foreign.first()
            && self
                .foreign
                .iter()
                .all(|other| other.cluster == route.cluster)
            && (!is_pinned || read_index(self.upstream, route).await >= Some(RECOVERED_INDEX_MIN))
        {
            return Ok(route.clone());
        }
        if self.reasons.is_empty() {
            return Err(NoRoute::NoAddress);
        }
        self.reasons.sort();
        Err(NoRoute::Unusable {
            reasons: self.reasons,
            has_met_tls: self.has_met_tls,
        })
    }
}

/// Asks an address for the members and the leader. A member of the cluster in `reports` also gets a heartbeat.
async fn inspect(
    upstream: &Upstream,
    address: &Address,
    reports: Option<(&str, &WorkerReports)>,
) -> io::Result<Found> {
    let mut connection = upstream.connect(address).await?;
    let response = connection.get("/v2/members").await?;
    if !response.status().is_success() {
        let list = decode_member_list(connection.get(member_list_path()).await?.body());
        let members = list
            .map_err(|error| io::Error::other(format!("no member list: {error}")))?
            .members;
        return Ok(Found::Referral(
            members
                .iter()
                .filter_map(|one| Address::parse(&one.client_url).ok())
                .collect(),
        ));
    }
    let list: Value = serde_json::from_slice(response.body())
        .map_err(|error| io::Error::other(format!("no member list: {error}")))?;
    let listed = list["members"].as_array().into_iter().flatten();
    let mut members: Vec<Address> = listed
        .flat_map(|member| parse_urls(&member["clientURLs"]))
        .collect();
    members.retain(|other| other != address);
    members.insert(0, address.clone());
    let response = match reports.filter(|(cluster, _)| *cluster == connection.cluster) {
        Some((_, reports)) => {
            let response = connection.fetch(reports.make_poll()).await?;
            reports.record(address, &response);
            response
        }
        None => connection.get("/v2/leader").await?,
    };
    let has_leader = response.status().is_success();
    let route = Route {
        cluster: connection.cluster.clone(),
        members,
        fault: (!has_leader).then(|| "no leader is known".to_owned()),
    };
    upstream.release(connection);
    Ok(Found::Member(route))
}

/// Reads the store's index, which an error response carries too.
async fn read_index(upstream: &Upstream, route: &Route) -> Option<u64> {
    let mut connection = upstream.connect(route.members.first()?).await.ok()?;
    let response = connection.get("/v2/keys/_etcd/config").await.ok()?;
    response
        .headers()
        .get("x-etcd-index")?
        .to_str()
        .ok()?
        .parse()
        .ok()
}

fn parse_urls(list: &Value) -> Vec<Address> {
    let urls = list.as_array().into_iter().flatten();
    urls.filter_map(|url| Address::parse(url.as_str()?).ok())
        .collect()
}
