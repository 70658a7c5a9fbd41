//! Errors in loading a cloud-config, such as an unreadable file, an invalid URL or a failed
//! download.

use std::io;
use std::path::PathBuf;

use oxetcd_base::cluster::InvalidAddress;

/// An error in fetching the cloud-config or its metadata, for example from a file, a URL or a
/// config drive.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SourceError {
    /// A local source cannot be read, such as the document's file, a config drive or cloud-init's
    /// user-data.
    #[error("cannot read {path}: {error}")]
    Read {
        /// The local file that was being read, or `-` for standard input.
        path: PathBuf,
        /// The cause, such as a denied permission, or cloud-init having dropped the `write_files`
        /// item that contains the document.
        error: io::Error,
    },
    /// A config drive's metadata or cloud-init's instance data cannot be parsed.
    #[error("{path} is not valid JSON: {error}")]
    Json {
        /// The file that failed to parse, such as the drive's `meta_data.json`.
        path: PathBuf,
        /// The syntax error, with its line and column.
        error: serde_json::Error,
    },
    /// cloud-init's instance directory contains neither `user-data.txt` nor `cloud-config.txt`.
    #[error("no user-data of cloud-init in {0}")]
    NoUserData(PathBuf),
    /// The URL to download the document from has no scheme, or an unsupported scheme such as `ftp`.
    #[error("{url}: expected http:// or https://")]
    Scheme {
        /// The rejected URL, as it was given.
        url: String,
    },
    /// A URL contains credentials, as in `https://user:password@host/`.
    #[error("{url}: user name and password are not supported; remove them from the URL")]
    Credentials {
        /// The URL with the user name and password redacted.
        url: String,
    },
    /// A URL contains a space, a control character or a non-ASCII character.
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
        /// The defect in the host or port, with an example of a valid address.
        error: InvalidAddress,
    },
    /// The Tokio runtime for the download cannot be created, for example because the process has
    /// run out of file descriptors.
    #[error("cannot start the HTTP client: {0}")]
    Runtime(io::Error),
    /// The download gave no usable response. For example, the connection failed, or the response
    /// was too large or was an insecure redirect.
    #[error("cannot fetch {url}: {error}")]
    Fetch {
        /// The document's full URL, as the user gave it.
        url: String,
        /// The cause, such as a refused connection or a timeout.
        error: oxetcd_client::Error,
    },
    /// The HTTP server was reached, but responded with an error status instead of the document.
    #[error("cannot fetch {url}: the response status is {status}")]
    Status {
        /// The document's full URL, as the user gave it.
        url: String,
        /// The HTTP status code. A 4xx code other than 408 or 429 ends the download without a
        /// retry.
        status: u16,
    },
    /// The download kept failing with transient errors, such as HTTP status 503, until the retry
    /// limit was reached.
    #[error("{error}; gave up after {attempts} attempts")]
    GaveUp {
        /// The number of requests made, including the first.
        attempts: u32,
        /// The error of the last attempt.
        error: Box<SourceError>,
    },
}
