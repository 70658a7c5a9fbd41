//! The failures of v3 operations.

use crate::consensus::Refused;
use crate::store::mvcc::Error;

/// The failure of a v3 operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum V3Error {
    /// The store refused the operation.
    #[error(transparent)]
    Store(#[from] Error),
    /// The credentials of an open stream are no longer valid. The inner error says why.
    #[error(transparent)]
    LoginEnded(Error),
    /// The cluster did not confirm the operation.
    #[error("cluster unavailable: {0:?}")]
    Unavailable(Refused),
    /// The operation may change a key that the history tracks, but its author has not been identified. Nothing was changed,
    /// and the transport repeats the call with the author.
    #[error("the operation needs its author")]
    NeedsAuthor,
}

impl From<Refused> for V3Error {
    fn from(refused: Refused) -> Self {
        Self::Unavailable(refused)
    }
}
