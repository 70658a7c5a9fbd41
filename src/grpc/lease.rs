//! The Lease service.

use futures_util::StreamExt;
use tonic::Status;

use super::{Call, Messages};
use crate::proto::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use crate::store::mvcc::Operation;

/// Number of renewals of one stream that wait for their commit together. A client renews all its leases on one stream.
const RENEWALS_MAX: usize = 64;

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
    let renewals = requests.map(move |request| {
        let call = call.clone();
        async move {
            let id = request?.id;
            let (ttl, header) = call.service.renew(&call.caller, id).await?;
            let header = call.respond(header);
            Ok(LeaseKeepAliveResponse { header, id, ttl })
        }
    });
    Ok(renewals.buffered(RENEWALS_MAX).boxed())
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
