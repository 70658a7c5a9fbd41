//! Defines the errors of `etcdctl reboot`, and classifies them as retryable or fatal.

use nix::sys::signal::Signal;

use oxetcd_client::{Answer, Fault, RecordError};

use crate::lock::LockError;

/// A failure to reboot the host or to update the reboot lock.
pub enum RebootError {
    /// A local file operation or command failed.
    Local(String),
    /// The daemon of this host does not respond.
    NoDaemon(String),
    Refused(String),
    Client(oxetcd_client::Error),
    Records(RecordError),
    /// The error response to a request that reads or writes the reboot lock.
    LockResponse(Box<Answer>),
    SignalHandler(LockError),
    Interrupted(Signal),
    TimedOut,
}

/// The failure of one step of a reboot, classified by whether to retry.
pub enum RebootFailure {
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

impl From<oxetcd_client::Error> for RebootFailure {
    fn from(error: oxetcd_client::Error) -> Self {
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
