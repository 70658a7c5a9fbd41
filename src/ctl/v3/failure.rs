//! The failure of a command, with our exit status and with that of etcd's program.

use std::io;

use crate::client::v3;
use crate::ctl::Exit;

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
        if self.reason.is_empty() {
            return Exit::plain(self.status, "");
        }
        Exit::plain(self.status, format!("Error: {}", self.reason))
    }

    /// Adds the action that failed to etcd's message.
    pub(super) fn during(self, action: &str) -> Self {
        let reason = format!("failed to {action} ({})", self.reason);
        Self { reason, ..self }
    }
}

impl From<Exit> for Failure {
    fn from(exit: Exit) -> Self {
        Self {
            status: exit.code.min(Status::Error as u8),
            reason: exit.reason().to_owned(),
            own: Box::new(exit),
        }
    }
}

impl From<v3::Error> for Failure {
    fn from(error: v3::Error) -> Self {
        Self {
            reason: error.to_string(),
            ..Exit::from(error).into()
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Exit::from(error).into()
    }
}
