//! Defines the errors of `etcdctl reboot`, and classifies them as retryable or fatal.

use nix::sys::signal::Signal;

use crate::agent::lock::LockError;
use crate::client::{self, Answer, Fault, RecordError};

/// A failure to reboot the host or to update the reboot lock.
pub(crate) enum RebootError {
    /// A local file operation or command failed.
    Local(String),
    /// The daemon of this host does not respond.
    NoDaemon(String),
    Refused(String),
    Client(client::Error),
    Records(RecordError),
    /// The error response to a request that reads or writes the reboot lock.
    LockResponse(Box<Answer>),
    SignalHandler(LockError),
    Interrupted(Signal),
    TimedOut,
}

/// The failure of one step of a reboot, classified by whether to retry.
pub(crate) enum RebootFailure {
    /// Another client changed the reboot lock after this process had read it.
    Conflict,
    /// A transient failure, such as a cluster outage. A retry may succeed.
    Unavailable(RebootError),
    Fatal(RebootError),
}

impl From<RebootError> for RebootFailure {
    fn from(error: RebootError) -> Self {
        Self::Fatal(error)
    }
}

impl From<client::Error> for RebootFailure {
    fn from(error: client::Error) -> Self {
        Self::Unavailable(RebootError::Client(error))
    }
}

impl From<RecordError> for RebootFailure {
    fn from(error: RecordError) -> Self {
        if error.fault() == Fault::Unavailable {
            Self::Unavailable(RebootError::Records(error))
        } else {
            Self::Fatal(RebootError::Records(error))
        }
    }
}
