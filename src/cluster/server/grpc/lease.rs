//! The Lease service.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
use futures_util::stream::{self, FuturesOrdered};
use futures_util::{FutureExt, StreamExt};
use tonic::Status;

use oxetcd_base::proto::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use oxetcd_store::mvcc::{LeaseId, Operation};

use super::{Call, Messages};
use crate::service::v3::{Renewed, V3Error};

/// Maximum number of requests in a batch of renewals. Further ones stay unread until it is submitted.
const BATCH_REQUESTS_MAX: usize = 4096;

/// Number of a stream's batches that wait for their commit at once.
const BATCHES_MAX: usize = 2;

/// A stream of renewals. A client renews all its leases on one, and repeats those that have no response yet. So the requests
/// that arrive during a commit are committed together. Each gets a response, in order.
struct KeepAlive {
    call: Call,
    /// `None` after their end.
    requests: Option<Messages<LeaseKeepAliveRequest>>,
    /// The error that ended them. It follows the responses.
    failure: Option<Status>,
    /// The requests of the next batch.
    waiting: Vec<LeaseId>,
    committing: FuturesOrdered<BoxFuture<'static, Batch>>,
    /// The batch whose responses are being sent.
    responding: Option<Batch>,
}

/// Requests, and the outcome of their commit.
struct Batch {
    ids: std::vec::IntoIter<LeaseId>,
    renewed: Renewed,
    result: Result<(), V3Error>,
}

pub(super) async fn grant(
    call: &Call,
    request: LeaseGrantRequest,
) -> Result<LeaseGrantResponse, Status> {
    let granted = call.service.grant(&call.caller, request.id, request.ttl);
    let ((id, ttl), header) = granted.await?;
    Ok(LeaseGrantResponse {
        header: call.respond(header),
        id,
        ttl,
        error: String::new(),
    })
}

pub(super) async fn revoke(
    call: &Call,
    request: LeaseRevokeRequest,
) -> Result<LeaseRevokeResponse, Status> {
    let revoke = Operation::Revoke(request.id);
    let (_, header) = call.service.submit(&call.caller, &revoke).await?;
    let header = call.respond(header);
    Ok(LeaseRevokeResponse { header })
}

pub(super) async fn keep_alive(
    call: Call,
    requests: Messages<LeaseKeepAliveRequest>,
) -> Result<Messages<LeaseKeepAliveResponse>, Status> {
    let mut renewals = KeepAlive {
        call,
        requests: Some(requests),
        failure: None,
        waiting: Vec::new(),
        committing: FuturesOrdered::new(),
        responding: None,
    };

    // Many clients open a stream for each renewal. If it has already arrived, send the headers with
    // its response, as etcd does, which spares both sides a wakeup.
    let has_request = poll_fn(|context| {
        renewals.read_requests(context);
        Poll::Ready(!renewals.waiting.is_empty())
    });
    let has_request = has_request.await;
    let mut responses = stream::poll_fn(move |context| renewals.poll_next(context));
    let first = if has_request {
        responses.next().await
    } else {
        None
    };
    Ok(stream::iter(first).chain(responses).boxed())
}

impl KeepAlive {
    fn poll_next(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<LeaseKeepAliveResponse, Status>>> {
        loop {
            if let Some(response) = self.next_response() {
                return Poll::Ready(Some(response));
            }
            self.read_requests(context);
            if !self.waiting.is_empty() && self.committing.len() < BATCHES_MAX {
                self.submit();
                continue;
            }
            self.responding = ready!(self.committing.poll_next_unpin(context));
            match (&self.responding, &self.requests) {
                (Some(_), _) => {}
                (None, Some(_)) => return Poll::Pending,
                (None, None) => return Poll::Ready(self.failure.take().map(Err)),
            }
        }
    }

    fn next_response(&mut self) -> Option<Result<LeaseKeepAliveResponse, Status>> {
        let batch = self.responding.as_mut()?;
        let id = batch.ids.next()?;
        let Some(&(ttl, header)) = batch.renewed.get(&id) else {
            return batch.result.err().map(|error| Err(error.into()));
        };
        let header = self.call.respond(header);
        Some(Ok(LeaseKeepAliveResponse { header, id, ttl }))
    }

    fn read_requests(&mut self, context: &mut Context<'_>) {
        while self.waiting.len() < BATCH_REQUESTS_MAX
            && let Some(requests) = &mut self.requests
            && let Poll::Ready(next) = requests.poll_next_unpin(context)
        {
            match next.transpose() {
                Ok(Some(request)) => self.waiting.push(request.id),
                ended @ (Ok(None) | Err(_)) => (self.requests, self.failure) = (None, ended.err()),
            }
        }
    }

    fn submit(&mut self) {
        let (ids, call) = (std::mem::take(&mut self.waiting), self.call.clone());
        let commit = async move {
            let (renewed, result) = call.service.renew_all(&call.caller, &ids).await;
            Batch {
                ids: ids.into_iter(),
                renewed,
                result,
            }
        };
        self.committing.push_back(commit.boxed());
    }
}

pub(super) async fn time_to_live(
    call: &Call,
    request: LeaseTimeToLiveRequest,
) -> Result<LeaseTimeToLiveResponse, Status> {
    let status = call.service.lease(&call.caller, request.id, request.keys);
    let (status, header) = status.await?;
    let (ttl, granted_ttl, keys) = status.map_or((-1, 0, Vec::new()), |status| {
        (status.remaining, status.granted, status.keys)
    });
    Ok(LeaseTimeToLiveResponse {
        header: call.respond(header),
        id: request.id,
        ttl,
        granted_ttl,
        keys,
    })
}

pub(super) async fn leases(
    call: &Call,
    _: LeaseLeasesRequest,
) -> Result<LeaseLeasesResponse, Status> {
    let (ids, header) = call.service.leases(&call.caller).await?;
    Ok(LeaseLeasesResponse {
        header: call.respond(header),
        leases: ids.into_iter().map(|id| LeaseStatus { id }).collect(),
    })
}
