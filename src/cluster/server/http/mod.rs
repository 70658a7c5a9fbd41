//! The client API, and the endpoints of the peer port.
//!
//! A request passes `conn` (connections and their threads), `http1` (framing), `route` and `auth` (the caller), and reaches its
//! handler in `v2`, `admin` or `ops`; a standby has `standby` instead. Handlers of client operations only translate for
//! `service`. `reply` makes the response, and names the status numbers.
//!
//! `v3` takes the requests of the gateway and of gRPC. Plain requests of HTTP/2 join the same path in `conn/http2_requests`.

pub(crate) mod admin;
mod auth;
mod conn;
mod endpoint;
mod http1;
mod local;
mod ops;
pub(crate) mod port;
pub(crate) mod proxy;
mod renewals;
pub(crate) mod reply;
mod route;
mod standby;
pub(super) mod starting;
mod takeover;
pub mod v2;
mod v3;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Method, Request};
use jiff::Timestamp;

pub(crate) use admin::peer::PeerPages;
pub use auth::cors::Cors;
pub use auth::hosts::AllowedHosts;
pub use conn::policy::{ConnectionPolicy, PeerNames};
pub(crate) use conn::protocols::Protocols;
pub(crate) use conn::serve::serve;
pub use conn::serve::serve_connection;
pub use conn::source::Source;
pub(crate) use conn::threads::ClientThreads;
pub use endpoint::{Endpoint, ServicePages};
pub use http1::body::{Body, has_long_query};
pub(crate) use ops::server_metrics::ServerMetrics;
pub(crate) use port::Port;
pub(crate) use route::clean;
pub(crate) use standby::StandbyPages;
pub(crate) use starting::{migrating, starting};

pub(crate) use auth::audience::Audience;
pub(crate) use conn::listener::ListenerOptions;
pub(crate) use conn::unix::{serve_socket_url, serve_unix};
pub(crate) use takeover::taking_over;

use oxetcd_base::access::{Need, Principal};
use oxetcd_base::cluster::{ClusterId, MemberId, Refusal};
use oxetcd_fleet::report::FLEET_PATH;
use oxetcd_lifecycle::membership::admin::Administration;
use oxetcd_replication::consensus::authorship::AUTHOR;
use oxetcd_replication::transport::Stats;
use oxetcd_system::net::tls::Connector;

use crate::service::Service;
use auth::caller::{CertifiedAdministrator, Unidentified};
use auth::denied::Denied;
use reply::Reply;
use route::Route;
use v2::history::{HiddenV2, HistoryRoute};

/// Timeouts and limits for one client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Timeout for reading a request, and for waiting for the next one; zero for none. When it expires, the
    /// connection is closed. Does not apply to watches.
    pub read: Duration,
    /// Timeout for writing to a client that does not read; zero for none. When it expires, the connection is
    /// closed. A v2 watch has [`STREAM_STALL_MAX`](conn::activity::STREAM_STALL_MAX) instead.
    pub write: Duration,
    /// Maximum length of a value, in bytes; a longer one gets status 413.
    pub value_bytes: usize,
}

/// The properties of this member that are not in its store.
#[derive(Clone)]
pub struct MemberDescription {
    /// Its id.
    pub id: MemberId,
    /// The id of its cluster.
    pub cluster: ClusterId,
    /// Its name.
    pub name: String,
    /// Its client URL.
    pub client_url: String,
    /// The one name by which all members find each other, if they have one. It outlasts their addresses.
    pub shared_name: Option<String>,
    /// Connects to members whose URL is `https`.
    pub tls: Connector,
    /// When it started.
    pub started: Timestamp,
    /// Statistics of its messages to and from other members.
    pub traffic: Arc<Stats>,
    /// Whether its console offers to change keys.
    pub console_edits: bool,
}

/// The state that a member's handlers share, on all ports.
pub struct ApiState {
    service: Arc<Service>,
    member: MemberDescription,
    administration: Arc<Administration>,
    policy: ConnectionPolicy,
    last_event: v2::nodes::LastEvent,
    last_quorum: ops::host_poll::LastQuorum,
    survey: ops::status::Survey,
    witnesses: ops::witnesses::WorkerWitnesses,
    renewals: renewals::RenewalBatcher<v2::renewals::RenewingCaller>,
}

impl Default for Limits {
    /// Returns the defaults: five minutes as in 0.4.6, values of 10 MiB.
    fn default() -> Self {
        Self {
            read: Duration::from_secs(300),
            write: Duration::from_secs(300),
            value_bytes: 10 << 20,
        }
    }
}

