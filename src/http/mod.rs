//! The client API, and the pages of the peer port.
//!
//! The way of a request: [`serve`] (connections and their limits), `protocols` (pages or links), `route` (page and
//! methods), `body` and [`params`] (a typed, validated request), then one file for each kind of page: `keys`,
//! `watching`, `stats`, `about`, `monitoring` (with `health` and `metrics`), `status`, `alarms`, `members`, `admin`,
//! `backup`, `console`; a standby has the pages in `standby` instead. `reply` makes the response, and is the only file
//! that names status numbers. hyper sends it, and `events` what follows the head of a watch.

mod about;
mod accept;
mod activity;
mod admin;
mod alarms;
mod auth;
pub mod auth_requests;
mod backup;
mod balance;
mod body;
mod browser;
mod caller;
mod chunks;
mod console;
mod cors;
mod denied;
mod endpoint;
mod events;
mod head;
mod health;
mod hosts;
mod idempotency;
mod input;
pub mod json;
mod keys;
mod lanes;
mod linger;
mod long_responses;
mod members;
mod metrics;
mod monitoring;
pub mod multipart;
mod nodes;
mod observed;
pub mod params;
mod passwords;
pub mod peer;
mod policy;
pub mod port;
mod protocols;
mod reply;
mod requests;
mod rights;
mod route;
mod serve;
mod server_metrics;
mod socket;
mod source;
mod standby;
mod starting;
mod stats;
mod status;
mod transaction;
mod unix;
mod watching;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Method, Request};
use jiff::Timestamp;

pub use activity::{HEAD_TIME_MAX, STREAM_STALL_MAX};
pub use body::{Body, has_long_query};
pub use cors::Cors;
pub use endpoint::{Endpoint, ServicePages};
pub use head::{HEADER_BYTES_MAX, REQUEST_LINE_BYTES_MAX};
pub use hosts::AllowedHosts;
pub use lanes::Lanes;
pub use peer::PeerPages;
pub use policy::{ConnectionPolicy, PeerNames};
pub use port::Port;
pub use protocols::Protocols;
pub use route::clean;
pub use serve::{GRACE, serve, serve_connection};
pub use server_metrics::ServerMetrics;
pub use source::Source;
pub use standby::StandbyPages;
pub use starting::starting;
pub use unix::serve_unix;

use crate::access::{Caller, Need, Rules};
use crate::cluster::{ClusterId, MemberId};
use crate::consensus::Handle;
use crate::membership::admin::Administration;
use crate::net::tls::Connector;
use crate::transport::Stats;
use caller::Unidentified;
use denied::Denied;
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
    handle: Handle,
    member: MemberDescription,
    administration: Administration,
    policy: ConnectionPolicy,
    passwords: Passwords,
    watchers: Arc<AtomicU64>,
    last_event: nodes::LastEvent,
    survey: status::Survey,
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
            handle,
            member,
            policy,
            passwords: Passwords::default(),
            watchers: Arc::default(),
            last_event: nodes::LastEvent::default(),
            survey: status::Survey::default(),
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
            Port::Peer(_) => route::peer(&path),
            Port::Monitoring => route::monitoring(&path),
        };
        let Some(page) = page else {
            return reply::not_found();
        };
        if let Some(allow) = page.refuses(request.method()) {
            return reply::not_allowed(allow);
        }
        if let Page::Keys(key) = page
            && self.is_open(page, request.method())
        {
            return keys::answer(self, Caller::Anonymous, key, request).await;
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
            Page::Keys(key) => keys::answer(self, caller, key, request).await,
            Page::Transaction => Box::pin(transaction::answer(self, caller, request)).await,
            Page::Auth(page) => Box::pin(auth::answer(self, page, request.method(), &body)).await,
            Page::Version => about::version(),
            Page::Monitoring(page) => monitoring::member(self, page, request).await,
            Page::Backup => backup::answer(self),
            Page::Alarms => alarms::answer(self, request.method()).await,
            Page::Leader => about::leader(self),
            Page::Machines => about::machines(self),
            Page::SelfStats => stats::own(self),
            Page::StoreStats => stats::store(self),
            Page::LeaderStats => stats::leader(self, request),
            Page::MemberList if request.method() == Method::POST => members::refuse_addition(),
            Page::MemberList => members::list(self),
            Page::MemberLeader => members::leader(self),
            Page::Member(id) => members::change(self, request.method(), id).await,
            Page::Root => console::root(request.headers()),
            Page::Console(file) => console::answer(file, request.headers()),
            Page::ConsoleStatus => {
                Box::pin(status::console(self, &caller, request.headers())).await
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
        let body = Box::pin(body::whole(request, &self.policy.limits)).await;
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
            || matches!(page, Page::Backup) && !backup::is_local(request.uri().query())
            || changes_cluster;
        if !needs_latest {
            return Ok(());
        }
        let waited = Box::pin(self.handle.barrier()).await;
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
        if self.is_open(page, request.method()) {
            return Ok(Caller::Anonymous);
        }
        let rules = self.rules();
        let listener = (port, &self.policy.peer_names);
        let headers = request.headers();
        let identify = caller::identify(listener, source, headers, &rules, &self.passwords);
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

    /// Whether everyone may use a page. That is so for keys while access control is off.
    fn is_open(&self, page: Page<'_>, method: &Method) -> bool {
        match page.need(method) {
            Some(need) => need == Need::Nothing,
            None => !self.handle.applied().store.access().enabled,
        }
    }

    /// Users and roles as of now.
    fn rules(&self) -> Arc<Rules> {
        self.handle.applied().store.access().clone()
    }

    /// The current index of the store.
    fn index(&self) -> u64 {
        self.handle.applied().store.index()
    }
}
