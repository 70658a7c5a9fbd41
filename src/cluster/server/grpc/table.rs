//! The table of calls: their paths, their effects and their handlers.

use std::ops::Deref;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tonic::Status;

use oxetcd_base::proto::{AlarmAction, AlarmRequest, OpRequest, TxnRequest};
use oxetcd_store::mvcc::total_ops_max;

use super::{Call, Capacity, Format, Messages, txn_size};
use crate::service::v3::TokenUse;
use Effect::{Depends, Reads, Waits, Writes};

/// Maximum number of operations in a transaction that is decoded only to see whether it writes. A proxy does not know the
/// members' limit.
const INSPECTED_OPS_MAX: usize = 1 << 16;

/// A method of the API: a row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Method(usize);

/// The description of a method.
pub(crate) struct Row {
    /// The path for gRPC.
    pub(crate) path: &'static str,
    /// The paths for the gateway, after `/v3/`.
    bindings: &'static [&'static str],
    effect: Effect,
    pub(crate) handler: Handler,
}

/// A handler with its codec. It takes messages without gRPC's prefix, and returns them with it.
#[derive(Clone, Copy)]
pub(crate) enum Handler {
    Unary(fn(Method, Call, Format, Bytes) -> Outcome<Bytes>),
    ServerStream(fn(Call, Format, Bytes) -> Outcome<Messages<Bytes>>),
    Bidirectional(fn(Call, Format, Messages<Bytes>) -> Outcome<Messages<Bytes>>),
}

type Outcome<T> = BoxFuture<'static, Result<T, Status>>;

#[derive(Clone, Copy)]
enum Effect {
    Reads,
    Writes,
    /// It writes, and then waits without a limit.
    Waits,
    /// The function returns whether a request only reads.
    Depends(fn(Format, &[u8]) -> Result<bool, Status>),
}

/// Wraps `async fn(&Call, Request) -> Result<Response, Status>`. It is dropped when its client cancels the call.
/// A second function checks the request before it is decoded.
macro_rules! unary {
    ($($name:ident)::+ $(, $check:ident)?) => {
        Handler::Unary(|method, call, format, request| {
            Box::pin(async move {
                $($check(&call, format, &request)?;)?
                let is_read = || method.is_read(format, &request).unwrap_or(false);
                let run = || async {
                    let response = super::$($name)::+(&call, format.decode(request.clone())?).await?;
                    let length = prost::Message::encoded_len(&response);
                    Ok((response, length))
                };
                let admitted = Capacity::run(&call.client, &call.unsent, is_read, run).await?;
                format.encode_admitted(admitted).await
            })
        })
    };
}

/// Wraps `async fn(Call, Request) -> Result<Messages<Response>, Status>`.
macro_rules! server_stream {
    ($($name:ident)::+) => {
        Handler::ServerStream(|call, format, request| {
            Box::pin(async move {
                let request = format.decode(&request[..])?;
                Ok(format.encode_all(super::$($name)::+(call, request).await?))
            })
        })
    };
}

/// Wraps `async fn(Call, Messages<Request>) -> Result<Messages<Response>, Status>`.
macro_rules! bidirectional {
    ($($name:ident)::+) => {
        Handler::Bidirectional(|call, format, requests| {
            Box::pin(async move {
                let requests = format.decode_all(requests);
                Ok(format.encode_all(super::$($name)::+(call, requests).await?))
            })
        })
    };
}

/// It encodes its responses itself, because each holds capacity until it is sent.
const RANGE_STREAM: Handler = Handler::ServerStream(|call, format, request| {
    Box::pin(super::range_stream::open(call, format, request))
});

const UNIMPLEMENTED: Handler = Handler::Unary(|method, _, _, _| {
    let why = format!("method {} is not implemented", method.path);
    Box::pin(async { Err(Status::unimplemented(why)) })
});

