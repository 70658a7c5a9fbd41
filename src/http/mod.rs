//! The client API, and the pages of the peer port.
//!
//! The way of a request: [`serve`] (connections and their limits), `protocols` (pages or links), `route` (page and
//! methods), `body` and [`params`] (a typed, validated request), then one file for each kind of page: `keys`,
//! `watching`, `stats`, `about`, `monitoring` (with `health` and `metrics`), `status`, `alarms`, `members`, `admin`,
//! `backup`, `console`; a standby has the pages in `standby` instead. `reply` makes the response, and is the only file
//! that names status numbers. hyper sends it, and `events` what follows the head of a watch.

mod admin;
mod auth;
mod conn;
mod endpoint;
mod http1;
mod ops;
mod passwords;
pub mod port;
mod reply;
mod route;
mod standby;
mod starting;
mod v2;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Method, Request};
use jiff::Timestamp;

pub use self::admin::peer;
pub use self::v2::auth_requests;
pub use self::v2::json;
pub use self::v2::multipart;
pub use self::v2::params;
pub use admin::peer::PeerPages;
pub use auth::cors::Cors;
pub use auth::hosts::AllowedHosts;
pub use conn::activity::{HEAD_TIME_MAX, STREAM_STALL_MAX};
pub use conn::policy::{ConnectionPolicy, PeerNames};
pub use conn::protocols::Protocols;
pub use conn::serve::{GRACE, serve, serve_connection};
pub use conn::source::Source;
pub use conn::unix::serve_unix;
pub use conn::workers::Lanes;
pub use endpoint::{Endpoint, ServicePages};
pub use http1::body::{Body, has_long_query};
pub use http1::head::{HEADER_BYTES_MAX, REQUEST_LINE_BYTES_MAX};
pub use ops::server_metrics::ServerMetrics;
pub use port::Port;
pub use route::clean;
pub use standby::StandbyPages;
pub use starting::starting;

use crate::access::{Caller, Need};
use crate::cluster::{ClusterId, MemberId};
use crate::consensus::Handle;
use crate::membership::admin::Administration;
use crate::net::tls::Connector;
use crate::service::Service;
use crate::transport::Stats;
use auth::caller::Unidentified;
use auth::denied::Denied;
use passwords::Passwords;
use reply::Reply;
use route::Page;

/// Timeouts and limits for one client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Timeout for reading a request, and for waiting for the next one; zero for none. When it expires, the
    /// connection is closed. Does not apply to watches.
    pub read: Duration,
    /// Timeout for writing to a client that does not read; zero for none. When it expires, the connection is
    /// closed. A watch has [`STREAM_STALL_MAX`] instead.
    pub write: Duration,
    /// Maximum length of a value, in bytes; a longer one is answered with 413.
    pub value_bytes: usize,
}

/// What the pages show about this member beyond its store.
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
    /// Connects to members whose URL is `https`.
    pub tls: Connector,
    /// When it started.
    pub started: Timestamp,
    /// Statistics of its messages to and from other members.
    pub traffic: Arc<Stats>,
    /// Whether its console offers to change keys.
    pub console_edits: bool,
}

/// The pages of a member, for both ports.
pub struct Pages {
    service: Arc<Service>,
    member: MemberDescription,
    administration: Administration,
    policy: ConnectionPolicy,
    passwords: Passwords,
    last_event: v2::nodes::LastEvent,
    survey: ops::status::Survey,
}

impl Default for Limits {
    /// Five minutes as in 0.4.6, values of 10 MiB.
    fn default() -> Self {
        Self {
            read: Duration::from_secs(300),
            write: Duration::from_secs(300),
            value_bytes: 10 << 20,
        }
    }
}

impl Pages {
    /// The pages of the member behind `handle`. Watches end with the stop signal of `policy`.
    pub fn new(
        handle: Handle,
        member: MemberDescription,
        administration: Administration,
        policy: ConnectionPolicy,
    ) -> Arc<Self> {
        Arc::new(Self {
            administration,
            service: Service::new(handle),
            member,
            policy,
            passwords: Passwords::default(),
            last_event: v2::nodes::LastEvent::default(),
            survey: ops::status::Survey::default(),
        })
    }

    /// Answer one request from `source`.
    async fn answer(
        self: &Arc<Self>,
        port: &Port,
        source: &Source,
        request: &mut Request<Incoming>,
    ) -> Reply {
        let path = match route::clean(request.uri().path()) {
            Ok(path) => path.into_owned(),
            Err(rejection) => return reply::rejected(rejection, self.index()),
        };
        let page = match port {
            // There is no peer port at the socket: it has the pages for administration too.
            Port::Client if matches!(source, Source::Unix { .. }) => {
                route::client(&path).or_else(|| route::peer(&path))
            }
            Port::Client => route::client(&path),
            Port::Peer(_) => route::peer(&path).or_else(|| {
                ops::relay::parse_at_peer_port(self, source, &path).map(Page::Monitoring)
            }),
            Port::Monitoring => route::monitoring(&path),
        };
        let Some(page) = page else {
            return reply::not_found();
        };
        if let Some(allow) = page.refuses(request.method()) {
            return reply::not_allowed(allow);
        }
        if let Page::Keys(key) = page {
            return v2::keys::answer(self, port, source, key, request).await;
        }
        // Large futures are boxed: that of each request would have room for them, and is moved several times.
        Box::pin(self.answer_admitted(port, source, page, request)).await
    }

