//! Reads and writes the JSON files in which agents keep their state.
//!
//! Each type guards its field `format` with [`check_format`], so that no reader accepts the file of
//! a later release.

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize};

use oxetcd_system::host::atomic_file;

/// Reads a file whose loss would matter. Returns `None` if it does not exist.
///
/// # Errors
///
/// The file cannot be read. If its content is the cause, the message ends with `remedy`.
pub(crate) fn read<T: DeserializeOwned>(path: &Path, remedy: &str) -> io::Result<Option<T>> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read?,
    };

    // Leave out the parser's message, because it may quote a secret.
    let refuse = |_| io::Error::other(format!("it is damaged or of a later release; {remedy}"));
    serde_json::from_slice(&bytes).map(Some).map_err(refuse)
}

/// Reads a file that the caller can do without. Returns `None` if it is missing or unusable.
pub(crate) fn peek<T: DeserializeOwned>(path: &Path) -> Option<T> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

/// Lists the files in the directory of `file` that have its extension, including `file` itself.
pub(crate) fn list_alike(file: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(file.with_file_name(".")).into_iter().flatten();
    let paths = entries.flatten().map(|entry| entry.path());
    paths.filter(move |path| path.extension() == file.extension())
}

/// Replaces a file atomically and durably. Only its owner can read it.
pub(crate) fn write(path: &Path, value: &impl Serialize) -> io::Result<()> {
    atomic_file::write(path, &serde_json::to_vec(value)?, atomic_file::PRIVATE).map(drop)
}

/// Deserializes the number of a format, which must be from 1 to `LATEST`.
pub(crate) fn check_format<'de, D: Deserializer<'de>, const LATEST: u32>(
    deserializer: D,
) -> Result<u32, D::Error> {
    let format = u32::deserialize(deserializer)?;
    if !(1..=LATEST).contains(&format) {
        return Err(D::Error::custom(format!("unknown format {format}")));
    }
    Ok(format)
}
