//! Defines the result of loading a cloud-config document, and reads files up to a size limit.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use super::error::SourceError;
use crate::addresses::Addresses;
use crate::form::DOCUMENT_BYTES_MAX;
use crate::merge::Metadata;

/// An unparsed cloud-config, with the metadata and IP addresses that its source supplied.
#[derive(Clone, Debug, Default)]
pub(crate) struct Loaded {
    /// The name of the source, for messages.
    pub name: String,
    /// The document's raw bytes, or `None` if the source has no document and is not required to
    /// have one.
    pub bytes: Option<Vec<u8>>,
    /// The host name and SSH keys that the cloud provider supplied with the document.
    pub metadata: Metadata,
    /// The host's IP addresses, as supplied by the document's source. Addresses from a config drive
    /// take precedence over environment variables such as `COREOS_PRIVATE_IPV4`.
    pub addresses: Addresses,
    /// Whether the document is cloud-init's user-data. If so, formats other than cloud-config are left to cloud-init.
    pub shared: bool,
    /// The cloud-configs from which cloud-init has merged the document. Empty if the user-data is one plain cloud-config.
    pub parts: Vec<String>,
}

/// Reads a file, or standard input if `path` is `-`. Stops one byte past the document size limit, so that a later check
/// can detect and reject an oversized document.
///
/// # Errors
///
/// [`SourceError::Read`]: the file cannot be opened or read.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, SourceError> {
    let error = |error| SourceError::Read {
        path: path.to_path_buf(),
        error,
    };
    read_bounded(path).map_err(error)
}

/// Reads a file; `None` if it does not exist.
///
/// # Errors
///
/// [`SourceError::Read`]: the file exists and cannot be opened or read.
pub(super) fn read_if_exists(path: &Path) -> Result<Option<Vec<u8>>, SourceError> {
    match read(path) {
        Err(SourceError::Read { error, .. }) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn read_bounded(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let limit = u64::try_from(DOCUMENT_BYTES_MAX)
        .unwrap_or(u64::MAX)
        .saturating_add(1);

    if path == Path::new("-") {
        io::stdin().lock().take(limit).read_to_end(&mut bytes)?
    } else {
        File::open(path)?.take(limit).read_to_end(&mut bytes)?
    };
    Ok(bytes)
}
