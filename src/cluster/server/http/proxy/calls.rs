//! Forwarding of v3 calls. All go to a member as gRPC, those of the gateway with messages in JSON, so that thousands of
//! streams share a connection. As in v2, a read is retried at every member, and a write only while none has received it.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use hyper::http::request::Parts;
use tonic::Status;

use oxetcd_base::cluster::Address;
use oxetcd_base::proto::{HealthCheckRequest, Member, MemberListResponse, StatusResponse};
use oxetcd_store::mvcc::Error;
use oxetcd_system::net::watch::is_own_client;

use super::ProxyApi;
use super::exchange::{exchange, select_metadata};
use super::forward::{HEAD_TIMEOUTS, describe_failure};
use super::messages::SendError;
use super::upstream::Upstream;
use super::watch::{WatchCall, WatchRequests};
use crate::grpc::{Format, Handler, Messages, Method, require_known_service, to_frame, to_health};
use crate::http::Source;
use crate::http::auth::caller::is_via_proxy;
use crate::http::v3::{Payload, requires_leader};

const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// The streams that have no end. All other calls postpone a planned change of the member.
const ENDLESS: [&str; 2] = [WATCH, "/etcdserverpb.Lease/LeaseKeepAlive"];

impl ProxyApi {
    /// Runs a call at the first member that takes it.
    ///
    /// # Errors
    ///
    /// The member's error; `Unavailable` without its response; `PermissionDenied` for a write at a read-only proxy.
    pub(in crate::http) async fn forward_call(
        &self,
        method: Method,
        format: Format,
        head: &Parts,
        source: &Source,
        mut requests: Payload,
    ) -> Result<Payload, Status> {
        if is_via_proxy(&head.headers) {
            return Err(Status::failed_precondition(
                "a proxy does not forward for another proxy",
            ));
        }
        let single = requests.single();
        if method.path.starts_with("/grpc.health.") {
            return check_health(method, format, &single);
        }
        if self.is_standby && method.path == "/etcdserverpb.Maintenance/Defragment" {
            return Err(Status::failed_precondition(format!(
                "{} is a standby and has no data to defragment: use a member",
                self.name
            )));
        }
        if self.is_read_only && !method.is_read(format, &single)? {
            return Err(Status::permission_denied(
                "this proxy is read-only (-proxy readonly)",
            ));
        }

        // Let our own clients resume their watches themselves. A hook must notice a member's
        // restart, because it then lists its keys again.
        let resumes_itself = is_own_client(&head.headers);
        let mut watch = None;
        if method.path == WATCH && !resumes_itself {
            watch = Some(WatchRequests::intercept(&mut requests));
        }

        let upstream = &self.upstream;
        let running = Arc::clone(&upstream.requests).read_owned().await;
        let mut requests = Some(requests);
        let mut reasons = Vec::new();
        let metadata = select_metadata(&head.headers, self.acts_as_host(source, &head.headers));
        let route = upstream.route.borrow().clone();

        for member in route.members {
            let channel = match upstream.connect_for_call(&member, &route.cluster).await {
                Ok(channel) => channel,
                Err(error) => {
                    reasons.push((member, error));
                    continue;
                }
            };
            if !reasons.is_empty() {
                upstream.fail_over_to(&member);
            }

            let sent = requests
                .take()
                .unwrap_or_else(|| Payload::One(single.clone()));
            let can_repeat = matches!(sent, Payload::One(_));
            let given_up = async {
                let timeout = tokio::time::sleep(upstream.time_limit * HEAD_TIMEOUTS);
                tokio::select! {
                    () = upstream.given_up(&member) => "it failed a health check",
                    () = channel.lost() => "the connection was lost",
                    () = timeout, if !method.is_long_lived() => "timeout",
                }
            };
            let result = tokio::select! {
                result = exchange(upstream, channel.clone(), method, format, &metadata, sent) => result,
                reason = given_up => Err(SendError::Unknown(reason.to_owned())),
            };

            match result {
                Ok(Ok(Payload::One(list))) if method.is_member_list() && !self.is_standby => {
                    return replace_client_urls(
                        format,
                        &list,
                        &self.own_url(source, &head.uri, &head.headers),
                    );
                }
                Ok(Ok(Payload::One(status)))
                    if method.path == "/etcdserverpb.Maintenance/Status" && self.is_standby =>
                {
                    return remove_member_id(format, &status);
                }
                Ok(Ok(Payload::One(response))) => return to_frame(&response).map(Payload::One),
                Ok(Ok(Payload::Many(responses))) if !ENDLESS.contains(&method.path) => {
                    let holding = responses.inspect(move |_| {
                        let _held_by_the_stream = &running;
                    });
                    return Ok(Payload::Many(StreamExt::boxed(holding)));
                }
                Ok(Ok(Payload::Many(mut responses))) => {
                    if let Some(watch) = watch {
                        let call = WatchCall {
                            upstream: Arc::clone(upstream),
                            method,
                            format,
                            metadata,
                            cluster: route.cluster,
                            requires_leader: requires_leader(head),
                        };
                        responses = watch.relay(call, responses);
                    } else if resumes_itself {
                        responses = end_at_move(Arc::clone(upstream), member, responses);
                    }
                    return Ok(Payload::Many(responses));
                }
                // The code with which a client may repeat the call at another endpoint.
                Ok(Err(status))
                    if self.is_standby
                        && source.certificate().is_some()
                        && status.message() == Error::UserEmpty.to_string() =>
                {
                    return Err(Status::unavailable(format!(
                        "{} is a standby and cannot forward the name in a client certificate: log in with a password, or \
                         use a member, such as {member}",
                        self.name
                    )));
                }
                Ok(response) => return response,
                Err(error @ SendError::Unsent(_)) if can_repeat => reasons.push((member, error)),
                Err(error) if can_repeat && method.is_read(format, &single)? => {
                    reasons.push((member, error))
                }
                Err(error) => {
                    return Err(Status::unavailable(format!(
                        "the proxy has no response from {member} ({error}); a write may still be applied"
                    )));
                }
            }
        }
        Err(Status::unavailable(describe_failure(
            upstream,
            route.fault,
            &reasons,
        )))
    }
}

