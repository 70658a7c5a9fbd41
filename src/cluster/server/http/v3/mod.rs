//! The transports of the v3 API. `grpc` and `gateway` read requests and write responses; between them a [`Session`] runs
//! the call: at a member its handler in `crate::grpc`, at a proxy by forwarding.

mod batch;
mod deadline;
pub(super) mod gateway;
pub(super) mod grpc;
pub(super) mod reader;
mod slow;
pub(super) mod stall;
mod statuses;

use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use hyper::http::request::Parts;
use tonic::{Code, Status};
use tracing::trace;

use oxetcd_base::access::Principal;
use oxetcd_base::proto::{MINOR_VERSION, VERSION};
use oxetcd_system::config::V3Limits;
use oxetcd_system::limits::{Client, Resource, Share};

use super::auth::{author, caller, token};
use super::proxy::ProxyApi;
use super::reply::{self, Reply};
use super::{ApiState, ConnectionPolicy, Endpoint, Port, Source, StandbyPages};
use crate::grpc::{Call, Capacity, Format, Handler, Messages, Method, Started, UnsentBytes, hold};
use crate::service::authorship::AUTHOR;
use crate::service::v3::V3Error;
use deadline::Deadline;
use slow::Timed;

/// The election timeouts without a leader after which a call with `hasleader` is ended, as in etcd.
const LEADERLESS_TIMEOUTS: u32 = 3;

/// The shortest time between two checks for a leader.
const LEADER_CHECK_MIN: Duration = Duration::from_millis(100);

/// The state that the calls of a connection share.
pub(super) struct Session {
    backend: Backend,
    source: Source,
    /// Whether the client's certificate may administer while access control is off.
    is_certified: bool,
    client: Client,
    unsent: UnsentBytes,
    /// The capacity of its watches. It is their own, so that a stalled one delays no read or write.
    unsent_events: OnceLock<UnsentBytes>,
}

enum Backend {
    Member(Arc<ApiState>),
    Standby(Arc<StandbyPages>),
    Proxy(Arc<ProxyApi>),
}

/// The requests of a call without gRPC's prefix, or its responses with it.
pub(super) enum Payload {
    One(Bytes),
    Many(Messages<Bytes>),
}

/// Returns the response to `/version` at the v3 address.
pub(super) fn version() -> Reply {
    reply::json(format!(
        r#"{{"etcdserver":"{VERSION}","etcdcluster":"{MINOR_VERSION}","storage":"{MINOR_VERSION}"}}"#
    ))
}

impl Payload {
    /// Returns the only message; an empty one for a stream.
    pub(super) fn single(&self) -> Bytes {
        match self {
            Self::One(message) => message.clone(),
            Self::Many(_) => Bytes::new(),
        }
    }

    /// Returns the length of the only message; 0 for a stream.
    fn single_length(&self) -> usize {
        match self {
            Self::One(message) => message.len(),
            Self::Many(_) => 0,
        }
    }

    /// Counts the bytes of the messages as those that a call receives.
    fn count_as_requests(self, started: &Started) -> Self {
        match self {
            Self::One(message) => {
                started.count_request(&message);
                Self::One(message)
            }
            Self::Many(messages) => Self::Many(started.count_requests(messages)),
        }
    }

    pub(super) fn into_stream(self) -> Messages<Bytes> {
        match self {
            Self::One(message) => stream::iter([Ok(message)]).boxed(),
            Self::Many(messages) => messages,
        }
    }
}

impl Session {
    /// Returns the session of a client; none at a port without the v3 API.
    pub(super) fn open(
        endpoint: &Endpoint,
        proxy: Option<&Arc<ProxyApi>>,
        is_certified: bool,
        source: &Source,
        client: &Client,
    ) -> Option<Self> {
        let backend = match endpoint {
            Endpoint::Member(Port::Client, api) => Backend::Member(api.clone()),
            Endpoint::Standby(Port::Client, standby) => match standby.proxy.get() {
                Some(proxy) => Backend::Proxy(proxy.clone()),
                None => Backend::Standby(standby.clone()),
            },
            Endpoint::Joining(_) | Endpoint::Service(..) => Backend::Proxy(proxy?.clone()),
            Endpoint::Member(..) | Endpoint::Standby(..) => return None,
        };
        Some(Self {
            backend,
            source: source.clone(),
            is_certified,
            client: client.clone(),
            unsent: UnsentBytes::default(),
            unsent_events: OnceLock::new(),
        })
    }

    fn policy(&self) -> &ConnectionPolicy {
        match &self.backend {
            Backend::Member(api) => &api.policy,
            Backend::Standby(standby) => standby.policy(),
            Backend::Proxy(proxy) => &proxy.policy,
        }
    }

    /// Returns the length of the longest request in this format.
    fn request_bytes_max(&self, format: Format) -> usize {
        format.request_bytes_max(match &self.backend {
            Backend::Member(api) => api.service.limits.request_bytes,
            Backend::Standby(_) => V3Limits::default().request_bytes,
            Backend::Proxy(proxy) => proxy.request_bytes,
        })
    }

