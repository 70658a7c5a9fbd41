//! A standby's endpoints: without data, it redirects clients to the leader, and forwards as a proxy does what a
//! redirect cannot serve.

use std::sync::{Arc, OnceLock};

use bytes::BytesMut;
use hyper::body::Incoming;
use hyper::{HeaderMap, Request};
use tokio::sync::watch;

use oxetcd_base::cluster::{ClusterId, Member};
use oxetcd_lifecycle::membership::api::PeerPage;

use super::auth::denied::Denied;
use super::auth::{own_host, token};
use super::ops::health::{self, Check};
use super::ops::monitoring::{self, MonitoringRoute};
use super::proxy::ProxyApi;
use super::reply::{self, Reply};
use super::v2::about::with_target;
use super::v2::history::HistoryRoute;
use super::v2::json;
use super::v2::records::RecordRoute;
use super::{ConnectionPolicy, Port, Source, route};

/// All endpoints of a standby, for both of its ports.
pub struct StandbyPages {
    name: String,
    cluster: ClusterId,
    leader: watch::Receiver<Option<Member>>,
    policy: ConnectionPolicy,
    /// Forwards v3 calls and the requests of [`StandbyPages::forwards`], once it is set.
    pub(crate) proxy: OnceLock<Arc<ProxyApi>>,
}

/// The extension of a request at the v3 address. There a standby is ready only if it also forwards v3 calls.
#[derive(Clone)]
pub(super) struct AtV3Address;

impl StandbyPages {
    /// Creates the endpoints of the standby called `name` of `cluster`; `leader` is the leader, if that is known.
    pub fn new(
        name: String,
        cluster: ClusterId,
        leader: watch::Receiver<Option<Member>>,
        policy: ConnectionPolicy,
    ) -> Arc<Self> {
        Arc::new(Self {
            name,
            cluster,
            leader,
            policy,
            proxy: OnceLock::new(),
        })
    }

    /// Returns the id of its cluster.
    pub(crate) fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Returns the policy for its connections.
    pub(crate) fn policy(&self) -> &ConnectionPolicy {
        &self.policy
    }

    /// Returns whether a request to the gateway is forwarded. It is redirected while the standby reaches no member, and if
    /// its user may be the name in its certificate, which only a member can see.
    pub(super) fn forwards_call(&self, source: &Source, headers: &HeaderMap) -> bool {
        let works = |proxy: &Arc<ProxyApi>| proxy.upstream.route.borrow().fault.is_none();
        self.proxy.get().is_some_and(works)
            && (source.certificate().is_none() || token::has_credentials(headers))
    }

    /// Returns why v3 calls fail here although the cluster has a leader, such as a certificate that cannot be verified.
    pub(super) fn find_v3_fault(&self) -> Option<String> {
        self.leader.borrow().as_ref()?;
        let fault = self.proxy.get()?.upstream.route.borrow().fault.clone()?;
        Some(format!("cannot forward v3 calls: {fault}"))
    }

    /// Returns the error text for gRPC while there is no proxy.
    pub(super) fn describe_members(&self) -> String {
        let name = &self.name;
        match &*self.leader.borrow() {
            Some(leader) => format!(
                "{name} is a standby and has no keys: use a member, such as the leader {} at {}",
                leader.name, leader.client_url
            ),
            None => format!("{name} is a standby and has no keys, and it knows no leader"),
        }
    }

    /// Handles one request. The peer port has none of a member's endpoints: tools of 0.4 recognise a standby by that.
    pub(super) async fn handle(
        &self,
        port: &Port,
        source: &Source,
        request: &mut Request<Incoming>,
    ) -> Reply {
        let path = match route::clean(request.uri().path()) {
            Ok(path) => path,
            Err(rejection) => return reply::rejected(rejection, 0),
        };
        if let (Port::Client | Port::Monitoring, Some(endpoint)) =
            (port, MonitoringRoute::parse(&path))
        {
            return self.monitor(endpoint, request).await;
        }
        match port {
            Port::Monitoring => reply::not_found(),
            Port::Client if self.forwards(source, &path) => self.forward(source, request).await,
            Port::Client => self.redirect(request),
            Port::Peer(peer) => match PeerPage::parse(&path) {
                Some(PeerPage::MemberList) => peer.member_list(),
                Some(_) | None => reply::not_found(),
            },
        }
    }

