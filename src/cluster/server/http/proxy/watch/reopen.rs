//! Opens a watch stream again after its member has failed, unless the cluster's history has changed.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hyper::HeaderMap;
use hyper::header::HeaderValue;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use oxetcd_base::cluster::Address;
use oxetcd_base::proto::{RangeRequest, RangeResponse};
use oxetcd_base::util::backoff::{Backoff, jitter};
use oxetcd_store::mvcc::Error;
use oxetcd_system::net::liveness::{Freshness, QUORUM_HEADER};

use super::open_queue;
use super::state::{SeenPut, refuse_other_history};
use crate::grpc::{Format, Messages, Method, PREFIX_BYTES};
use crate::http::proxy::channels::Channel;
use crate::http::proxy::dialer::HostRefused;
use crate::http::proxy::exchange::exchange;
use crate::http::proxy::forward::HEAD_TIMEOUTS;
use crate::http::proxy::messages::{make_get, read_short};
use crate::http::proxy::upstream::Upstream;
use crate::http::v3::{Payload, no_leader};

/// The longest wait for a member. It covers the reboot of a cluster's only member.
const OUTAGE_MAX: Duration = Duration::from_secs(300);

/// The longest wait of a stream that requires a leader, in connect timeouts. It covers a failover
/// with an election.
const LEADERLESS_TIMEOUTS: u32 = 2;

const RETRY_PAUSE: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(500));

/// The data with which the proxy repeats a client's call of `Watch`.
pub(in crate::http::proxy) struct WatchCall {
    pub(in crate::http::proxy) upstream: Arc<Upstream>,
    pub(in crate::http::proxy) method: Method,
    pub(in crate::http::proxy) format: Format,
    /// The call's metadata. It has the client's credentials, so each member checks them again.
    pub(in crate::http::proxy) metadata: HeaderMap,
    /// The ID of the cluster in which the stream began.
    pub(in crate::http::proxy) cluster: String,
    pub(in crate::http::proxy) requires_leader: bool,
}

/// The queue of requests and the responses of a stream at one member.
type MemberStream = (mpsc::Sender<Bytes>, Messages<Bytes>);

enum ReopenError {
    Transient,
    Final(Status),
}

impl WatchCall {
    /// Returns whether a stream has ended because of its member, so that another one may continue it.
    pub(super) fn is_member_failure(&self, status: &Status) -> bool {
        let has_login_ended = [
            Error::InvalidToken,
            Error::UserEmpty,
            Error::PermissionDenied,
        ]
        .iter()
        .any(|error| status.message() == error.to_string());
        let is_requested_end = self.requires_leader && status.message() == no_leader().message();
        status.code() == Code::Unavailable && !has_login_ended && !is_requested_end
    }

    /// Waits for a working member, and opens a stream there.
    ///
    /// # Errors
    ///
    /// `Unavailable` if no member works in time, the cluster has another history, or the member
    /// refuses the client or this host. That is the code after which etcd's clients open a new stream.
    pub(super) async fn reopen(&self, last_put: Option<&SeenPut>) -> Result<MemberStream, Status> {
        let time_limit = self.upstream.time_limit;
        let retrying = async {
            let mut pause = RETRY_PAUSE;
            loop {
                sleep(jitter(pause.next_delay())).await;
                match timeout(time_limit * HEAD_TIMEOUTS, self.attempt(last_put)).await {
                    Ok(Ok(stream)) => return Ok(stream),
                    Ok(Err(ReopenError::Final(status))) => return Err(status),
                    Ok(Err(ReopenError::Transient)) | Err(_) => {}
                }
            }
        };

        let (patience, error) = if self.requires_leader {
            (time_limit * LEADERLESS_TIMEOUTS, no_leader())
        } else {
            let seconds = OUTAGE_MAX.as_secs();
            let reason = format!("the proxy has reached no member with a quorum for {seconds} s");
            (OUTAGE_MAX, Status::unavailable(reason))
        };
        timeout(patience, retrying).await.map_err(|_| error)?
    }