    /// Waits for the body of a request, within the read timeout.
    async fn read_in_time<T>(&self, reading: impl Future<Output = T>) -> Result<T, Status> {
        let time_max = Some(self.policy().limits.read).filter(|limit| !limit.is_zero());
        // The timer starts only if the body is not here yet.
        let read = tokio::time::timeout(time_max.unwrap_or(Duration::MAX), reading).await;
        read.map_err(|_| Status::deadline_exceeded("timeout while reading the request"))
    }

    /// Runs a call once `requests` has arrived, and counts it.
    async fn call(
        &self,
        method: Method,
        format: Format,
        head: &Parts,
        requests: impl Future<Output = Result<Payload, Status>>,
    ) -> Result<Payload, Status> {
        static CLIENT_VERSION: hyper::header::HeaderName =
            hyper::header::HeaderName::from_static("client-api-version");
        let version = head
            .headers
            .get(&CLIENT_VERSION)
            .map(|value| value.as_bytes());
        let started = self.policy().metrics.requests.calls.start(method, version);
        let is_proxy = matches!(self.backend, Backend::Proxy(_));
        let deadline = Deadline::read(&head.headers, format, is_proxy);
        let result = match requests
            .await
            .and_then(|requests| Ok((requests.count_as_requests(&started), deadline?)))
        {
            // Boxed, since the future of each short call would include this one.
            Ok((requests, deadline)) if method.is_long_lived() => {
                let starting = self.start_long_lived(method, format, head, requests, deadline);
                match Box::pin(starting).await {
                    Ok((Payload::Many(responses), end, share)) => {
                        trace!(method = method.path, client = %self.source, "stream opened");
                        return Ok(Payload::Many(supervise(responses, end, started, share)));
                    }
                    result => result.map(|(response, ..)| response),
                }
            }
            Ok((request, deadline)) => {
                let timed = Timed::new(self, method, started.since(), request.single_length());
                let result = tokio::select! {
                    biased;
                    status = deadline.wait() => Err(status),
                    result = self.dispatch(method, format, head, request) => result,
                };
                match &result {
                    Ok(response) => timed.finish(Code::Ok, response.single_length()),
                    Err(status) => timed.finish(status.code(), 0),
                }
                result
            }
            Err(status) => Err(status),
        };
        if let Ok(Payload::One(response)) = &result {
            started.count_response(response);
        }
        let code = result.as_ref().map_or_else(Status::code, |_| Code::Ok);
        trace!(method = method.path, client = %self.source, ?code, "call handled");
        started.finish(code);
        result
    }

