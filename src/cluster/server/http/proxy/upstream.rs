//! The members behind a proxy, and the route to them.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::Full;
use hyper::Request;
use hyper::body::Body as _;
use hyper::header::{CONTENT_TYPE, USER_AGENT};
use tokio::net::lookup_host;
use tokio::sync::{Mutex, Notify, RwLock, watch};
use tokio::time::timeout;

use oxetcd_base::cluster::Address;
use oxetcd_fleet::contact::MemberPort;
use oxetcd_lifecycle::membership::contact::RegisteredPort;
use oxetcd_system::net::http::OWN_AGENT;
use oxetcd_system::net::tls::Connector;

use super::attachments::Attachments;
use super::channels::Channel;
use super::connection::Connection;
use super::dialer::Dialer;
use super::messages::{SendError, make_get};

/// The longest request on a shared connection. A longer one would delay the others, and a member may close the connection
/// to refuse it.
const SHARED_HEAD_BYTES_MAX: usize = 8 << 10;
const SHARED_BODY_BYTES_MAX: u64 = 256 << 10;

/// The bytes that HTTP/2 counts for a header beside its name and value.
const HEADER_OVERHEAD: usize = 32;

/// The time for which the proxy relies on a member's statement about access control.
const ACCESS_CONTROL_TTL: Duration = Duration::from_secs(1);

/// The destination of requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Route {
    /// The cluster id, as in `X-Etcd-Cluster-Id`; empty until one is known.
    pub(crate) cluster: String,
    /// The client addresses. All requests go to the first while it works, so that callers read their own writes.
    pub(crate) members: Vec<Address>,
    /// A number that changes with the members' URLs and CAs; none until a member has been polled.
    pub(crate) members_digest: Option<u64>,
    /// The reason for which requests are expected to fail.
    pub(crate) fault: Option<String>,
}

/// A member's confirmation that it has a quorum.
#[derive(Clone, Copy)]
pub(crate) struct Quorum {
    pub(crate) confirmed: Instant,
    /// The index of its store.
    pub(crate) index: u64,
}

/// The reason for which the proxy has left a member.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Departure {
    Failure,
    /// The member works, and the proxy spreads the load.
    Planned,
}

/// The state shared by all requests of a proxy.
pub(crate) struct Upstream {
    pub(crate) route: watch::Sender<Route>,
    /// The last confirmation; none if the member in use gives none.
    pub(crate) quorum: watch::Sender<Option<Quorum>>,
    /// Both ports of all members, as the member in use has last listed them.
    pub(crate) member_ports: watch::Sender<Vec<RegisteredPort>>,
    pub(crate) dialer: Arc<Dialer>,
    /// Held for reading by each request that a change of the member could fail, and for writing during a planned change.
    pub(crate) requests: Arc<RwLock<()>>,
    /// Notified when a connection ends or a request fails over, so that the route is checked early.
    pub(crate) disturbed: Arc<Notify>,
    /// The timeout for connecting, and for requests that a member serves without the cluster.
    pub(crate) time_limit: Duration,
    pub(crate) attachments: Attachments,
    access_control: Mutex<AccessControl>,
}

/// The last known state of the cluster's access control.
#[derive(Default)]
struct AccessControl {
    /// `None` until a member has responded.
    is_on: Option<bool>,
    asked: Option<Instant>,
}

impl Upstream {
    pub(crate) fn new(route: Route, tls: Connector, time_limit: Duration) -> Self {
        // Begin with the saved client addresses, because a host that boots cut off gets no member list.
        let saved_ports = Vec::from_iter(route.members.iter().map(|address| RegisteredPort {
            member: String::new(),
            port: MemberPort::Client,
            address: address.clone(),
        }));

        let disturbed = Arc::new(Notify::new());
        Self {
            route: watch::Sender::new(route),
            quorum: watch::Sender::new(None),
            member_ports: watch::Sender::new(saved_ports),
            dialer: Dialer::new(tls, time_limit, Arc::clone(&disturbed)),
            requests: Arc::default(),
            disturbed,
            time_limit,
            attachments: Attachments::default(),
            access_control: Mutex::default(),
        }
    }

    /// Returns whether the proxy connects with managed TLS: with the key of an enrolled host, or as a standby.
    pub(crate) fn is_managed(&self) -> bool {
        self.dialer.tls.is_required
    }

    /// Returns whether the cluster has access control. While no member can tell, the last answer stays in force.
    /// Returns `None` if there has been no answer yet.
    pub(crate) async fn find_access_control(&self) -> Option<bool> {
        if self.is_managed() {
            return Some(true);
        }

        let mut known = self.access_control.lock().await;
        if known
            .asked
            .is_none_or(|asked| asked.elapsed() >= ACCESS_CONTROL_TTL)
        {
            if let Ok(Some(is_on)) = timeout(self.time_limit, self.ask_for_access_control()).await {
                known.is_on = Some(is_on);
            }
            known.asked = Some(Instant::now());
        }
        known.is_on
    }

    async fn ask_for_access_control(&self) -> Option<bool> {
        let route = self.route.borrow().clone();
        let mut request = make_get("/v2/auth/enable");
        // Name our own program, so that a member without the v2 API responds too.
        request.headers_mut().insert(USER_AGENT, OWN_AGENT);

        let connecting = self.connect_for(&request, route.members.first()?, &route.cluster);
        let mut connection = connecting.await.ok()?;
        let response = connection.fetch(request).await.ok()?;
        self.dialer.release(connection);

        // A server without access control lacks the endpoint.
        if response.status() == 404 {
            return Some(false);
        }
        let state: serde_json::Value = serde_json::from_slice(response.body()).ok()?;
        state["enabled"].as_bool()
    }

