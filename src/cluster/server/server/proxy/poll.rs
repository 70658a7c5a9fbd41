//! Polls a member to check that it responds and has a quorum. The same request carries the worker's
//! heartbeat.

use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::Response;
use hyper::header::{AsHeaderName, HeaderValue};
use serde_json::Value;
use tokio::time::timeout;

use oxetcd_base::cluster::Address;
use oxetcd_fleet::contact::{MemberPort, WITNESS_HEADER};
use oxetcd_lifecycle::membership::api::{decode_member_list, member_list_path};
use oxetcd_lifecycle::membership::contact::RegisteredPort;
use oxetcd_system::net::liveness::{Freshness, MEMBERS_HEADER, MINIMAL_RESPONSE, QUORUM_HEADER};

use crate::http::proxy::{Connection, Quorum, Route, Upstream, make_get};
use crate::server::reporting::WorkerReports;

/// The result of polling an address.
pub(super) enum Found {
    /// The address is a member's client port.
    Member(Polled),
    /// The address is a peer port, which returned the members' client addresses to poll instead.
    Referral(Vec<Address>),
}

/// A member's state, as reported in its response to a poll.
#[derive(Clone)]
pub(super) struct Polled {
    pub(super) address: Address,
    pub(super) cluster: String,
    /// The client addresses of all members.
    pub(super) listed: Vec<Address>,
    pub(super) ports: Vec<RegisteredPort>,
    /// A digest of all members' URLs and CAs, so that the worker refetches the member list only
    /// when it has changed.
    pub(super) members_digest: Option<u64>,
    pub(super) has_leader: bool,
    /// The time at which the member last confirmed that it has a quorum, and the member's store
    /// index.
    pub(super) quorum: Option<Quorum>,
}

impl Polled {
    /// Returns whether the member has a leader and has confirmed a quorum.
    pub(super) fn is_healthy(&self) -> bool {
        self.has_leader && self.quorum.is_some()
    }
}

/// The state shared by one round of polls, in which a worker or standby chooses the member to
/// forward requests to.
#[derive(Clone, Copy)]
pub(super) struct Poller<'a> {
    pub(super) upstream: &'a Upstream,
    /// The cluster id and member addresses that were in use when this round of polls began.
    pub(super) route: &'a Route,
    /// The previous poll result. Its member list is reused as long as `members_digest` is
    /// unchanged.
    pub(super) last: Option<&'a Polled>,
    pub(super) reports: Option<&'a WorkerReports>,
}

impl Poller<'_> {
    /// Polls `address` for its health and member list. The request also carries this worker's
    /// heartbeat, but only if the address belongs to the worker's cluster.
    pub(super) async fn poll(self, address: &Address, freshness: Freshness) -> io::Result<Found> {
        let mut connection = self.upstream.dialer.connect(address).await?;
        let is_own_cluster = connection.cluster() == self.route.cluster;
        let reports = if is_own_cluster { self.reports } else { None };

        let mut request = reports.map_or_else(|| make_get("/v2/leader"), WorkerReports::make_poll);
        let freshness = HeaderValue::from_static(freshness.as_str());
        request
            .headers_mut()
            .extend([(QUORUM_HEADER, freshness), MINIMAL_RESPONSE]);
        let response = connection.fetch(request).await?;
        let quorum = read_quorum(&response);
        let members_digest = read_number(&response, MEMBERS_HEADER);

        let ports = match self.last {
            Some(last) if members_digest.is_some() && last.members_digest == members_digest => {
                last.ports.clone()
            }
            Some(_) | None => match fetch_members(&mut connection).await? {
                Some(ports) => ports,
                None => return fetch_referral(&mut connection).await,
            },
        };
        if let Some(reports) = reports {
            reports.record(address, &response);
            if let Some(round) = read_number(&response, WITNESS_HEADER) {
                reports
                    .witness_request
                    .send_replace(Some((address.clone(), round)));
            }
        }

        let client_ports = ports
            .iter()
            .filter(|registered| registered.port == MemberPort::Client);
        let polled = Polled {
            address: address.clone(),
            cluster: connection.cluster().to_owned(),
            listed: client_ports.map(|port| port.address.clone()).collect(),
            ports,
            members_digest,
            has_leader: response.status().is_success(),
            quorum,
        };
        self.upstream.dialer.release(connection);
        Ok(Found::Member(polled))
    }

    /// Polls the member at `address`. Returns its state if it responds in time, is healthy, and
    /// belongs to the cluster that this host forwards requests to.
    pub(super) async fn poll_healthy(
        self,
        address: &Address,
        freshness: Freshness,
        time_limit: Duration,
    ) -> Option<Polled> {
        let found = tokio::select! {
            biased;
            found = self.poll(address, freshness) => found,
            () = self.upstream.dialer.quiet_for(address, time_limit) => return None,
        };

        match found.ok()? {
            Found::Member(polled)
                if polled.is_healthy() && polled.cluster == self.route.cluster =>
            {
                Some(polled)
            }
            Found::Member(_) | Found::Referral(_) => None,
        }
    }

    /// Fetches the v2 store index from `address`. The response status is ignored, because error
    /// responses carry the index header too.
    pub(super) async fn read_index(self, address: &Address) -> Option<u64> {
        let mut connection = self.upstream.dialer.connect(address).await.ok()?;
        let response = connection.get("/v2/keys/_etcd/config").await.ok()?;
        read_number(&response, "x-etcd-index")
    }
}

