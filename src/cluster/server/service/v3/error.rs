//! The error type of v3 operations, which wraps errors from the store and from consensus.

use oxetcd_replication::consensus::Refused;
use oxetcd_store::mvcc::Error;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum V3Error {
    #[error(transparent)]
    Store(#[from] Error),
    /// The credentials of an open stream are no longer valid. The inner error says why.
    #[error(transparent)]
    LoginEnded(Error),
    /// The cluster did not confirm the operation, for example because it has no leader. The
    /// `Refused` variant determines whether a write can still take effect.
    #[error("cluster unavailable: {0:?}")]
    Unavailable(Refused),
    /// The operation may change a key that the audit log tracks, but names no author to record.
    /// Nothing was changed. The request handler must identify the author and repeat the call.
    #[error("the operation needs its author")]
    NeedsAuthor,
}

impl From<Refused> for V3Error {
    fn from(refused: Refused) -> Self {
        Self::Unavailable(refused)
    }
}