    /// Returns the key and the certificate with which the proxy connects, if it uses managed TLS.
    pub(in crate::http) fn export_credentials(&self) -> Option<String> {
        self.dialer.tls.export_credentials()
    }

    /// Returns a member that the proxy would use without verifying its identity.
    pub(super) fn find_unverified_member(&self) -> Option<Address> {
        let route = self.route.borrow();
        let mut members = route.members.iter();
        members
            .find(|member| !self.dialer.tls.is_verifying(member))
            .cloned()
    }

    /// Returns the address from which this host reaches the members. It does not depend on which of them are up.
    pub(super) async fn find_source_address(&self) -> Option<String> {
        let mut members = self.route.borrow().members.clone();
        members.sort_by(|one, other| one.host.cmp(&other.host));
        // Connecting a UDP socket selects a route, and sends nothing.
        let find_source = |target: SocketAddr| {
            let socket = UdpSocket::bind(if target.is_ipv4() {
                "0.0.0.0:0"
            } else {
                "[::]:0"
            })
            .ok()?;
            socket.connect(target).ok()?;
            socket.local_addr().ok()
        };
        for member in members {
            if let Ok(Ok(targets)) =
                timeout(self.time_limit, lookup_host((member.host, member.port))).await
                && let Some(source) = targets.filter_map(find_source).min()
            {
                return Some(source.ip().to_canonical().to_string());
            }
        }
        None
    }

    /// Returns a connection for a plain request, if the host is a member of `cluster`.
    pub(crate) async fn connect_for(
        &self,
        request: &Request<Full<Bytes>>,
        member: &Address,
        cluster: &str,
    ) -> Result<Connection, SendError> {
        let connection = if can_share(request) {
            self.dialer.connect(member).await
        } else {
            self.dialer.connect_exclusively(member).await
        };

        let connection = connection.map_err(|error| SendError::Unsent(error.to_string()))?;
        check_cluster(connection.cluster(), cluster)?;
        Ok(connection)
    }

    /// Returns a connection for a gRPC call, if the host is a member of `cluster`.
    pub(super) async fn connect_for_call(
        &self,
        member: &Address,
        cluster: &str,
    ) -> Result<Arc<Channel>, SendError> {
        let channel = self.dialer.share(member).await;
        let channel = channel.map_err(|error| SendError::Unsent(error.to_string()))?;
        let channel =
            channel.ok_or_else(|| SendError::Unsent("it does not serve HTTP/2".to_owned()))?;

        check_cluster(&channel.cluster, cluster)?;
        Ok(channel)
    }

    /// Puts the expiry of this host's certificate, if it has passed, before the reasons for a failure.
    pub(crate) fn name_expiry(&self, reasons: String) -> String {
        match self
            .dialer
            .tls
            .expiry()
            .filter(|expiry| expiry.has_passed())
        {
            Some(expiry) => format!(
                "{}: renew it, and restart etcd on the proxy's host; {reasons}",
                expiry.describe()
            ),
            None => reasons,
        }
    }

    /// Replaces the route. `departure` matters only if that changes the member in use.
    pub(crate) fn set_route(&self, new: Route, departure: Departure) {
        self.route.send_modify(|route| {
            if let Some(old) = route.members.first()
                && new.members.first() != Some(old)
                && departure == Departure::Failure
            {
                self.attachments.fail(old);
            }
            *route = new;
        });
    }

    /// Sends further requests to `member` first, because those before it have failed.
    pub(super) fn fail_over_to(&self, member: &Address) {
        self.route.send_if_modified(|route| {
            let position = route.members.iter().position(|other| other == member);
            let Some(position @ 1..) = position else {
                return false;
            };

            self.attachments.fail(&route.members[0]);
            route.members.rotate_left(position);
            self.disturbed.notify_one();
            true
        });
    }

    /// Waits until `member` was given up for another.
    pub(super) async fn abandoned(&self, member: &Address) {
        let mut route = self.route.subscribe();
        let _ = route
            .wait_for(|route| route.members.first() != Some(member))
            .await;
    }

    /// Waits until a request to `member` has no more prospect of a response.
    pub(super) async fn given_up(&self, member: &Address) {
        self.abandoned(member).await;
        // A member that only lost its leader still responds.
        tokio::time::sleep(self.time_limit).await;
    }
}

fn can_share(request: &Request<Full<Bytes>>) -> bool {
    // In HTTP/2 the member would run it as a gRPC call, whose status and stream a plain response cannot carry.
    let content_type = request.headers().get(CONTENT_TYPE);
    if content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc")) {
        return false;
    }

    let target = request.uri().path_and_query();
    let mut head_bytes = target.map_or(0, |target| target.as_str().len());
    head_bytes += request.method().as_str().len();
    for (name, value) in request.headers() {
        head_bytes += name.as_str().len() + value.len() + HEADER_OVERHEAD;
    }

    // HTTP/2 has other rules for these two forms.
    let is_ordinary =
        request.uri().path().starts_with('/') && request.method() != hyper::Method::CONNECT;
    let body_bytes = request.body().size_hint().lower();
    is_ordinary && head_bytes <= SHARED_HEAD_BYTES_MAX && body_bytes <= SHARED_BODY_BYTES_MAX
}

fn check_cluster(found: &str, wanted: &str) -> Result<(), SendError> {
    if found != wanted {
        return Err(SendError::Unsent(format!("it belongs to cluster {found}")));
    }
    Ok(())
}
