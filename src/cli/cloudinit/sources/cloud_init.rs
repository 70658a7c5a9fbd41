//! Loads the cloud-config from the user-data that cloud-init has stored on disk for this boot.

use std::io::Read;
use std::path::Path;

use flate2::read::MultiGzDecoder;

use super::error::SourceError;
use super::loaded::{Loaded, read_if_exists};
use super::{metadata, parts};
use crate::form;
use crate::paths::DOCUMENT;

/// The directory where cloud-init stores the user-data of this boot.
const DIRECTORY: &str = "var/lib/cloud/instance";

/// Loads the cloud-config from the user-data that cloud-init has stored.
///
/// If the user-data is not a plain cloud-config, but for example multipart MIME, loads the
/// cloud-config that cloud-init has merged from the parts. If there is no cloud-config at all, the
/// result has no document.
///
/// # Errors
///
/// - [`SourceError::Read`]: a file cannot be read, or cloud-init's merge dropped the `write_files`
///   item that holds oxetcd's cloud-config.
/// - [`SourceError::NoUserData`]: cloud-init has stored no user-data.
pub(super) fn load(root: &Path) -> Result<Loaded, SourceError> {
    let directory = root.join(DIRECTORY);
    let read = |name: &str| {
        let path = directory.join(name);
        read_if_exists(&path).map(|bytes| Some((path, bytes?)))
    };

    let given = read("user-data.txt")?;
    let parts = match &given {
        Some((_, bytes)) if !form::is_cloud_config(bytes) => {
            // This file has the parts after cloud-init has fetched those of `#include`, and unpacked archives.
            let processed = read("user-data.txt.i")?;
            parts::list_cloud_configs(processed.as_ref().map_or(bytes, |(_, bytes)| bytes))
        }
        Some(_) | None => Vec::new(),
    };

    let (path, bytes) = match (given, read("cloud-config.txt")?) {
        (None, None) => return Err(SourceError::NoUserData(directory)),
        // An empty `cloud-config.txt` means that cloud-init recognized no cloud-config in the
        // user-data. Use the raw `user-data.txt` if it looks like a cloud-config nonetheless.
        (Some((path, given)), Some((_, merged))) if merged.is_empty() => {
            (path, is_meant_as_document(&given).then_some(given))
        }
        (Some((path, given)), Some((_, merged))) if has_lost_document(&given, &merged) => {
            let error = std::io::Error::other(format!(
                "cloud-init has dropped the item of {DOCUMENT}; see cloud-init status --long, and put all write_files into one part"
            ));
            return Err(SourceError::Read { path, error });
        }
        (Some((_, given)), Some((path, merged)))
            if !form::is_cloud_config(&given) && form::is_cloud_config(&merged) =>
        {
            (path, Some(merged))
        }
        (Some((path, given)), _) | (None, Some((path, given))) => {
            let text = given.trim_ascii();
            let is_other = text.is_empty() || is_script(text);
            (path, (!is_other).then_some(given))
        }
    };

    let instance = metadata::InstanceData::read(root).unwrap_or_default();
    Ok(Loaded {
        name: path.display().to_string(),
        bytes,
        addresses: instance.addresses,
        shared: true,
        parts,
        ..Loaded::default()
    })
}

/// Returns whether user-data looks like a cloud-config although cloud-init did not recognize it. An
/// example is a `coreos` section below a mistyped `#cloud-config` line.
///
/// Such user-data must not be ignored. Without its etcd options, each host would start a cluster of
/// its own.
fn is_meant_as_document(given: &[u8]) -> bool {
    let mut unpacked = Vec::new();
    let mut gzip = MultiGzDecoder::new(given).take(form::DOCUMENT_BYTES_MAX as u64);
    let text = gzip.read_to_end(&mut unpacked).map_or(given, |_| &unpacked);

    let mut lines = text
        .split(|byte| *byte == b'\n')
        .take_while(|line| !is_script(line));
    form::is_cloud_config(text) || has_item(text) || lines.any(|line| line.starts_with(b"coreos:"))
}

/// Returns whether cloud-init has dropped the `write_files` item that holds oxetcd's cloud-config.
/// `given` is the original user-data (a template or MIME message), and `merged` is cloud-init's
/// output.
///
/// The item is dropped if its part of the user-data is not valid YAML, or if a later part replaces
/// the `write_files` list.
fn has_lost_document(given: &[u8], merged: &[u8]) -> bool {
    let is_embedding = |part: &String| has_item(part.as_bytes());
    !form::is_cloud_config(given)
        && !String::from_utf8_lossy(merged).contains(DOCUMENT)
        && parts::list_cloud_configs(given).iter().any(is_embedding)
}

/// Returns whether the user-data `text` appears to have a `write_files` item with the path
/// [`DOCUMENT`]. Returns false for a script.
fn has_item(text: &[u8]) -> bool {
    let lines = text
        .split(|byte| *byte == b'\n')
        .map(String::from_utf8_lossy);
    // Stop at the first Jinja conditional, because the lines after it might never be rendered.
    let mut lines = lines.take_while(|line| !line.contains("{% if") && !line.contains("{%- if"));
    let is_item = |line: &str| {
        line.contains("path:") && line.contains(DOCUMENT) && !line.trim_start().starts_with('#')
    };
    !is_script(text) && lines.any(|line| is_item(&line))
}

fn is_script(text: &[u8]) -> bool {
    text.starts_with(b"#!") || text.starts_with(b"#cloud-boothook")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_user_data_is_used_as_it_was_given() {
        let root = tempfile::tempdir().expect("a directory");
        let directory = root.path().join(DIRECTORY);
        assert!(load(root.path()).is_err());
        std::fs::create_dir_all(&directory).expect("a directory");
        let put = |name: &str, text: &str| {
            std::fs::write(directory.join(name), text).expect("a file");
        };
        let loads = |name: &str| load(root.path()).expect("a file").name.ends_with(name);
        put("user-data.txt", "Content-Type: multipart/mixed\n");
        assert!(loads("user-data.txt"));
        put("cloud-config.txt", "#cloud-config\n");
        assert!(loads("cloud-config.txt"));
        put("user-data.txt", "#cloud-config-archive\n- content: x\n");
        assert!(loads("cloud-config.txt"));
        put("user-data.txt", "#cloud-config\na: 0123\n");
        assert!(loads("user-data.txt"));
    }
}