    /// Tries the member in use.
    async fn attempt(&self, last_put: Option<&SeenPut>) -> Result<MemberStream, ReopenError> {
        let route = self.upstream.route.borrow().clone();
        if route.cluster != self.cluster {
            return Err(ReopenError::Final(refuse_other_history()));
        }
        let member = route.members.first().ok_or(ReopenError::Transient)?;

        // One reinstalled or lagging host ends no stream, as long as the proxy finds another member.
        let end_unless_routed = |status| match route.fault {
            Some(_) => ReopenError::Final(status),
            None => ReopenError::Transient,
        };

        let opening = async {
            let shared = self.upstream.dialer.share(member).await;
            if let Some(refusal) = shared.as_ref().err().and_then(to_refusal) {
                return Err(end_unless_routed(refusal));
            }

            if shared.is_err()
                && route.fault.is_some()
                && let Some(refusal) = self.find_refusal(&route.members[1..]).await
            {
                // The proxy stays with a dead member if all others refuse this host, so only they can tell why.
                return Err(ReopenError::Final(refusal));
            }

            let channel = shared.ok().flatten().ok_or(ReopenError::Transient)?;
            if channel.cluster != self.cluster {
                return Err(end_unless_routed(refuse_other_history()));
            }

            catch_up(&channel).await?;
            if let Some(put) = last_put {
                self.check_history(&channel, put).await?;
            }
            self.open(&channel).await
        };
        tokio::select! {
            opened = opening => opened,
            () = self.upstream.abandoned(member) => Err(ReopenError::Transient),
        }
    }

    /// Returns the first reason that one of these members gives for not admitting this host.
    async fn find_refusal(&self, members: &[Address]) -> Option<Status> {
        let dialer = &self.upstream.dialer;
        let mut attempts = FuturesUnordered::new();
        for member in members {
            attempts.push(dialer.share(member));
        }

        while let Some(shared) = attempts.next().await {
            if let Some(refusal) = shared.as_ref().err().and_then(to_refusal) {
                return Some(refusal);
            }
        }
        None
    }

    /// Fails if the member lacks a write that the client has seen. A member that has started from an
    /// old copy of its directory keeps the cluster ID, and may have passed the old revision again.
    async fn check_history(
        &self,
        channel: &Arc<Channel>,
        put: &SeenPut,
    ) -> Result<(), ReopenError> {
        let method = Method::from_grpc_path("/etcdserverpb.KV/Range").expect("a method of the API");
        let request = RangeRequest {
            key: put.key.clone(),
            revision: put.revision,
            serializable: true,
            ..RangeRequest::default()
        };
        let frame = Bytes::from(self.format.encode(&request).map_err(ReopenError::Final)?);
        let request = Payload::One(frame.slice(PREFIX_BYTES..));

        // Ignore a refusal. A compaction or a lost permission proves nothing, and a revision that
        // is too low also shows in the stream's first response.
        let Ok(response) = self.send(channel, method, request).await? else {
            return Ok(());
        };

        let found: RangeResponse = self
            .format
            .decode(response.single())
            .map_err(ReopenError::Final)?;
        if found.kvs.first().map(SeenPut::new).as_ref() != Some(put) {
            return Err(ReopenError::Final(refuse_other_history()));
        }
        Ok(())
    }

    async fn open(&self, channel: &Arc<Channel>) -> Result<MemberStream, ReopenError> {
        let (queue, requests) = open_queue();
        match self.send(channel, self.method, requests).await? {
            Ok(responses) => Ok((queue, responses.into_stream())),
            Err(refusal) => Err(ReopenError::Final(Status::unavailable(refusal.message()))),
        }
    }

    /// Makes a call with the client's credentials. The inner error is a lasting refusal.
    async fn send(
        &self,
        channel: &Arc<Channel>,
        method: Method,
        requests: Payload,
    ) -> Result<Result<Payload, Status>, ReopenError> {
        let channel = Arc::clone(channel);
        let result = exchange(
            &self.upstream,
            channel,
            method,
            self.format,
            &self.metadata,
            requests,
        )
        .await;

        match result.map_err(|_| ReopenError::Transient)? {
            Err(status) if matches!(status.code(), Code::Unavailable | Code::ResourceExhausted) => {
                Err(ReopenError::Transient)
            }
            response => Ok(response),
        }
    }
}

/// Returns the status for the client if a connection has failed because the member does not admit this host.
fn to_refusal(error: &io::Error) -> Option<Status> {
    let refusal = HostRefused::find(error)?;
    Some(Status::unavailable(refusal.to_string()))
}

/// Waits until the member has applied all committed writes. Its permissions are then current, and a
/// revision below the client's proves that writes were lost.
async fn catch_up(channel: &Channel) -> Result<(), ReopenError> {
    let mut request = make_get("/v2/leader");
    let freshness = HeaderValue::from_static(Freshness::Current.as_str());
    request.headers_mut().insert(QUORUM_HEADER, freshness);

    let response = channel
        .send_plain(request)
        .await
        .map_err(|_| ReopenError::Transient)?;
    let response = read_short(response)
        .await
        .map_err(|_| ReopenError::Transient)?;

    if !response.headers().contains_key(QUORUM_HEADER) || !response.status().is_success() {
        return Err(ReopenError::Transient);
    }
    Ok(())
}