#[rustfmt::skip]
static TABLE: &[Row] = &[
    row("/etcdserverpb.KV/Range", &["kv/range"], Reads, unary!(kv::range)),
    row("/etcdserverpb.KV/RangeStream", &[], Reads, RANGE_STREAM),
    row("/etcdserverpb.KV/Put", &["kv/put"], Writes, unary!(kv::put)),
    row("/etcdserverpb.KV/DeleteRange", &["kv/deleterange"], Writes, unary!(kv::delete_range)),
    row("/etcdserverpb.KV/Txn", &["kv/txn"], Depends(is_reading_txn), unary!(kv::txn, check_txn_size)),
    row("/etcdserverpb.KV/Compact", &["kv/compaction"], Writes, unary!(kv::compact)),
    row("/etcdserverpb.Watch/Watch", &["watch"], Reads, bidirectional!(watch::watch)),
    row("/etcdserverpb.Lease/LeaseGrant", &["lease/grant"], Writes, unary!(lease::grant)),
    row("/etcdserverpb.Lease/LeaseRevoke", &["lease/revoke", "kv/lease/revoke"], Writes, unary!(lease::revoke)),
    row("/etcdserverpb.Lease/LeaseKeepAlive", &["lease/keepalive"], Writes, bidirectional!(lease::keep_alive)),
    row("/etcdserverpb.Lease/LeaseTimeToLive", &["lease/timetolive", "kv/lease/timetolive"], Reads, unary!(lease::time_to_live)),
    row("/etcdserverpb.Lease/LeaseLeases", &["lease/leases", "kv/lease/leases"], Reads, unary!(lease::leases)),

    row("/v3lockpb.Lock/Lock", &["lock/lock"], Waits, unary!(concurrency::lock)),
    row("/v3lockpb.Lock/Unlock", &["lock/unlock"], Writes, unary!(concurrency::unlock)),
    row("/v3electionpb.Election/Campaign", &["election/campaign"], Waits, unary!(concurrency::campaign)),
    row("/v3electionpb.Election/Proclaim", &["election/proclaim"], Writes, unary!(concurrency::proclaim)),
    row("/v3electionpb.Election/Leader", &["election/leader"], Reads, unary!(concurrency::leader)),
    row("/v3electionpb.Election/Observe", &["election/observe"], Reads, server_stream!(concurrency::observe)),
    row("/v3electionpb.Election/Resign", &["election/resign"], Writes, unary!(concurrency::resign)),

    row("/etcdserverpb.Cluster/MemberList", &["cluster/member/list"], Reads, unary!(cluster::list_members)),
    row("/etcdserverpb.Cluster/MemberAdd", &["cluster/member/add"], Writes, unary!(cluster::add_member)),
    row("/etcdserverpb.Cluster/MemberRemove", &["cluster/member/remove"], Writes, unary!(cluster::remove_member)),
    row("/etcdserverpb.Cluster/MemberUpdate", &["cluster/member/update"], Writes, unary!(cluster::update_member)),
    row("/etcdserverpb.Cluster/MemberPromote", &["cluster/member/promote"], Writes, unary!(cluster::promote_member)),
    row("/etcdserverpb.Maintenance/Alarm", &["maintenance/alarm"], Depends(is_reading_alarm), unary!(maintenance::alarm)),
    row("/etcdserverpb.Maintenance/Status", &["maintenance/status"], Reads, unary!(maintenance::status)),
    row("/etcdserverpb.Maintenance/Defragment", &["maintenance/defragment"], Writes, unary!(maintenance::defragment)),
    row("/etcdserverpb.Maintenance/Hash", &["maintenance/hash"], Reads, unary!(maintenance::hash)),
    row("/etcdserverpb.Maintenance/HashKV", &["maintenance/hashkv"], Reads, unary!(maintenance::hash_keys)),
    row("/etcdserverpb.Maintenance/Snapshot", &["maintenance/snapshot"], Reads, server_stream!(maintenance::snapshot)),
    row("/etcdserverpb.Maintenance/MoveLeader", &["maintenance/transfer-leadership"], Writes, unary!(maintenance::move_leader)),
    row("/etcdserverpb.Maintenance/Downgrade", &["maintenance/downgrade"], Writes, UNIMPLEMENTED),
    row("/etcdserverpb.Auth/AuthEnable", &["auth/enable"], Writes, unary!(auth::enable)),
    row("/etcdserverpb.Auth/AuthDisable", &["auth/disable"], Writes, unary!(auth::disable)),
    row("/etcdserverpb.Auth/AuthStatus", &["auth/status"], Reads, unary!(auth::status)),
    row("/etcdserverpb.Auth/Authenticate", &["auth/authenticate"], Reads, unary!(auth::authenticate)),
    row("/etcdserverpb.Auth/UserAdd", &["auth/user/add"], Writes, unary!(auth::add_user)),
    row("/etcdserverpb.Auth/UserGet", &["auth/user/get"], Reads, unary!(auth::get_user)),
    row("/etcdserverpb.Auth/UserList", &["auth/user/list"], Reads, unary!(auth::list_users)),
    row("/etcdserverpb.Auth/UserDelete", &["auth/user/delete"], Writes, unary!(auth::delete_user)),
    row("/etcdserverpb.Auth/UserChangePassword", &["auth/user/changepw"], Writes, unary!(auth::change_password)),
    row("/etcdserverpb.Auth/UserGrantRole", &["auth/user/grant"], Writes, unary!(auth::grant_role)),
    row("/etcdserverpb.Auth/UserRevokeRole", &["auth/user/revoke"], Writes, unary!(auth::revoke_role)),
    row("/etcdserverpb.Auth/RoleAdd", &["auth/role/add"], Writes, unary!(auth::add_role)),
    row("/etcdserverpb.Auth/RoleGet", &["auth/role/get"], Reads, unary!(auth::get_role)),
    row("/etcdserverpb.Auth/RoleList", &["auth/role/list"], Reads, unary!(auth::list_roles)),
    row("/etcdserverpb.Auth/RoleDelete", &["auth/role/delete"], Writes, unary!(auth::delete_role)),
    row("/etcdserverpb.Auth/RoleGrantPermission", &["auth/role/grant"], Writes, unary!(auth::grant_permission)),
    row("/etcdserverpb.Auth/RoleRevokePermission", &["auth/role/revoke"], Writes, unary!(auth::revoke_permission)),

    row("/grpc.health.v1.Health/Check", &[], Reads, unary!(health::check)),
    row("/grpc.health.v1.Health/Watch", &[], Reads, server_stream!(health::watch)),
];