/// Ends a stream when the proxy leaves `member`, so that its client follows, and the load spreads.
fn end_at_move(
    upstream: Arc<Upstream>,
    member: Address,
    responses: Messages<Bytes>,
) -> Messages<Bytes> {
    let state = (upstream, member, responses);
    let responses = stream::unfold(state, |(upstream, member, mut responses)| async move {
        let next = tokio::select! {
            biased;
            next = responses.next() => next?,
            () = upstream.abandoned(&member) => Err(Status::unavailable("the proxy has changed to another member")),
        };
        Some((next, (upstream, member, responses)))
    });
    responses.boxed()
}

/// Serves gRPC's health service. Like `/livez`, it is about this process and needs no member.
fn check_health(method: Method, format: Format, request: &[u8]) -> Result<Payload, Status> {
    let request: HealthCheckRequest = format.decode(request)?;
    let health = to_health(request.service.is_empty(), false);
    let encode = |health| Ok(Payload::One(format.encode(&health)?.into()));
    if matches!(method.handler, Handler::Unary(_)) {
        return encode(require_known_service(health)?);
    }
    let unchanging = encode(health)?.into_stream().chain(stream::pending());
    Ok(Payload::Many(unchanging.boxed()))
}

/// Gives a standby's status the id 0, so that it is not shown as the member behind it, or as a second leader.
fn remove_member_id(format: Format, status: &[u8]) -> Result<Payload, Status> {
    let mut status: StatusResponse = format.decode(status)?;
    // Without a leader, 0 is the leader's id.
    if let Some(header) = status.header.as_mut().filter(|_| status.leader != 0) {
        header.member_id = 0;
    }
    Ok(Payload::One(format.encode(&status)?.into()))
}

/// Names the proxy as the only client URL: clients replace their endpoints with the listed ones, and may not reach the members.
/// It stands for one voter, the member in use if that votes. Listed for each, it would show dead members as healthy.
fn replace_client_urls(format: Format, list: &[u8], url: &str) -> Result<Payload, Status> {
    let mut list: MemberListResponse = format.decode(list)?;
    let in_use = list.header.as_ref().map(|header| header.member_id);
    for member in &mut list.members {
        member.client_urls.clear();
    }
    // Clients skip learners, and members that have not started and so have no name.
    let rank = |member: &&mut Member| {
        (
            member.is_learner,
            member.name.is_empty(),
            Some(member.id) != in_use,
        )
    };
    if let Some(member) = list.members.iter_mut().min_by_key(rank) {
        member.client_urls.push(url.to_owned());
    }
    Ok(Payload::One(format.encode(&list)?.into()))
}
