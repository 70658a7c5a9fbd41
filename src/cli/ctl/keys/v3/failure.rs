//! The failure of a command, with our exit status and with that of etcd's program.

use std::io;

use oxetcd_client::{Cause, v3};

use crate::Exit;

/// etcd's text for a member that did not respond in time.
pub(super) const DEADLINE_EXCEEDED: &str = "context deadline exceeded";

/// An exit status of etcd's program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Error = 1,
    BadConnection = 2,
    InvalidInput = 3,
    BadFeature = 4,
    Interrupted = 5,
    BadArguments = 128,
}

/// A failure in both forms.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) own: Box<Exit>,
    /// The exit status of etcd's program.
    pub(super) status: u8,
    /// Its message; empty for none.
    pub(super) reason: String,
    /// Whether a member has timed out, or has no leader.
    pub(super) may_lack_quorum: bool,
    /// Whether the caller may not use the keys.
    pub(super) is_denied: bool,
}

pub(super) type Outcome<T = ()> = Result<T, Failure>;

impl Status {
    /// Returns a failure with this status.
    pub(super) fn of(self, cause: impl Into<Failure>) -> Failure {
        Failure {
            status: self as u8,
            ..cause.into()
        }
    }

    /// Returns a failure with this status, for invalid arguments or input.
    pub(super) fn usage(self, message: impl Into<String>) -> Failure {
        self.of(Exit::usage(message))
    }
}

impl Failure {
    /// Converts it to the exit of etcd's program.
    pub(super) fn into_etcd(self) -> Exit {
        // etcd has no waits, so the verdict of one has only our form.
        if self.own.verdict.is_some() {
            return *self.own;
        }
        if self.reason.is_empty() {
            return Exit::plain(self.status, "");
        }
        Exit::plain(self.status, format!("Error: {}", self.reason))
    }

    /// Adds the action that failed to etcd's message.
    pub(super) fn during(self, action: &str) -> Self {
        let (first, rest) = self
            .reason
            .split_at(self.reason.find('\n').unwrap_or(self.reason.len()));
        let reason = format!("failed to {action} ({first}){rest}");
        Self { reason, ..self }
    }
}

impl From<Exit> for Failure {
    fn from(exit: Exit) -> Self {
        Self {
            status: exit.code.min(Status::Error as u8),
            reason: exit.reason().to_owned(),
            own: Box::new(exit),
            may_lack_quorum: false,
            is_denied: false,
        }
    }
}

impl From<v3::Error> for Failure {
    fn from(error: v3::Error) -> Self {
        let reason = if is_timeout(&error) {
            format!("{DEADLINE_EXCEEDED}\n{error}")
        } else {
            error.to_string()
        };
        Self {
            reason,
            may_lack_quorum: is_timeout(&error) || error.may_lack_quorum(),
            is_denied: error.is_permission_denied(),
            ..Exit::from(error).into()
        }
    }
}

fn is_timeout(error: &v3::Error) -> bool {
    let is_late = |cause: &Cause| matches!(cause, Cause::Timeout(_));
    matches!(error, v3::Error::Client(oxetcd_client::Error::NoMember(tried)) if tried.iter().any(|(_, cause)| is_late(cause)))
        || matches!(error, v3::Error::Client(oxetcd_client::Error::NoResponse { cause, .. }) if is_late(cause))
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Exit::from(error).into()
    }
}