    /// Answer a request if its caller may use the page.
    async fn answer_admitted(
        self: &Arc<Self>,
        port: &Port,
        source: &Source,
        page: Page<'_>,
        request: &mut Request<Incoming>,
    ) -> Reply {
        let (caller, body) = match self.admit(port, source, page, request).await {
            Ok(admitted) => admitted,
            Err(reply) => return reply,
        };
        match page {
            Page::Keys(key) => v2::keys::answer(self, port, source, key, request).await,
            Page::Transaction => Box::pin(v2::transaction::answer(self, caller, request)).await,
            Page::Auth(page) => {
                Box::pin(v2::auth::answer(self, page, request.method(), &body)).await
            }
            Page::Version => v2::about::version(),
            Page::Monitoring(page) => ops::monitoring::member(self, page, request).await,
            Page::Relay(id, page) => Box::pin(ops::relay::respond(self, id, page, request)).await,
            Page::Backup => v2::backup::answer(self),
            Page::Alarms => v2::alarms::answer(self, request.method()).await,
            Page::ClusterVersion => {
                Box::pin(v2::about::cluster_version(self, request.method())).await
            }
            Page::Leader => v2::about::leader(self),
            Page::Machines => v2::about::machines(self),
            Page::SelfStats => v2::stats::own(self),
            Page::StoreStats => v2::stats::store(self),
            Page::LeaderStats => v2::stats::leader(self, request),
            Page::MemberList if request.method() == Method::POST => v2::members::refuse_addition(),
            Page::MemberList => v2::members::list(self),
            Page::MemberLeader => v2::members::leader(self),
            Page::Member(id) => v2::members::change(self, request.method(), id).await,
            Page::Root => ops::console::root(request.headers()),
            Page::Console(file) => ops::console::answer(file, request.headers()),
            Page::ConsoleStatus => {
                Box::pin(ops::status::console(self, &caller, request.headers())).await
            }
            Page::Peer(page) => {
                Box::pin(admin::answer(self, port, page, request.method(), body)).await
            }
        }
    }

    /// The caller of a request, who may do what the page needs, and the body if few callers may change the page.
    async fn admit(
        &self,
        port: &Port,
        source: &Source,
        page: Page<'_>,
        request: &mut Request<Incoming>,
    ) -> Result<(Caller, Bytes), Reply> {
        self.apply_latest_rules(page, request).await?;
        let caller = self.identify(port, source, page, request).await?;
        if !matches!(page, Page::Auth(_) | Page::Peer(_)) || *request.method() != Method::PUT {
            return Ok((caller, Bytes::new()));
        }
        let body = Box::pin(http1::body::whole(request, &self.policy.limits)).await;
        let body = body.map_err(|rejection| reply::rejected(rejection, self.index()))?;
        // A client can take minutes to send the body, and lose its rights meanwhile.
        self.apply_latest_rules(page, request).await?;
        let caller = self.identify(port, source, page, request).await?;
        Ok((caller, body))
    }

    /// Where the latest rules decide, also at a member that is behind, wait until they are applied here.
    async fn apply_latest_rules(
        &self,
        page: Page<'_>,
        request: &Request<Incoming>,
    ) -> Result<(), Reply> {
        let reads = matches!(*request.method(), Method::GET | Method::HEAD);
        let changes_cluster = page.need(request.method()) == Some(Need::ChangeCluster) && !reads;
        let needs_latest = matches!(page, Page::Auth(_))
            || matches!(page, Page::Backup) && !v2::backup::is_local(request.uri().query())
            || changes_cluster;
        if !needs_latest {
            return Ok(());
        }
        let waited = Box::pin(self.service.barrier()).await;
        let has_message = matches!(page, Page::Auth(_) | Page::Member(_));
        waited.map_err(|refused| match has_message {
            true => reply::refused_message(refused),
            false => reply::refused(refused, self.index()),
        })
    }

    /// The caller of a request, who may do what the page needs.
    async fn identify(
        &self,
        port: &Port,
        source: &Source,
        page: Page<'_>,
        request: &Request<Incoming>,
    ) -> Result<Caller, Reply> {
        let need = page.need(request.method());
        let rules = self.service.rules();
        // Without access control, keys are open to everyone.
        if need.map_or(!rules.enabled, |need| need == Need::Nothing) {
            return Ok(Caller::Anonymous);
        }
        let listener = (port, &self.policy.peer_names);
        let headers = request.headers();
        let identify = auth::caller::identify(listener, source, headers, &rules, &self.passwords);
        let caller = Box::pin(identify).await;
        let has_message = matches!(page, Page::Member(_) | Page::Auth(_));
        let denied = match caller {
            Ok(caller) if need.is_none_or(|need| rules.may(&caller, need, "")) => {
                return Ok(caller);
            }
            Ok(_) if rules.enabled => Denied::Credentials,
            Ok(_) => Denied::Remote,
            Err(Unidentified::Denied(denied)) => denied,
            Err(Unidentified::Busy) if has_message => return Err(reply::busy_passwords_message()),
            Err(Unidentified::Busy) => return Err(reply::busy_passwords(self.index())),
        };
        denied.log(source, request);
        Err(match has_message {
            true => reply::denied_message(&denied),
            false => reply::denied(&denied, self.index()),
        })
    }

    /// The current index of the store.
    fn index(&self) -> u64 {
        self.service.applied().store.index()
    }
}