/// Returns whether a new worker would find this worker's cluster at `address`.
pub(in crate::server) async fn leads_to_cluster(upstream: &Upstream, address: &Address) -> bool {
    let route = upstream.route.borrow().clone();
    let poller = Poller {
        upstream,
        route: &route,
        last: None,
        reports: None,
    };

    let polling = poller.poll(address, Freshness::Recent);
    match timeout(upstream.time_limit * 2, polling).await {
        Ok(Ok(Found::Member(member))) => member.cluster == route.cluster,
        Ok(Ok(Found::Referral(members))) => {
            members.iter().any(|member| route.members.contains(member))
        }
        Ok(Err(_)) | Err(_) => false,
    }
}

/// Fetches the members' addresses. Returns `None` on an HTTP error status, for example if
/// `connection` leads to a peer port instead of a client port.
async fn fetch_members(connection: &mut Connection) -> io::Result<Option<Vec<RegisteredPort>>> {
    let response = connection.get("/v2/members").await?;
    if !response.status().is_success() {
        return Ok(None);
    }

    let list: Value = serde_json::from_slice(response.body())
        .map_err(|error| io::Error::other(format!("no member list: {error}")))?;

    let mut ports = Vec::new();
    for member in list["members"].as_array().into_iter().flatten() {
        for (port, field) in [
            (MemberPort::Client, "clientURLs"),
            (MemberPort::Peer, "peerURLs"),
        ] {
            let addresses = parse_urls(&member[field]).into_iter();
            ports.extend(addresses.map(|address| RegisteredPort {
                member: member["id"].as_str().unwrap_or_default().to_owned(),
                port,
                address,
            }));
        }
    }
    Ok(Some(ports))
}

async fn fetch_referral(connection: &mut Connection) -> io::Result<Found> {
    let response = connection.get(member_list_path()).await?;
    let list = decode_member_list(response.body())
        .map_err(|error| io::Error::other(format!("no member list: {error}")))?;

    let members = list.members.iter();
    let addresses = members.filter_map(|member| Address::parse(&member.client_url).ok());
    Ok(Found::Referral(addresses.collect()))
}

fn read_quorum(response: &Response<Bytes>) -> Option<Quorum> {
    let age = Duration::from_millis(read_number(response, QUORUM_HEADER)?);
    Some(Quorum {
        confirmed: Instant::now().checked_sub(age)?,
        index: read_number(response, "x-etcd-index")?,
    })
}

fn read_number(response: &Response<Bytes>, header: impl AsHeaderName) -> Option<u64> {
    response.headers().get(header)?.to_str().ok()?.parse().ok()
}

pub(super) fn parse_urls(list: &Value) -> Vec<Address> {
    let urls = list.as_array().into_iter().flatten();
    urls.filter_map(|url| Address::parse(url.as_str()?).ok())
        .collect()
}
