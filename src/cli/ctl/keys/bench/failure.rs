//! Reasons why a request failed.

use std::io::ErrorKind;

/// The reason why a request failed. Displayed in a word or two: failures are counted by this text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Failure {
    /// No response within the timeout.
    #[error("timeout")]
    Timeout,
    /// No connection was opened.
    #[error("connecting: {0}")]
    Connect(ErrorKind),
    /// The member closed the connection.
    #[error("connection: closed")]
    Closed,
    /// The connection failed.
    #[error("connection: {0}")]
    Connection(ErrorKind),
    /// A status other than 2xx, and the API's error code.
    #[error("HTTP {0}{code}", code = .1.map(|code| format!(", error {code}")).unwrap_or_default())]
    Status(u16, Option<u64>),
    /// A redirect without a valid location.
    #[error("HTTP 307 without a valid Location")]
    BadRedirect,
    /// More redirects than are followed.
    #[error("too many redirects")]
    TooManyRedirects,
    /// The writer of the watch workload failed.
    #[error("writing: {0}")]
    Write(Box<Failure>),
    /// The task of a client panicked.
    #[error("client panicked")]
    Panicked,
}