impl ApiState {
    /// Creates the state of the member behind `service`. Watches end with the stop signal of `policy`.
    pub(crate) fn new(
        service: Arc<Service>,
        member: MemberDescription,
        administration: Administration,
        policy: ConnectionPolicy,
    ) -> Arc<Self> {
        Arc::new(Self {
            administration: Arc::new(administration),
            service,
            member,
            policy,
            last_event: v2::nodes::LastEvent::default(),
            last_quorum: ops::host_poll::LastQuorum::default(),
            survey: ops::status::Survey::default(),
            witnesses: ops::witnesses::WorkerWitnesses::default(),
            renewals: renewals::RenewalBatcher::default(),
        })
    }

    /// Handles one request from `source`.
    async fn handle(
        self: &Arc<Self>,
        port: &Port,
        source: &Source,
        request: &mut Request<Incoming>,
    ) -> Reply {
        let path = match route::clean(request.uri().path()) {
            Ok(path) => path.into_owned(),
            Err(rejection) => return reply::rejected(rejection, self.index()),
        };
        let route = match port {
            // There is no peer port at the socket: it has the endpoints for administration too.
            Port::Client if matches!(source, Source::Unix { .. }) => {
                route::client(&path).or_else(|| route::peer(&path))
            }
            Port::Client => route::client(&path),
            // Standbys report here. The view is for clients, whom the client port may require more of.
            Port::Peer(_) if path == FLEET_PATH && request.method() == Method::PUT => {
                Some(Route::Fleet)
            }
            Port::Peer(_) => route::peer(&path).or_else(|| {
                ops::relay::parse_at_peer_port(self, source, &path).map(Route::Monitoring)
            }),
            Port::Monitoring => route::monitoring(&path),
        };
        let Some(route) = route else {
            return reply::not_found();
        };
        if let Some(allow) = route.refuses(request.method()) {
            return reply::not_allowed(allow);
        }
        // The peer port is open during a migration, but only to find and manage the members.
        if matches!(port, Port::Peer(_))
            && !matches!(route, Route::Peer(_) | Route::Takeover)
            && self.service.applied().is_migrating()
        {
            return reply::refused_change(&Refusal::migrating(), "", self.index());
        }
        if let Route::Keys(key) = route {
            return v2::keys::handle(self, port, source, key, request).await;
        }
        // Large futures are boxed: that of each request would include them, and is moved several times.
        Box::pin(self.handle_admitted(port, source, route, request)).await
    }

    /// Handles a request if its caller may use the endpoint.
    async fn handle_admitted(
        self: &Arc<Self>,
        port: &Port,
        source: &Source,
        route: Route<'_>,
        request: &mut Request<Incoming>,
    ) -> Reply {
        let (caller, body) = match self.admit(port, source, route, request).await {
            Ok(admitted) => admitted,
            Err(reply) => return reply,
        };
        if !route.needs_author(request.method()) {
            return self
                .dispatch(port, source, route, (caller, body), request)
                .await;
        }
        let author = auth::author::describe(
            self,
            source,
            &caller,
            request.headers(),
            request.extensions(),
        );
        let handling = Box::pin(self.dispatch(port, source, route, (caller, body), request));
        AUTHOR.scope(author, handling).await
    }

