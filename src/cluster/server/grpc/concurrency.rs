//! The Lock and Election services.

use futures_util::{StreamExt, stream};
use tonic::Status;

use oxetcd_base::proto::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, LockRequest,
    LockResponse, ProclaimRequest, ProclaimResponse, ResignRequest, ResignResponse, UnlockRequest,
    UnlockResponse,
};
use oxetcd_store::mvcc::{Error, Put};

use super::kv::to_message;
use super::{Call, Messages};
use crate::service::v3::{First, Observer, V3Error};

/// etcd's text for a call of a candidate whose key is gone.
const NOT_LEADER: &str = "election: not leader";

/// The number of times that a name or a key is in the transaction of a call, at most.
const KEY_COPIES: usize = 6;

pub(super) async fn lock(call: &Call, request: LockRequest) -> Result<LockResponse, Status> {
    let LockRequest { name, lease } = request;
    check_size(call, &name, &[])?;
    let acquiring = (call.service).acquire(&call.caller, &name, lease, Default::default());
    let acquired = acquiring.await.map_err(to_status)?;
    let (own, header) = acquired.ok_or_else(|| Status::unknown("mutex: session is expired"))?;
    Ok(LockResponse {
        header: call.respond(header),
        key: own.key.clone(),
    })
}

pub(super) async fn unlock(call: &Call, request: UnlockRequest) -> Result<UnlockResponse, Status> {
    check_size(call, &[], &request.key)?;
    let header = call.service.unlock(&call.caller, request.key).await;
    let header = call.respond(header.map_err(to_status)?);
    Ok(UnlockResponse { header })
}

pub(super) async fn campaign(
    call: &Call,
    request: CampaignRequest,
) -> Result<CampaignResponse, Status> {
    let CampaignRequest { name, lease, value } = request;
    check_size(call, &name, &value)?;
    let acquiring = call.service.acquire(&call.caller, &name, lease, value);
    let acquired = acquiring.await.map_err(to_status)?;
    let (own, header) = acquired.ok_or_else(|| Status::unknown(NOT_LEADER))?;
    Ok(CampaignResponse {
        header: call.respond(header),
        leader: Some(LeaderKey {
            name,
            key: own.key.clone(),
            rev: own.create_revision,
            lease: own.lease,
        }),
    })
}

pub(super) async fn proclaim(
    call: &Call,
    request: ProclaimRequest,
) -> Result<ProclaimResponse, Status> {
    let leader = require(request.leader)?;
    check_size(call, &leader.key, &request.value)?;
    let put = Put {
        key: leader.key,
        value: request.value,
        lease: leader.lease,
        ..Put::default()
    };
    let header = call.service.proclaim(&call.caller, put, leader.rev).await;
    let header = header.map_err(to_status)?;
    let header = call.respond(header.ok_or_else(|| Status::unknown(NOT_LEADER))?);
    Ok(ProclaimResponse { header })
}

pub(super) async fn resign(call: &Call, request: ResignRequest) -> Result<ResignResponse, Status> {
    let LeaderKey { key, rev, .. } = require(request.leader)?;
    check_size(call, &key, &[])?;
    let header = call.service.resign(&call.caller, key, rev).await;
    let header = call.respond(header.map_err(to_status)?);
    Ok(ResignResponse { header })
}

pub(super) async fn leader(call: &Call, request: LeaderRequest) -> Result<LeaderResponse, Status> {
    let first = call.service.first_in_queue(&call.caller, &request.name);
    let (leader, header) = first.await.map_err(to_status)?;
    let leader = leader.ok_or_else(|| Status::unknown("election: no leader"))?;
    Ok(to_response(call, (leader, header)))
}

pub(super) async fn observe(
    call: Call,
    request: LeaderRequest,
) -> Result<Messages<LeaderResponse>, Status> {
    check_size(&call, &request.name, &[])?;
    let observer = Observer::new(call.service.clone(), call.caller.clone(), request.name);
    let leaders = stream::try_unfold((call, observer), async |(call, mut observer)| {
        let first = observer.next().await.map_err(to_status)?;
        Ok(Some((to_response(&call, first), (call, observer))))
    });
    Ok(leaders.boxed())
}

fn to_response(call: &Call, (leader, header): First) -> LeaderResponse {
    LeaderResponse {
        header: call.respond(header),
        kv: Some(to_message(&leader)),
    }
}

fn require(leader: Option<LeaderKey>) -> Result<LeaderKey, Status> {
    leader.ok_or_else(|| Status::unknown("\"leader\" field must be provided"))
}

/// Applies the limit of a request on keys to the transaction that a call becomes.
fn check_size(call: &Call, key: &[u8], value: &[u8]) -> Result<(), Status> {
    if KEY_COPIES * key.len() + value.len() > call.service.limits.request_bytes {
        return Err(Status::unknown("etcdserver: request is too large"));
    }
    Ok(())
}

/// Converts an error. In these services etcd gives the store's errors the code `Unknown`. Those after which a client should
/// try again or log in again keep theirs.
fn to_status(error: V3Error) -> Status {
    match error {
        V3Error::Store(Error::InvalidToken)
        | V3Error::LoginEnded(_)
        | V3Error::Unavailable(_)
        | V3Error::NeedsAuthor => error.into(),
        V3Error::Store(error) => Status::unknown(error.to_string()),
    }
}