    /// Starts a call that may last for days. Returns its response, the event that must end it, and its share of the watches.
    async fn start_long_lived(
        &self,
        method: Method,
        format: Format,
        head: &Parts,
        requests: Payload,
        deadline: Deadline,
    ) -> Result<(Payload, BoxFuture<'static, Status>, Share), Status> {
        let share = self.client.take(Resource::Watches, 1)?;
        let mut stop = self.policy().stop.clone();
        let member = match &self.backend {
            Backend::Member(api) if requires_leader(head) => Some(api.clone()),
            Backend::Member(_) | Backend::Standby(_) | Backend::Proxy(_) => None,
        };
        let mut end = Box::pin(async move {
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => Status::unavailable("etcdserver: server stopped"),
                status = deadline.wait() => status,
                Some(()) = wait_for_leader_loss(member) => no_leader(),
            }
        });
        let response = tokio::select! {
            biased;
            status = &mut end => return Err(status),
            response = self.dispatch(method, format, head, requests) => response?,
        };
        Ok((response, end, share))
    }

    /// Forwards a call, and takes the capacity for its response as a member does.
    async fn forward(
        &self,
        proxy: &ProxyApi,
        method: Method,
        format: Format,
        head: &Parts,
        requests: Payload,
    ) -> Result<Payload, Status> {
        let (request, mut first) = (requests.single(), Some(requests));
        let is_read = || method.is_read(format, &request).unwrap_or(false);
        let forward = || {
            let requests = first
                .take()
                .unwrap_or_else(|| Payload::One(request.clone()));
            async move {
                let forwarded = proxy.forward_call(method, format, head, &self.source, requests);
                let response = forwarded.await?;
                let length = response.single_length();
                Ok((response, length))
            }
        };
        let (response, _, capacity) =
            Capacity::run(&self.client, &self.unsent, is_read, forward).await?;
        Ok(match response {
            Payload::One(response) => Payload::One(hold(response, capacity)),
            responses @ Payload::Many(_) => responses,
        })
    }

    async fn dispatch(
        &self,
        method: Method,
        format: Format,
        head: &Parts,
        requests: Payload,
    ) -> Result<Payload, Status> {
        let api = match &self.backend {
            Backend::Member(api) => api,
            Backend::Standby(standby) => {
                return Err(Status::unavailable(standby.describe_members()));
            }
            Backend::Proxy(proxy) => {
                return Box::pin(self.forward(proxy, method, format, head, requests)).await;
            }
        };
        if requires_leader(head) && api.service.leaderless_for().is_some() {
            return Err(no_leader());
        }
        let caller = if method.is_anonymous() {
            Principal::Anonymous
        } else if method.is_member_list() && token::is_from_patroni(&head.headers) {
            // Patroni 4.0 lists the members before it logs in, and cannot start if that fails. The v2 API gives anybody
            // the same list.
            Principal::Root
        } else {
            token::identify(head, &self.source, &api.service, method.token_use()).await?
        };
        let call = self.to_call(api, method, head, caller);
        Ok(match method.handler {
            Handler::Unary(run) => {
                // Naming the caller costs time, so a write of keys is first tried without it.
                let call = if method.is_administrative() || author::asks_for_change(&head.headers) {
                    call
                } else {
                    match run(method, call, format, requests.single()).await {
                        Err(status) if needs_author(&status) => {}
                        result => return result.map(Payload::One),
                    }
                    let caller =
                        token::identify(head, &self.source, &api.service, method.token_use());
                    self.to_call(api, method, head, Box::pin(caller).await?)
                };
                let author = author::describe(
                    api,
                    &self.source,
                    &call.caller,
                    &head.headers,
                    &head.extensions,
                );
                let running = run(method, call, format, requests.single());
                Payload::One(Box::pin(AUTHOR.scope(author, running)).await?)
            }
            Handler::ServerStream(run) => {
                Payload::Many(run(call, format, requests.single()).await?)
            }
            Handler::Bidirectional(run) => {
                Payload::Many(run(call, format, requests.into_stream()).await?)
            }
        })
    }

    #[inline]
    fn to_call(&self, api: &ApiState, method: Method, head: &Parts, caller: Principal) -> Call {
        let is_on_host = self.source.is_local();
        let may_administer =
            (is_on_host || self.is_certified) && caller::is_from_here(&head.headers);
        Call {
            service: api.service.clone(),
            administration: api.administration.clone(),
            caller,
            cluster_id: api.member.cluster,
            member_id: api.member.id,
            is_local: is_on_host && may_administer,
            may_administer,
            address: match self.source {
                Source::Tcp { client, .. } => Some(client),
                Source::Unix { .. } | Source::Internal => None,
            },
            client: self.client.clone(),
            unsent: match method.handler {
                // A proxy's connection carries the streams of many clients, and one that stalls must not delay the others.
                Handler::ServerStream(_) | Handler::Bidirectional(_)
                    if caller::is_proxied(&head.headers) =>
                {
                    UnsentBytes::default()
                }
                Handler::Unary(_) | Handler::ServerStream(_) => self.unsent.clone(),
                Handler::Bidirectional(_) => {
                    self.unsent_events.get_or_init(UnsentBytes::default).clone()
                }
            },
        }
    }
}

fn needs_author(status: &Status) -> bool {
    let cause = std::error::Error::source(status).and_then(|cause| cause.downcast_ref::<V3Error>());
    cause == Some(&V3Error::NeedsAuthor)
}

/// Passes responses on until they end, fail, or `end` completes. Then the call is counted and its resources are freed.
fn supervise(
    responses: Messages<Bytes>,
    end: BoxFuture<'static, Status>,
    started: Started,
    share: Share,
) -> Messages<Bytes> {
    let mut running = Some((responses, end, started, share));
    Box::pin(stream::poll_fn(move |context| {
        let Some((responses, end, started, _)) = &mut running else {
            return Poll::Ready(None);
        };
        let next = match end.poll_unpin(context) {
            Poll::Ready(status) => Some(Err(status)),
            Poll::Pending => std::task::ready!(responses.poll_next_unpin(context)),
        };
        let code = match &next {
            Some(Ok(response)) => {
                started.count_response(response);
                return Poll::Ready(next);
            }
            Some(Err(status)) => status.code(),
            None => Code::Ok,
        };
        if let Some((_, _, started, _)) = running.take() {
            started.finish(code);
        }
        Poll::Ready(next)
    }))
}

/// Returns whether the call has the metadata `hasleader`.
pub(super) fn requires_leader(head: &Parts) -> bool {
    let mut headers = head.headers.iter();
    headers.any(|(name, value)| {
        matches!(name.as_str(), "hasleader" | "grpc-metadata-hasleader") && value == "true"
    })
}

pub(super) fn no_leader() -> Status {
    Status::unavailable("etcdserver: no leader")
}

/// Waits until the member has been without a leader for longer than an election takes. Returns none without a member.
async fn wait_for_leader_loss(member: Option<Arc<ApiState>>) -> Option<()> {
    let api = member?;
    let timeout = api.policy.metrics.election_timeout.max(LEADER_CHECK_MIN);
    let patience = LEADERLESS_TIMEOUTS * timeout;
    loop {
        // Idle streams cost one wakeup in this time, and the end is still on time.
        let leaderless = api.service.leaderless_for().unwrap_or_default();
        match patience.checked_sub(leaderless) {
            Some(rest) => tokio::time::sleep(rest).await,
            None => return Some(()),
        }
    }
}
