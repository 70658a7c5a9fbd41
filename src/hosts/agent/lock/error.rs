//! The errors that can occur while acquiring a lock or running a command under it.

use std::ffi::OsString;
use std::io;

use nix::sys::signal::Signal;

use oxetcd_client::{Error, Fault};

/// The reason why a command under a lock did not start, or was terminated early.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    #[error(transparent)]
    Client(#[from] Error),
    #[error("no random numbers")]
    NoRandomNumbers,
    #[error("cannot handle {0}: {1}")]
    Signal(Signal, io::Error),
    #[error("cannot start {}: {}", .0.display(), .1)]
    Start(OsString, String),
    #[error("cannot request the lock {0}: no answer for {1} s")]
    NoResponse(String, u64),
    #[error("lock {0} lost: its node was removed or has expired")]
    Removed(String),
    #[error("lock {} lost: {}", .0, describe_renewal(.1.as_deref()))]
    NotRenewed(String, Option<Box<Error>>),
    #[error("the command was stopped: {0}")]
    Drained(String),
    #[error("{0}")]
    DrainUnknown(String),
    #[error(
        "the job has succeeded, but another host may repeat it, because that is not recorded: {0}"
    )]
    Unrecorded(Box<LockError>),
}

fn describe_renewal(failure: Option<&Error>) -> String {
    match failure {
        Some(error) if error.fault() == Fault::Refused => {
            format!("the cluster refused its renewal: {error}")
        }
        Some(error) => format!("the cluster did not confirm its renewal: {error}"),
        None => String::from("the cluster did not confirm its renewal"),
    }
}
