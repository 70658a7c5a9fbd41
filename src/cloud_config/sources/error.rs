//! The errors that can occur while reading or downloading a cloud-config.

use std::io;
use std::path::PathBuf;

use crate::client;
use crate::cluster::InvalidAddress;

/// An error in loading a document.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// A file cannot be opened or read.
    #[error("cannot read {path}: {error}")]
    Read {
        /// The path of the unreadable file.
        path: PathBuf,
        /// The underlying I/O error.
        error: io::Error,
    },
    /// The metadata of a config drive is not JSON.
    #[error("{path} is not valid JSON: {error}")]
    Json {
        /// The path of the metadata file.
        path: PathBuf,
        /// The JSON parser's error.
        error: serde_json::Error,
    },
    /// cloud-init has stored no user-data in this directory.
    #[error("no user-data of cloud-init in {0}")]
    NoUserData(PathBuf),
    /// A URL does not begin with `http://` or `https://`.
    #[error("{url}: expected http:// or https://")]
    Scheme {
        /// The rejected URL, as it was given.
        url: String,
    },
    /// A URL has a user name or password, which cannot be sent.
    #[error("{url}: user name and password are not supported; remove them from the URL")]
    Credentials {
        /// The URL with the user name and password redacted.
        url: String,
    },
    /// A URL contains a character that must be percent-encoded.
    #[error(
        "{url:?} contains a character that is not allowed in a URL; encode it, such as a space as %20"
    )]
    Character {
        /// The rejected URL, as it was given.
        url: String,
    },
    /// The host or port of a URL is invalid.
    #[error("{url} {error}")]
    Address {
        /// The URL without its path.
        url: String,
        /// The reason why the host or port is invalid.
        error: InvalidAddress,
    },
    /// The runtime for the HTTP client cannot be started.
    #[error("cannot start the HTTP client: {0}")]
    Runtime(io::Error),
    /// The server did not respond.
    #[error("cannot fetch {url}: {error}")]
    Fetch {
        /// The document's full URL, as the user gave it.
        url: String,
        /// The HTTP client's error.
        error: client::Error,
    },
    /// The server responded with an error.
    #[error("cannot fetch {url}: the response status is {status}")]
    Status {
        /// The document's full URL, as the user gave it.
        url: String,
        /// The HTTP status code, such as 404.
        status: u16,
    },
    /// The last of several attempts failed.
    #[error("{error}; gave up after {attempts} attempts")]
    GaveUp {
        /// The number of requests made, including the first.
        attempts: u32,
        /// The error of the last attempt.
        error: Box<SourceError>,
    },
}
