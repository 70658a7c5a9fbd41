//! The service Cluster.

use tonic::{Code, Status};

use oxetcd_base::cluster::reconfiguration::{ChangeError, MemberChange, parse_peer_urls};
use oxetcd_base::cluster::{MemberId, Refusal};
use oxetcd_base::metrics::rare;
use oxetcd_base::proto::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse, ResponseHeader,
};

use super::Call;
use crate::service::v3::{Restriction, list_client_urls};

pub(super) async fn list_members(
    call: &Call,
    request: MemberListRequest,
) -> Result<MemberListResponse, Status> {
    if request.linearizable {
        call.admit_current(Restriction::User).await?;
    } else {
        call.admit(Restriction::User).await?;
    }
    Ok(MemberListResponse {
        header: make_header(call),
        members: list(call),
    })
}

pub(super) async fn add_member(
    call: &Call,
    request: MemberAddRequest,
) -> Result<MemberAddResponse, Status> {
    call.admit_administrator().await?;
    let added = call.administration.add_member(
        &request.peer_urls,
        request.is_learner,
        call.service.limits.learners,
    );
    let permit = added.await.map_err(|refusal| to_status(&refusal))?;
    let member = Member {
        id: permit.id.get(),
        peer_urls: permit.peer_urls,
        is_learner: permit.is_learner,
        ..Member::default()
    };
    Ok(MemberAddResponse {
        header: make_header(call),
        member: Some(member),
        members: list(call),
    })
}

pub(super) async fn remove_member(
    call: &Call,
    request: MemberRemoveRequest,
) -> Result<MemberRemoveResponse, Status> {
    let (header, mut members) = change(call, request.id, |id| Ok(MemberChange::Remove(id))).await?;
    // A member may never apply its own removal.
    members.retain(|member| member.id != request.id);
    Ok(MemberRemoveResponse { header, members })
}

pub(super) async fn update_member(
    call: &Call,
    request: MemberUpdateRequest,
) -> Result<MemberUpdateResponse, Status> {
    let update = |id| {
        Ok(MemberChange::Update(
            id,
            parse_peer_urls(&request.peer_urls)?,
        ))
    };
    let (header, members) = change(call, request.id, update).await?;
    Ok(MemberUpdateResponse { header, members })
}

pub(super) async fn promote_member(
    call: &Call,
    request: MemberPromoteRequest,
) -> Result<MemberPromoteResponse, Status> {
    let (header, members) = change(call, request.id, |id| Ok(MemberChange::Promote(id))).await?;
    Ok(MemberPromoteResponse { header, members })
}

/// Authorizes and carries out a change of the member `id`. Returns the members after it.
async fn change(
    call: &Call,
    id: u64,
    to_change: impl FnOnce(MemberId) -> Result<MemberChange, ChangeError>,
) -> Result<(Option<ResponseHeader>, Vec<Member>), Status> {
    call.admit_administrator().await?;
    let member = MemberId::new(id).ok_or(ChangeError::NotFound);
    let change = member.and_then(to_change).map_err(convert_error)?;
    let changed = call.administration.change_member(&change).await;
    if matches!(change, MemberChange::Promote(_)) {
        count_promotion(changed.as_ref().err());
    }
    changed.map_err(|refusal| to_status(&refusal))?;
    Ok((make_header(call), list(call)))
}

/// Returns the header of a response about members. As in etcd, it has no revision.
fn make_header(call: &Call) -> Option<ResponseHeader> {
    let header = call.respond(call.service.header())?;
    Some(ResponseHeader {
        revision: 0,
        ..header
    })
}

fn count_promotion(refusal: Option<&Refusal>) {
    let Some(refusal) = refusal else {
        return rare::count("etcd_server_learner_promote_successes", &[]);
    };
    let reason = ChangeError::of(refusal).map(|error| error.to_string());
    rare::count(
        "etcd_server_learner_promote_failures",
        &[reason.as_deref().unwrap_or("other")],
    );
}

fn list(call: &Call) -> Vec<Member> {
    let applied = call.service.applied();
    let (store, local) = (&applied.store, call.is_local.then_some(call.member_id));
    let members = store.listed_members().into_iter().map(|listed| {
        let id = listed.id;
        // A host that joined without a permit is a learner until it has caught up.
        let is_joining = store.permit(id).is_none() && !applied.is_voter(id);
        Member {
            id: id.get(),
            name: listed.name,
            peer_urls: listed.peer_urls,
            client_urls: list_client_urls(store, id, local),
            is_learner: listed.is_learner || is_joining,
        }
    });
    members.collect()
}

fn to_status(refusal: &Refusal) -> Status {
    match ChangeError::of(refusal) {
        Some(error) => convert_error(error),
        None if refusal.is_temporary() => Status::unavailable(refusal.to_string()),
        None => Status::failed_precondition(refusal.to_string()),
    }
}

fn convert_error(error: ChangeError) -> Status {
    let code = match error {
        ChangeError::BadUrls => Code::InvalidArgument,
        ChangeError::NotFound => Code::NotFound,
        ChangeError::Unhealthy => Code::Unavailable,
        ChangeError::PeerUrlExists
        | ChangeError::NotLearner
        | ChangeError::NotInSync
        | ChangeError::TooManyLearners
        | ChangeError::NotEnoughStarted => Code::FailedPrecondition,
    };
    Status::new(code, error.to_string())
}
