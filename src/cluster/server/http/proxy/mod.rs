//! The client API of a proxy: it serves health checks and `/v2/machines` itself, and forwards the rest.

mod attachments;
mod calls;
mod channels;
mod coalescing;
mod connection;
mod dialer;
mod exchange;
mod forward;
mod liveness;
mod messages;
mod relay;
mod renewals;
mod upstream;
mod watch;

use std::sync::Arc;
use std::time::Instant;

use hyper::body::Incoming;
use hyper::header::HOST;
use hyper::{HeaderMap, Request, Uri};

use oxetcd_fleet::history::ChangeRefusal;
use oxetcd_fleet::hook_keys::HOOK_KEYS_PATH;
use oxetcd_system::net::http::AS_HOST;
use oxetcd_system::net::liveness::LIVENESS_TARGET;

use super::auth::caller::{FROM_SOCKET, is_from_here, is_via_proxy};
use super::auth::own_host;
use super::http1::body;
use super::ops::health::{Check, is_serializable};
use super::ops::monitoring::{self, MonitoringRoute};
use super::reply::{self, Reply};
use super::route;
use super::v2::history::HistoryRoute;
use super::v2::params::Rejection;
use super::v2::records::{self, RecordRoute};
use super::{ConnectionPolicy, Source};
pub(crate) use connection::Connection;
use forward::{forward, is_read, rewrite};
pub(crate) use messages::make_get;
pub(crate) use own_host::mark_instance;
pub(crate) use renewals::ProxyRenewals;
pub(crate) use upstream::{Departure, Quorum, Route, Upstream};

/// The endpoints of a proxy.
pub(crate) struct ProxyApi {
    pub(crate) name: String,
    /// The host part of a standby's peer address, which it keeps as a member.
    pub(crate) peer_host: Option<String>,
    /// The advertised URL.
    pub(crate) url: String,
    pub(crate) is_read_only: bool,
    /// Maximum length of a v3 request on keys, in bytes.
    pub(crate) request_bytes: usize,
    /// Whether it forwards for a standby, whose clients reach the members themselves.
    pub(crate) is_standby: bool,
    /// Whether a standby's port has the v2 API off. The members are taken to have the same option.
    pub(crate) hides_v2: bool,
    pub(crate) policy: ConnectionPolicy,
    pub(crate) upstream: Arc<Upstream>,
    pub(crate) renewals: ProxyRenewals,
}

impl ProxyApi {
    /// Handles a request at the client port, which `forwards`, or at the monitoring port.
    pub(super) async fn respond(
        &self,
        forwards: bool,
        source: &Source,
        request: &mut Request<Incoming>,
    ) -> Reply {
        let started = Instant::now();
        let reply = self.handle(forwards, source, request).await;
        let reply = reply.unwrap_or_else(|rejection| reply::rejected(rejection, 0));
        if forwards {
            let took = (!reply.body().is_watch()).then(|| started.elapsed());
            let requests = &self.policy.metrics.requests;
            requests.count(request.method(), reply.status(), took);
        }
        reply
    }

