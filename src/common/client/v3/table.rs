//! The table of calls, and the failure of one at a member.

use std::time::Duration;

use prost::Message;
use serde::Serialize;
use tokio::time::timeout;

use oxetcd_base::cluster::Address;
use oxetcd_base::proto;

use super::error::Error;
use crate::error::{Cause, Failure};

/// A request of the API.
pub trait Call: Message + Serialize {
    /// The message that answers it.
    type Response: Message + Default + 'static;
    /// The path at which `curl` can make the same call, for an observer.
    const PATH: &'static str;
    /// Its service and method in gRPC.
    const METHOD: &'static str;
    /// Whether it may be sent again if its outcome is unknown.
    const IS_REPEATABLE: bool;
    /// Whether its requests are a stream. `grpc-proxy` ends such a call with that stream, so it must stay open.
    const IS_BIDIRECTIONAL: bool;
}

macro_rules! calls {
    ($($request:ident -> $response:ident, $path:literal, $method:literal, $is_repeatable:literal, $is_bidirectional:literal;)*) => {$(
        impl Call for proto::$request {
            type Response = proto::$response;
            const PATH: &'static str = concat!("/v3/", $path);
            const METHOD: &'static str = $method;
            const IS_REPEATABLE: bool = $is_repeatable;
            const IS_BIDIRECTIONAL: bool = $is_bidirectional;
        }
    )*};
}

calls! {
    RangeRequest -> RangeResponse, "kv/range", "KV/Range", true, false;
    PutRequest -> PutResponse, "kv/put", "KV/Put", false, false;
    DeleteRangeRequest -> DeleteRangeResponse, "kv/deleterange", "KV/DeleteRange", false, false;
    TxnRequest -> TxnResponse, "kv/txn", "KV/Txn", false, false;
    CompactionRequest -> CompactionResponse, "kv/compaction", "KV/Compact", false, false;
    WatchRequest -> WatchResponse, "watch", "Watch/Watch", true, true;
    LeaseGrantRequest -> LeaseGrantResponse, "lease/grant", "Lease/LeaseGrant", false, false;
    LeaseRevokeRequest -> LeaseRevokeResponse, "lease/revoke", "Lease/LeaseRevoke", false, false;
    LeaseKeepAliveRequest -> LeaseKeepAliveResponse, "lease/keepalive", "Lease/LeaseKeepAlive", true, true;
    LeaseTimeToLiveRequest -> LeaseTimeToLiveResponse, "lease/timetolive", "Lease/LeaseTimeToLive", true, false;
    LeaseLeasesRequest -> LeaseLeasesResponse, "lease/leases", "Lease/LeaseLeases", true, false;
    MemberListRequest -> MemberListResponse, "cluster/member/list", "Cluster/MemberList", true, false;
    MemberAddRequest -> MemberAddResponse, "cluster/member/add", "Cluster/MemberAdd", false, false;
    MemberRemoveRequest -> MemberRemoveResponse, "cluster/member/remove", "Cluster/MemberRemove", false, false;
    MemberUpdateRequest -> MemberUpdateResponse, "cluster/member/update", "Cluster/MemberUpdate", false, false;
    MemberPromoteRequest -> MemberPromoteResponse, "cluster/member/promote", "Cluster/MemberPromote", false, false;
    AlarmRequest -> AlarmResponse, "maintenance/alarm", "Maintenance/Alarm", true, false;
    StatusRequest -> StatusResponse, "maintenance/status", "Maintenance/Status", true, false;
    DefragmentRequest -> DefragmentResponse, "maintenance/defragment", "Maintenance/Defragment", true, false;
    DowngradeRequest -> DowngradeResponse, "maintenance/downgrade", "Maintenance/Downgrade", false, false;
    HashKVRequest -> HashKVResponse, "maintenance/hashkv", "Maintenance/HashKV", true, false;
    SnapshotRequest -> SnapshotResponse, "maintenance/snapshot", "Maintenance/Snapshot", true, false;
    MoveLeaderRequest -> MoveLeaderResponse, "maintenance/transfer-leadership", "Maintenance/MoveLeader", false, false;
    AuthenticateRequest -> AuthenticateResponse, "auth/authenticate", "Auth/Authenticate", true, false;
    AuthEnableRequest -> AuthEnableResponse, "auth/enable", "Auth/AuthEnable", false, false;
    AuthDisableRequest -> AuthDisableResponse, "auth/disable", "Auth/AuthDisable", false, false;
    AuthStatusRequest -> AuthStatusResponse, "auth/status", "Auth/AuthStatus", true, false;
    AuthUserAddRequest -> AuthUserAddResponse, "auth/user/add", "Auth/UserAdd", false, false;
    AuthUserGetRequest -> AuthUserGetResponse, "auth/user/get", "Auth/UserGet", true, false;
    AuthUserListRequest -> AuthUserListResponse, "auth/user/list", "Auth/UserList", true, false;
    AuthUserDeleteRequest -> AuthUserDeleteResponse, "auth/user/delete", "Auth/UserDelete", false, false;
    AuthUserChangePasswordRequest -> AuthUserChangePasswordResponse, "auth/user/changepw", "Auth/UserChangePassword", false, false;
    AuthUserGrantRoleRequest -> AuthUserGrantRoleResponse, "auth/user/grant", "Auth/UserGrantRole", true, false;
    AuthUserRevokeRoleRequest -> AuthUserRevokeRoleResponse, "auth/user/revoke", "Auth/UserRevokeRole", false, false;
    AuthRoleAddRequest -> AuthRoleAddResponse, "auth/role/add", "Auth/RoleAdd", false, false;
    AuthRoleGetRequest -> AuthRoleGetResponse, "auth/role/get", "Auth/RoleGet", true, false;
    AuthRoleListRequest -> AuthRoleListResponse, "auth/role/list", "Auth/RoleList", true, false;
    AuthRoleDeleteRequest -> AuthRoleDeleteResponse, "auth/role/delete", "Auth/RoleDelete", false, false;
    AuthRoleGrantPermissionRequest -> AuthRoleGrantPermissionResponse, "auth/role/grant", "Auth/RoleGrantPermission", true, false;
    AuthRoleRevokePermissionRequest -> AuthRoleRevokePermissionResponse, "auth/role/revoke", "Auth/RoleRevokePermission", false, false;
}

/// The error of a call at one member.
#[derive(Clone)]
pub(super) enum Failed {
    /// No response came.
    Lost(Failure),
    /// The response is an error.
    Refused(Error),
}

impl From<Error> for Failed {
    fn from(error: Error) -> Self {
        Self::Refused(error)
    }
}

impl Failed {
    /// Converts it to the error of a call that was tried at `member` only.
    pub(super) fn at(self, member: &Address) -> Error {
        match self {
            Self::Lost(failure) => {
                crate::Error::NoMember(vec![(member.clone(), failure.cause)]).into()
            }
            Self::Refused(error) => error,
        }
    }
}

pub(super) fn lost(cause: Cause) -> Failed {
    Failed::Lost(Failure::sent(cause))
}

/// Awaits a step of a call for at most `limit`.
pub(super) async fn within<T>(
    limit: Duration,
    step: impl Future<Output = Result<T, Failed>>,
) -> Result<T, Failed> {
    let late = |_| lost(Cause::Timeout(limit));
    timeout(limit, step).await.map_err(late)?
}