    /// Calls the handler of an endpoint with the results of [`ApiState::admit`].
    async fn dispatch(
        self: &Arc<Self>,
        port: &Port,
        source: &Source,
        route: Route<'_>,
        (caller, body): (Principal, Bytes),
        request: &mut Request<Incoming>,
    ) -> Reply {
        match route {
            Route::History(route) => {
                Box::pin(v2::history::handle(
                    self,
                    route,
                    (source, caller),
                    (&*request, body),
                ))
                .await
            }
            Route::Keys(key) => v2::keys::handle(self, port, source, key, request).await,
            Route::Transaction => {
                Box::pin(v2::transaction::handle(self, (source, caller), request)).await
            }
            Route::Auth(route) => {
                Box::pin(v2::auth::handle(self, route, request.method(), &body)).await
            }
            Route::Enrolment => Box::pin(v2::hosts::check_in_again(self, source, request)).await,
            Route::Hosts(route) => {
                Box::pin(v2::hosts::handle(
                    self,
                    route,
                    request.method(),
                    request.uri().query(),
                    &body,
                ))
                .await
            }
            Route::Records(route) => {
                Box::pin(v2::records::handle(self, route, (source, &caller), request)).await
            }
            Route::Fleet if request.method() == Method::PUT => {
                Box::pin(v2::fleet::store(self, port, source, request)).await
            }
            Route::Site(route) => {
                let result = Box::pin(v2::sites::respond(self, route, caller, request)).await;
                v2::history::to_reply(result)
            }
            Route::Failures => {
                let query = request.uri().query();
                let reader = v2::fleet::to_reader(&caller, request);
                Box::pin(v2::fleet::list_failures(self, reader, query)).await
            }
            Route::Activity => {
                v2::fleet::list_activity(self, v2::fleet::to_reader(&caller, request))
            }
            Route::Events => Box::pin(v2::events::wait(self, &caller, request)).await,
            Route::Followers => {
                Box::pin(v2::followers::wait(self, &caller, request.uri().query())).await
            }
            Route::HookGroups => {
                Box::pin(v2::fleet::list_hook_groups(
                    self,
                    &caller,
                    request.uri().query(),
                ))
                .await
            }
            Route::UncheckedHooks => Box::pin(v2::fleet::list_unchecked_hooks(self, &caller)).await,
            Route::RenderingHooks => Box::pin(v2::fleet::list_rendering_hooks(self, &caller)).await,
            Route::Templates => Box::pin(v2::fleet::list_templates(self, &caller)).await,
            Route::Fleet => Box::pin(v2::fleet::view(self, &caller)).await,
            Route::Renewals => Box::pin(v2::renewals::renew_batch(self, caller, request)).await,
            Route::OwnRenewal => {
                Box::pin(v2::renewals::renew_own(self, source, caller, request)).await
            }
            Route::LockQueue => v2::locks::read_queue(self, &caller, request.uri().query()),
            Route::Version => v2::about::version(),
            Route::Monitoring(route) => ops::monitoring::member(self, route, request).await,
            Route::Relay(id, route) => {
                Box::pin(ops::relay::respond(self, id, route, request)).await
            }
            Route::Backup => v2::backup::handle(self),
            Route::Alarms => v2::alarms::handle(self, request.method()).await,
            Route::ClusterVersion => {
                Box::pin(v2::about::cluster_version(self, request.method())).await
            }
            Route::Leader => {
                let reply = v2::fleet::confirm(self, source, request, v2::about::leader(self));
                ops::host_poll::complete(self, request.headers(), reply).await
            }
            Route::Machines => v2::about::machines(self),
            Route::SelfStats => v2::stats::own(self),
            Route::StoreStats => v2::stats::store(self),
            Route::LeaderStats => v2::stats::leader(self, request),
            Route::MemberList if request.method() == Method::POST => v2::members::refuse_addition(),
            Route::MemberList => v2::members::list(self),
            Route::MemberLeader => v2::members::leader(self),
            Route::Member(id) => v2::members::change(self, request.method(), id).await,
            Route::Root => ops::console::root(request.headers()),
            Route::Console(file) => ops::console::handle(file, request.headers()),
            Route::ConsoleSecrets => ops::console::list_secrets(self, &caller),
            Route::ConsoleProblems => Box::pin(ops::problems::list(self, &caller)).await,
            Route::ConsoleStatus => {
                Box::pin(ops::status::console(self, &caller, request.headers())).await
            }
            Route::Takeover => takeover::respond(port),
            Route::Peer(route) => {
                Box::pin(admin::handle(self, port, route, request.method(), body)).await
            }
        }
    }

    /// Authorizes a request, and reads the body of an administrative `PUT`, or of a `POST` to the history.
    #[expect(clippy::result_large_err, reason = "the error is the response")]
    async fn admit(
        &self,
        port: &Port,
        source: &Source,
        route: Route<'_>,
        request: &mut Request<Incoming>,
    ) -> Result<(Principal, Bytes), Reply> {
        self.apply_latest_rules(route, request).await?;
        let caller = self.identify(port, source, route, request).await?;
        let has_body = matches!(
            (route, request.method()),
            (
                Route::Auth(_) | Route::Hosts(_) | Route::Peer(_),
                &Method::PUT
            ) | (Route::History(_), &Method::POST)
        );
        if !has_body {
            return Ok((caller, Bytes::new()));
        }
        let body = Box::pin(http1::body::whole(request, &self.policy.limits)).await;
        let body = body.map_err(|rejection| reply::rejected(rejection, self.index()))?;
        // A client can take minutes to send the body, and lose its rights meanwhile.
        self.apply_latest_rules(route, request).await?;
        let caller = self.identify(port, source, route, request).await?;
        Ok((caller, body))
    }