const fn row(
    path: &'static str,
    bindings: &'static [&'static str],
    effect: Effect,
    handler: Handler,
) -> Row {
    Row {
        path,
        bindings,
        effect,
        handler,
    }
}

impl Method {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        (0..TABLE.len()).map(Self)
    }

    pub(super) fn number(self) -> usize {
        self.0
    }

    pub(crate) fn token_use(self) -> TokenUse {
        match self.path {
            "/etcdserverpb.Lease/LeaseKeepAlive" => TokenUse::Renewal,
            _ => TokenUse::Other,
        }
    }

    /// Returns the method at a path of gRPC.
    pub(crate) fn from_grpc_path(path: &str) -> Option<Self> {
        TABLE.iter().position(|row| row.path == path).map(Self)
    }

    /// Returns the method at a path of the gateway.
    pub(crate) fn from_gateway_path(path: &str) -> Option<Self> {
        let rest = path.strip_prefix("/v3")?;
        let binding = rest.trim_prefix("beta").strip_prefix('/')?;
        Self::all().find(|method| method.bindings.contains(&binding))
    }

    /// Returns whether the credentials of a call are ignored. A client whose token has expired still sends it with the calls
    /// that need none.
    pub(crate) fn is_anonymous(self) -> bool {
        self.path == "/etcdserverpb.Auth/Authenticate" || self.path.starts_with("/grpc.health.")
    }

    pub(crate) fn is_member_list(self) -> bool {
        self.path == "/etcdserverpb.Cluster/MemberList"
    }

    /// Returns whether a call may change users, roles, members or alarms.
    pub(crate) fn is_administrative(self) -> bool {
        self.path.starts_with("/etcdserverpb.Auth/")
            || self.path.starts_with("/etcdserverpb.Cluster/")
            || self.path == "/etcdserverpb.Maintenance/Alarm"
    }

    /// Returns whether a stream sends stored data as fast as its client reads. The write timeout covers all its responses.
    pub(crate) fn is_download(self) -> bool {
        matches!(
            self.path,
            "/etcdserverpb.KV/RangeStream" | "/etcdserverpb.Maintenance/Snapshot"
        )
    }

    /// Returns whether a call may last without a limit.
    pub(crate) fn is_long_lived(self) -> bool {
        matches!(self.effect, Waits) || !matches!(self.handler, Handler::Unary(_))
    }

    /// Returns whether a call with this request changes nothing.
    ///
    /// # Errors
    ///
    /// The result depends on the request, which is malformed.
    pub(crate) fn is_read(self, format: Format, request: &[u8]) -> Result<bool, Status> {
        match self.effect {
            Reads => Ok(true),
            Writes | Waits => Ok(false),
            Depends(is_read) => is_read(format, request),
        }
    }
}

impl Deref for Method {
    type Target = Row;

    fn deref(&self) -> &Row {
        &TABLE[self.0]
    }
}

fn check_txn_size(call: &Call, format: Format, request: &[u8]) -> Result<(), Status> {
    let max = total_ops_max(call.service.limits.txn_ops);
    txn_size::check(format, request, max)
}

fn is_reading_txn(format: Format, request: &[u8]) -> Result<bool, Status> {
    fn is_read(txn: &TxnRequest) -> bool {
        let mut operations = txn.success.iter().chain(&txn.failure);
        operations.all(|operation| match &operation.request {
            Some(OpRequest::RequestRange(_)) | None => true,
            Some(OpRequest::RequestTxn(nested)) => is_read(nested),
            Some(OpRequest::RequestPut(_) | OpRequest::RequestDeleteRange(_)) => false,
        })
    }
    txn_size::check(format, request, INSPECTED_OPS_MAX)?;
    Ok(is_read(&format.decode(request)?))
}

fn is_reading_alarm(format: Format, request: &[u8]) -> Result<bool, Status> {
    Ok(format.decode::<AlarmRequest>(request)?.action == AlarmAction::Get as i32)
}