    async fn handle(
        &self,
        forwards: bool,
        source: &Source,
        request: &mut Request<Incoming>,
    ) -> Result<Reply, Rejection> {
        // The member rejects an invalid path, with its index.
        let path = route::clean(request.uri().path())
            .unwrap_or_default()
            .into_owned();
        let reads = is_read(request.method());
        if is_via_proxy(request.headers()) {
            return Err(Rejection::Form(
                "a proxy does not forward for another proxy".to_owned(),
            ));
        }
        let route = route::client(&path);
        let is_query = matches!(
            route,
            Some(
                route::Route::Records(
                    RecordRoute::Query | RecordRoute::Progress | RecordRoute::Whole
                ) | route::Route::Events
            )
        );
        let is_own = matches!(route, Some(route::Route::Records(route)) if route.is_own())
            || route == Some(route::Route::History(HistoryRoute::HookKeys));
        let is_own_renewal = route == Some(route::Route::OwnRenewal)
            && own_host::is_local(source, request.headers());
        let is_diff = matches!(
            route,
            Some(route::Route::History(
                HistoryRoute::Diff | HistoryRoute::Queue
            ))
        );

        if forwards
            && path == HOOK_KEYS_PATH
            && let Some(member) = self.upstream.find_unverified_member()
        {
            let leg = format!("{} reaches {member} without verified TLS", self.name);
            return Ok(reply::refused_history(ChangeRefusal::Unverified(leg)));
        }

        let is_liveness_check = request
            .uri()
            .path_and_query()
            .is_some_and(|target| target == LIVENESS_TARGET);
        if forwards
            && reads
            && is_liveness_check
            && let Some(reply) = liveness::respond(&self.upstream).await
        {
            return Ok(reply);
        }

        Ok(match route {
            Some(route::Route::Monitoring(endpoint)) if reads => {
                self.monitor(endpoint, request).await
            }
            _ if !forwards => reply::not_found(),
            // Clients that synchronize their endpoints must keep using the proxy.
            Some(route::Route::Machines) if reads && !self.is_standby => {
                reply::text(self.own_url(source, request.uri(), request.headers()))
            }
            // Its locks and announcers need that most while it reaches no member.
            Some(route::Route::Records(RecordRoute::OwnName))
                if reads && own_host::is_local(source, request.headers()) =>
            {
                let address = match &self.peer_host {
                    _ if !records::is_address_wanted(request.uri().query()) => None,
                    Some(host) => Some(host.clone()),
                    None => Box::pin(self.upstream.find_source_address()).await,
                };
                records::reply_name(self.name.clone(), address)
            }
            _ if self.is_read_only && !reads && !is_own && !is_diff && !is_query => {
                reply::read_only()
            }
            _ => {
                let content = body::whole(request, &self.policy.limits).await?;
                let mut rewritten = rewrite(request, content)?;
                if self.acts_as_host(source, request.headers()) {
                    rewritten.headers_mut().extend([AS_HOST]);
                }
                if matches!(source, Source::Unix { .. }) {
                    rewritten.headers_mut().extend([FROM_SOCKET]);
                }
                if is_own {
                    own_host::mark(
                        &self.name,
                        source,
                        request.headers(),
                        rewritten.headers_mut(),
                    );
                }
                if is_own_renewal {
                    return Ok(Box::pin(self.renewals.renew(&self.upstream, rewritten)).await);
                }
                forward(&self.upstream, &rewritten).await
            }
        })
    }

    /// Returns whether a request gets the rights of this host: it has managed TLS, and the caller is its root.
    fn acts_as_host(&self, source: &Source, headers: &HeaderMap) -> bool {
        self.upstream.is_managed() && *source == (Source::Unix { uid: 0 }) && is_from_here(headers)
    }

    /// Returns the URL by which the client reached this proxy.
    fn own_url(&self, source: &Source, uri: &Uri, headers: &HeaderMap) -> String {
        let host = headers.get(HOST).and_then(|host| host.to_str().ok());
        // HTTP/2 has it in the URI. Old clients of etcd put a name of their own there, without a port.
        let authority = uri
            .authority()
            .filter(|authority| authority.port().is_some());
        let host = host.or(authority.map(|authority| authority.as_str()));
        match (source, self.url.split_once("://"), host) {
            (Source::Tcp { .. }, Some((scheme, _)), Some(host)) => format!("{scheme}://{host}"),
            _ => self.url.clone(),
        }
    }

    async fn monitor<B>(&self, endpoint: MonitoringRoute, request: &Request<B>) -> Reply {
        let Route { cluster, fault, .. } = self.upstream.route.borrow().clone();
        if endpoint != MonitoringRoute::Health {
            return monitoring::server(
                &self.policy,
                endpoint,
                request,
                Check::new("leader", fault),
            )
            .await;
        }
        let fault = fault.filter(|_| !is_serializable(request.uri().query()));
        let health = serde_json::json!({
            "health": fault.is_none().to_string(),
            "reason": fault.as_deref().unwrap_or_default(),
            "proxy": true,
            "name": self.name,
            "version": env!("CARGO_PKG_VERSION"),
            "clusterId": cluster,
        });
        reply::health(fault.is_none(), format!("{health}\n"))
    }
}
