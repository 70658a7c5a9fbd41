//! The errors of v3 operations. Most have the same message as in etcd.

use oxetcd_base::access::ranges::NoRights;
use tonic::{Code, Status};

/// The reason why a v3 operation was refused. A refused operation changes nothing. Do not reword the messages that begin
/// with `etcdserver:`, because clients match them exactly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("the v3 API needs cluster version 3")]
    NotEnabled,
    #[error("etcdserver: key is not provided")]
    EmptyKey,
    #[error("etcdserver: key not found")]
    KeyNotFound,
    #[error("etcdserver: value is provided")]
    ValueProvided,
    #[error("etcdserver: lease is provided")]
    LeaseProvided,
    #[error("etcdserver: too many operations in txn request")]
    TooManyOps,
    #[error("etcdserver: duplicate key given in txn request")]
    DuplicateKey,
    #[error("etcdserver: mvcc: required revision has been compacted")]
    Compacted,
    #[error("etcdserver: mvcc: required revision is a future revision")]
    FutureRevision,
    #[error("etcdserver: mvcc: database space exceeded")]
    NoSpace,
    #[error("etcdserver: corrupt cluster")]
    Corrupt,
    #[error("etcdserver: requested lease not found")]
    LeaseNotFound,
    #[error("etcdserver: lease already exists")]
    LeaseExists,
    #[error("etcdserver: too large lease TTL")]
    TtlTooLarge,
    #[error("etcdserver: user name is empty")]
    UserEmpty,
    #[error("etcdserver: invalid auth token")]
    InvalidToken,
    #[error("etcdserver: permission denied")]
    PermissionDenied,
    #[error("etcdserver: role name not found")]
    RoleNotFound,
    #[error("etcdserver: permission is not granted to the role")]
    PermissionNotGranted,
    #[error("the role guest cannot have v3 ranges below cluster version 5")]
    GuestRole,
    #[error("too many or too long ranges: a role has up to 1000, with keys of up to 4096 bytes")]
    TooManyGrants,
    #[error(
        "nothing was written, because an automatic undo could not restore all keys: the write is too large for the history, or includes untracked keys; split it, or omit --undo-on-failure"
    )]
    NotUndoable,
}

impl From<NoRights> for Error {
    fn from(reason: NoRights) -> Self {
        match reason {
            NoRights::Anonymous => Self::UserEmpty,
            NoRights::Expired => Self::InvalidToken,
        }
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        let code = match error {
            Error::EmptyKey
            | Error::KeyNotFound
            | Error::ValueProvided
            | Error::LeaseProvided
            | Error::TooManyOps
            | Error::DuplicateKey
            | Error::UserEmpty
            | Error::GuestRole
            | Error::TooManyGrants
            | Error::NotUndoable => Code::InvalidArgument,
            Error::Compacted | Error::FutureRevision | Error::TtlTooLarge => Code::OutOfRange,
            Error::NotEnabled
            | Error::LeaseExists
            | Error::RoleNotFound
            | Error::PermissionNotGranted => Code::FailedPrecondition,
            Error::NoSpace => Code::ResourceExhausted,
            Error::Corrupt => Code::DataLoss,
            Error::LeaseNotFound => Code::NotFound,
            Error::InvalidToken => Code::Unauthenticated,
            Error::PermissionDenied => Code::PermissionDenied,
        };
        Self::new(code, error.to_string())
    }
}
