//! The entries in the log of etcd 2 and 3.
//!
//! Strings of the v2 API are declared as bytes: Go does not require them to be UTF-8.

use prost::{Message, Oneof};

use oxetcd_base::proto::{
    AlarmRequest, AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleDeleteRequest,
    AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest, AuthUserAddRequest,
    AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGrantRoleRequest,
    AuthUserRevokeRoleRequest, CompactionRequest, DeleteRangeRequest, LeaseGrantRequest,
    LeaseRevokeRequest, PutRequest, TxnRequest,
};

/// A change of the members (`raftpb.ConfChange`).
#[derive(Message)]
pub(super) struct ConfChange {
    #[prost(uint64, tag = "2")]
    pub(super) kind: u64,
    #[prost(uint64, tag = "3")]
    pub(super) node_id: u64,
    /// JSON.
    #[prost(bytes = "vec", tag = "4")]
    pub(super) context: Vec<u8>,
}

/// The parts of a request in the log of etcd 3 that change the v2 store (`etcdserverpb.InternalRaftRequest`).
#[derive(Message)]
pub(super) struct WrappedV2 {
    #[prost(message, optional, tag = "2")]
    pub(super) v2: Option<V2Request>,
    #[prost(message, optional, tag = "1300")]
    pub(super) cluster_version: Option<FirstString>,
    #[prost(message, optional, tag = "1301")]
    pub(super) member_name: Option<PublishedName>,
}

/// The name that a member of etcd 3.6 publishes at each start (`membershippb.ClusterMemberAttrSetRequest`).
#[derive(Message)]
pub(super) struct PublishedName {
    #[prost(uint64, tag = "1")]
    pub(super) member: u64,
    #[prost(message, optional, tag = "2")]
    pub(super) name: Option<FirstString>,
}

/// The version in `membershippb.ClusterVersionSetRequest`, or the name in `membershippb.Attributes`.
#[derive(Message)]
pub(super) struct FirstString {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) text: Vec<u8>,
}

/// A request of the v2 API (`etcdserverpb.Request`). Times are in nanoseconds since 1970.
#[derive(Message)]
pub(super) struct V2Request {
    #[prost(bytes = "vec", tag = "2")]
    pub(super) method: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) path: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    pub(super) value: Vec<u8>,
    #[prost(bool, tag = "5")]
    pub(super) dir: bool,
    #[prost(bytes = "vec", tag = "6")]
    pub(super) prev_value: Vec<u8>,
    #[prost(uint64, tag = "7")]
    pub(super) prev_index: u64,
    #[prost(bool, optional, tag = "8")]
    pub(super) prev_exist: Option<bool>,
    #[prost(int64, tag = "9")]
    pub(super) expiration: i64,
    #[prost(bool, tag = "12")]
    pub(super) recursive: bool,
    #[prost(int64, tag = "15")]
    pub(super) time: i64,
    #[prost(bool, tag = "17")]
    pub(super) refresh: bool,
}

/// The v3 part of a request in the log (`etcdserverpb.InternalRaftRequest`).
#[derive(Message)]
pub(super) struct V3Request {
    #[prost(message, optional, tag = "100")]
    pub(super) sender: Option<Sender>,
    /// None for a request that changes no key, lease, user or role.
    #[prost(oneof = "V3Change", tags = "4, 5, 6, 7, 8, 9, 10")]
    pub(super) change: Option<V3Change>,
    #[prost(
        oneof = "AccessChange",
        tags = "1000, 1011, 1100, 1101, 1103, 1104, 1105, 1200, 1201, 1203, 1204"
    )]
    pub(super) access: Option<AccessChange>,
}

/// The user who sent a request (`etcdserverpb.RequestHeader`).
#[derive(Message)]
pub(super) struct Sender {
    #[prost(bytes = "vec", tag = "2")]
    pub(super) user: Vec<u8>,
    /// The revision of users and roles at which the user was authenticated.
    #[prost(uint64, tag = "3")]
    pub(super) access_revision: u64,
}

/// A change of keys, leases or alarms.
#[derive(Oneof)]
pub(super) enum V3Change {
    #[prost(message, tag = "4")]
    Put(PutRequest),
    #[prost(message, tag = "5")]
    Delete(DeleteRangeRequest),
    #[prost(message, tag = "6")]
    Txn(TxnRequest),
    #[prost(message, tag = "7")]
    Compact(CompactionRequest),
    #[prost(message, tag = "8")]
    Grant(LeaseGrantRequest),
    #[prost(message, tag = "9")]
    Revoke(LeaseRevokeRequest),
    #[prost(message, tag = "10")]
    Alarm(AlarmRequest),
}

/// A change of access control.
#[derive(Oneof)]
pub(super) enum AccessChange {
    #[prost(message, tag = "1000")]
    Enable(AuthEnableRequest),
    #[prost(message, tag = "1011")]
    Disable(AuthDisableRequest),
    #[prost(message, tag = "1100")]
    AddUser(AuthUserAddRequest),
    #[prost(message, tag = "1101")]
    DeleteUser(AuthUserDeleteRequest),
    #[prost(message, tag = "1103")]
    ChangePassword(AuthUserChangePasswordRequest),
    #[prost(message, tag = "1104")]
    GrantRole(AuthUserGrantRoleRequest),
    #[prost(message, tag = "1105")]
    RevokeRole(AuthUserRevokeRoleRequest),
    #[prost(message, tag = "1200")]
    AddRole(AuthRoleAddRequest),
    #[prost(message, tag = "1201")]
    DeleteRole(AuthRoleDeleteRequest),
    #[prost(message, tag = "1203")]
    GrantPermission(AuthRoleGrantPermissionRequest),
    #[prost(message, tag = "1204")]
    RevokePermission(AuthRoleRevokePermissionRequest),
}
