//! Measures each request, and logs it if it is slow, or if everything is logged.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hyper::header::{HeaderName, HeaderValue};
use hyper::{HeaderMap, Request};
use tracing::{Level, trace, warn};

use oxetcd_system::host::log_limit::RateLimit;

use crate::http::reply::Reply;
use crate::http::{ApiState, Endpoint, Source};

/// A request that takes longer is logged as slow.
pub(crate) const SLOW_REQUEST: Duration = Duration::from_secs(1);

/// The longest id of a request that is taken from its client.
const ID_BYTES_MAX: usize = 128;

const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// A request that is being handled.
pub(crate) struct Observed {
    started: Instant,
    /// Its id, if all requests are logged.
    id: Option<HeaderValue>,
}

/// The time that a request waited for the cluster; in the extensions of the response to a slow one.
#[derive(Clone, Copy)]
struct ClusterWait(Duration);

/// Notes that the request of this response waited for the cluster since `since`.
pub(crate) fn note_cluster_wait(reply: &mut Reply, since: Instant) {
    let waited = since.elapsed();
    if waited >= SLOW_REQUEST {
        reply.extensions_mut().insert(ClusterWait(waited));
    }
}

impl Observed {
    /// Begins to measure a request.
    pub(crate) fn new<B>(request: &Request<B>) -> Self {
        Self {
            started: Instant::now(),
            id: tracing::enabled!(Level::TRACE).then(|| choose_id(request.headers())),
        }
    }

    /// Counts the request, and logs it.
    pub(crate) fn finish<B>(
        self,
        endpoint: &Endpoint,
        client: &Source,
        request: &Request<B>,
        reply: &mut Reply,
    ) {
        let (took, status) = (self.started.elapsed(), reply.status());
        let is_watch = reply.body().is_watch();
        if endpoint.is_client_port() {
            let requests = &endpoint.policy().metrics.requests;
            requests.count(request.method(), status, (!is_watch).then_some(took));
        }
        if took >= SLOW_REQUEST && !is_watch {
            log_slow(endpoint, client, request, reply, took);
        }
        if let Some(id) = self.id {
            let (method, path, status) = (request.method(), request.uri().path(), status.as_u16());
            let took_ms = took.as_secs_f64() * 1000.0;
            trace!(?id, %method, path, status, took_ms, "request");
            reply.headers_mut().insert(REQUEST_ID, id);
        }
    }
}

/// Logs a slow request with where the time went: to the cluster, and within that perhaps to the disk of this member.
fn log_slow<B>(
    endpoint: &Endpoint,
    client: &Source,
    request: &Request<B>,
    reply: &Reply,
    took: Duration,
) {
    static RATE_LIMIT: RateLimit = RateLimit::new();
    let Some(suppressed) = RATE_LIMIT.allow(Instant::now()) else {
        return;
    };
    let waited = reply.extensions().get::<ClusterWait>();
    let cluster_ms = waited.map_or(0, |ClusterWait(waited)| waited.as_millis());
    let disk_ms = match endpoint {
        Endpoint::Member(_, api) => longest_log_write(api).as_millis(),
        Endpoint::Standby(..) | Endpoint::Joining(_) | Endpoint::Service(..) => 0,
    };
    let (method, path) = (request.method(), request.uri().path());
    let (status, took_ms) = (reply.status().as_u16(), took.as_millis());
    warn!(%method, path, %client, status, took_ms, cluster_ms, disk_ms, suppressed, "slow request");
}

/// Returns the longest recent write to the log of a member.
pub(crate) fn longest_log_write(api: &ApiState) -> Duration {
    let view = api.service.applied();
    view.metrics.longest_log_write.get(view.origin.elapsed())
}

/// Returns the id that the client gave, or a new one.
fn choose_id(headers: &HeaderMap) -> HeaderValue {
    static LAST: AtomicU64 = AtomicU64::new(0);
    if let Some(id) = headers.get(REQUEST_ID)
        && id.len() <= ID_BYTES_MAX
    {
        return id.clone();
    }
    let number = LAST.fetch_add(1, Ordering::Relaxed) + 1;
    let id = format!("{:x}-{number:x}", std::process::id());
    HeaderValue::try_from(id).unwrap_or(HeaderValue::from_static("unknown"))
}
