//! The errors of the v3 Auth and Maintenance services.

use oxetcd_replication::consensus::Refused;
use oxetcd_store::mvcc::Error;

use super::V3Error;
use crate::service::users::passwords::Busy;

/// The failure of an administrative v3 call. Do not reword the messages that begin with
/// `etcdserver:`, because clients compare them exactly.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AdminError {
    #[error(transparent)]
    V3(#[from] V3Error),
    #[error("etcdserver: authentication is not enabled")]
    AuthNotEnabled,
    #[error("etcdserver: authentication failed, invalid user ID or password")]
    AuthFailed,
    #[error("etcdserver: revision of auth store is old")]
    OldRevision,
    #[error("etcdserver: invalid auth management")]
    InvalidAuthManagement,
    #[error("etcdserver: root user does not exist")]
    NoRootUser,
    #[error("etcdserver: user name already exists")]
    UserExists,
    #[error("etcdserver: user name not found")]
    UserNotFound,
    #[error("etcdserver: role name is empty")]
    RoleEmpty,
    #[error("etcdserver: role name already exists")]
    RoleExists,
    #[error("etcdserver: role is not granted to the user")]
    RoleNotGranted,
    #[error("etcdserver: bad leader transferee")]
    BadTransferee,
    /// The change breaks a rule specific to oxetcd, so there is no matching etcd error.
    #[error("{0}")]
    Refused(String),
}

impl From<Error> for AdminError {
    fn from(error: Error) -> Self {
        Self::V3(error.into())
    }
}

impl From<Refused> for AdminError {
    fn from(refused: Refused) -> Self {
        Self::V3(refused.into())
    }
}

impl From<Busy> for AdminError {
    fn from(Busy: Busy) -> Self {
        Refused::Busy.into()
    }
}
