//! The service Cluster. Members are not changed through it, since they join with keys.

use tonic::Status;

use super::Call;
use crate::proto::{Member, MemberListRequest, MemberListResponse};
use crate::service::v3::{Restriction, client_url};

pub(super) async fn list_members(
    call: &Call,
    request: MemberListRequest,
) -> Result<MemberListResponse, Status> {
    let header = call.respond(if request.linearizable {
        call.admit_current(Restriction::User).await?
    } else {
        call.admit(Restriction::User).await?
    });
    let (applied, local) = (
        call.service.applied(),
        call.is_local.then_some(call.member_id),
    );
    let members = applied.store.members().map(|member| Member {
        id: member.id.get(),
        name: member.name.clone(),
        peer_urls: vec![member.peer_url.clone()],
        client_urls: vec![client_url(&applied.store, member, local).to_owned()],
        is_learner: !applied.is_voter(member.id),
    });
    let mut members: Vec<Member> = members.collect();
    members.sort_by_key(|member| member.id);
    Ok(MemberListResponse { header, members })
}