    /// Returns whether a redirect would fail: the leader would not know the caller's host, or a caller at the socket would
    /// lack a certificate of managed TLS, find the v2 keys off, or distrust hooks from elsewhere.
    fn forwards(&self, source: &Source, path: &str) -> bool {
        let has_keys = route::has_v2_keys(path) || HistoryRoute::parse(path).is_some();
        let needs_socket = (self.proxy.get())
            .is_some_and(|proxy| proxy.upstream.is_managed() || proxy.hides_v2 && has_keys);
        let reads_hooks = HistoryRoute::parse(path) == Some(HistoryRoute::HookKeys);

        RecordRoute::parse(path).is_some_and(RecordRoute::is_own)
            || (needs_socket || reads_hooks) && matches!(source, Source::Unix { .. })
    }

    async fn forward(&self, source: &Source, request: &mut Request<Incoming>) -> Reply {
        let Some(proxy) = self.proxy.get() else {
            return reply::denied_message(&Denied::Hostless);
        };
        let reply = proxy.respond(true, source, request).await;
        // Members refuse its name from its admission on. At a 421, announcers and locks would disregard its drain.
        if reply.status() == 421 && own_host::is_local(source, request.headers()) {
            return reply::not_forwarded(format!(
                "{} is the name of a member or an enrolled host: this standby is joining the cluster, or needs another -name",
                self.name
            ));
        }
        reply
    }

    /// Redirects a request to the leader.
    pub(super) fn redirect(&self, request: &Request<Incoming>) -> Reply {
        let leader = self.leader.borrow().clone();
        leader
            .and_then(|leader| reply::redirect(&with_target(&leader.client_url, request)))
            .unwrap_or_else(|| reply::leaderless(0))
    }

    /// Handles a request for a monitoring endpoint. A standby is ready if it can redirect clients.
    async fn monitor<B>(&self, endpoint: MonitoringRoute, request: &Request<B>) -> Reply {
        let has_leader = self.leader.borrow().is_some();
        let fault = if has_leader {
            let address = request.extensions().get::<AtV3Address>();
            address.and_then(|_| self.find_v3_fault())
        } else {
            Some("no leader is known".to_owned())
        };
        if endpoint == MonitoringRoute::Health {
            let reason = match fault {
                Some(fault) if !has_leader => Some(format!("{}: {fault}", health::NO_LEADER)),
                other => other,
            };
            return self.health(reason, request.uri().query());
        }

        let ready = Check::new("leader", fault);
        monitoring::server(&self.policy, endpoint, request, ready).await
    }

    /// Returns the response to `/health`.
    fn health(&self, fault: Option<String>, query: Option<&str>) -> Reply {
        let fault = fault.filter(|_| !health::is_serializable(query));
        let mut out = BytesMut::with_capacity(128);
        if let Some(reason) = &fault {
            out.extend_from_slice(b"{\"health\":\"false\",\"reason\":");
            json::string(&mut out, reason.as_bytes());
        } else {
            out.extend_from_slice(b"{\"health\":\"true\",\"reason\":\"\"");
        }
        out.extend_from_slice(b",\"standby\":true,\"name\":");
        json::string(&mut out, self.name.as_bytes());
        out.extend_from_slice(b",\"version\":");
        json::string(&mut out, env!("CARGO_PKG_VERSION").as_bytes());
        out.extend_from_slice(b",\"clusterId\":");
        json::string(&mut out, self.cluster.to_short().as_bytes());
        out.extend_from_slice(b"}\n");
        reply::health(fault.is_none(), out.freeze())
    }
}