    /// Waits for the latest access rules if the route needs them, since this member may be behind.
    #[expect(clippy::result_large_err, reason = "the error is the response")]
    async fn apply_latest_rules(
        &self,
        route: Route<'_>,
        request: &Request<Incoming>,
    ) -> Result<(), Reply> {
        let reads = matches!(*request.method(), Method::GET | Method::HEAD);
        let changes_cluster = route.need(request.method()) == Some(Need::ChangeCluster) && !reads;
        // A backup has every write that was acknowledged before the request, unless it is local.
        let needs_latest = matches!(
            route,
            Route::Auth(_) | Route::History(_) | Route::Site(_) | Route::LockQueue
        ) || matches!(route, Route::Backup)
            && !v2::params::has_pair(request.uri().query(), "local=true")
            || changes_cluster;
        if !needs_latest {
            return Ok(());
        }
        let waited = Box::pin(self.service.barrier()).await;
        let has_message = matches!(
            route,
            Route::Auth(_)
                | Route::Hosts(_)
                | Route::Member(_)
                | Route::Records(_)
                | Route::History(_)
                | Route::Site(_)
        );
        waited.map_err(|refused| {
            if has_message {
                reply::refused_message(refused)
            } else {
                reply::refused(refused, self.index())
            }
        })
    }

    /// Identifies the caller, and checks the permission that the route needs.
    #[expect(clippy::result_large_err, reason = "the error is the response")]
    async fn identify(
        &self,
        port: &Port,
        source: &Source,
        route: Route<'_>,
        request: &Request<Incoming>,
    ) -> Result<Principal, Reply> {
        let need = route.need(request.method());
        let rules = self.service.rules();
        // Without access control, keys are open to everyone, but the history of administration and the
        // output of hooks are not.
        let is_open =
            !rules.enabled && route != Route::History(HistoryRoute::List) && !route.shows_output();
        if need.map_or(is_open, |need| need == Need::Nothing) {
            return Ok(Principal::Anonymous);
        }
        let listener = (port, &self.policy.peer_names);
        let headers = request.headers();
        if !rules.enabled
            && request
                .extensions()
                .get::<CertifiedAdministrator>()
                .is_some()
            && auth::caller::is_from_here(headers)
        {
            return Ok(Principal::Root);
        }
        let identify =
            auth::caller::identify(listener, source, headers, &rules, &self.service.passwords);
        let mut caller = Box::pin(identify).await;
        if !rules.enabled && route.shows_output() {
            // Refuse nobody, not even a revoked host, because the rest of the response is open.
            return Ok(caller.unwrap_or(Principal::Anonymous));
        }
        if matches!(
            (port, &caller),
            (Port::Client | Port::Peer(_), Ok(Principal::Anonymous))
        ) && let Some(host) = auth::enrolled::identify_host(request.extensions(), headers)
        {
            let denied = Unidentified::Denied(Denied::Credentials);
            caller = self.service.admits(&host).then_some(host).ok_or(denied);
        }
        let has_message = matches!(
            route,
            Route::Member(_)
                | Route::Auth(_)
                | Route::Hosts(_)
                | Route::Records(_)
                | Route::History(_)
                | Route::Fleet
                | Route::Followers
                | Route::Failures
                | Route::Activity
                | Route::Events
                | Route::Site(_)
        );
        let denied = match caller {
            Ok(caller)
                if matches!(route, Route::Keys(_) | Route::Transaction)
                    && self.hides_v2_keys(&caller, request) =>
            {
                Denied::Credentials
            }
            Ok(caller) if need.is_none_or(|need| rules.allows(&caller, need, "")) => {
                return Ok(caller);
            }
            Ok(_) if rules.enabled => Denied::Credentials,
            Ok(_) => Denied::Remote,
            Err(Unidentified::Denied(denied)) => denied,
            Err(Unidentified::Busy) if has_message => return Err(reply::busy_passwords_message()),
            Err(Unidentified::Busy) => return Err(reply::busy_passwords(self.index())),
        };
        denied.log(source, request);
        Err(if has_message {
            reply::denied_message(&denied)
        } else {
            reply::denied(&denied, self.index())
        })
    }

    /// Returns whether the v2 keys are off for a request. The socket of a worker has them, but with access control not for
    /// guests: anybody can pass for a worker, and an operator who has turned v2 off has had no reason to restrict `guest`.
    fn hides_v2_keys(&self, caller: &Principal, request: &Request<Incoming>) -> bool {
        request.extensions().get::<HiddenV2>().is_some()
            && (!auth::caller::is_from_proxy_socket(request.headers())
                || *caller == Principal::Anonymous && self.service.has_access_control())
    }

    /// Returns the current index of the store.
    fn index(&self) -> u64 {
        self.service.applied().store.index()
    }
}
