//! Loads the cloud-config from a systemd credential, or else from cloud-init's user-data.

use std::path::Path;

use oxetcd_system::config::sources::credentials;
use oxetcd_system::host::{stderr, systemd};

use super::cloud_init;
use super::error::SourceError;
use super::loaded::{Loaded, read_if_exists};
use crate::embedded;
use crate::paths::{DOCUMENT, DOCUMENT_RECORD};
use crate::plan::to_digest;

const NAME: &str = "etcd.cloud-config";

/// Loads the cloud-config from the systemd credential. Uses cloud-init's user-data instead if the
/// credential is missing, or is only an unedited copy of earlier user-data.
///
/// # Errors
///
/// - [`SourceError::Read`]: a file exists and cannot be read, or a drop-in names one that is missing.
/// - [`SourceError::NoUserData`]: there is neither a credential nor user-data.
pub(super) fn load(root: &Path) -> Result<Loaded, SourceError> {
    let directory = std::env::var_os("CREDENTIALS_DIRECTORY").unwrap_or_default();
    let path = Path::new(&directory).join(NAME);
    if let Err(failure) = systemd::check_credentials() {
        let error = std::io::Error::other(failure.to_string());
        return Err(SourceError::Read { path, error });
    }

    let (Some(bytes), true) = (read_if_exists(&path)?, credentials::is_given(&path)) else {
        return cloud_init::load(root);
    };

    let user_data = cloud_init::load(root);
    let record = std::fs::read_to_string(root.join(DOCUMENT_RECORD.trim_start_matches('/')));
    let is_copy = record.is_ok_and(|digest| digest == to_digest(&String::from_utf8_lossy(&bytes)));
    // If the credential is only a copy of earlier user-data, prefer the current user-data. The copy
    // could be stale or incomplete. Keep using the credential if an operator has cleared the
    // user-data.
    if is_copy && user_data.as_ref().is_ok_and(has_one_document) {
        return user_data;
    }

    let mut parts = Vec::new();
    if let Ok(user_data) = user_data
        && let Some(original) = user_data.bytes.as_deref().and_then(embedded::extract)
    {
        if !embedded::has_section(&bytes) || original.content == bytes && !original.has_rival {
            return Ok(user_data);
        }

        if original.content == bytes {
            parts = user_data.parts;
        }
        let difference = if original.has_rival {
            "the top-level coreos section of"
        } else {
            "the different document in"
        };
        stderr::line(format_args!(
            "etcd-cloudinit: warning: {DOCUMENT} overrides {difference} {}; remove that file to apply the user-data",
            user_data.name
        ));
    }

    Ok(Loaded {
        name: format!("credential {NAME}"),
        bytes: Some(bytes),
        parts,
        ..Loaded::default()
    })
}

/// Returns whether the user-data configures etcd in exactly one place: a top-level `coreos`
/// section, or a document embedded in `write_files`.
fn has_one_document(user_data: &Loaded) -> bool {
    let bytes = user_data.bytes.as_deref().unwrap_or_default();
    if let Some(found) = embedded::extract(bytes) {
        return !found.has_rival;
    }

    let text = String::from_utf8_lossy(bytes);
    // Look for a top-level `coreos` section.
    //
    // Also return true if the text has both the path `DOCUMENT` and a nested `coreos` section. That
    // suggests a malformed `write_files` entry, which the parser should see and report.
    text.contains("\ncoreos:") || text.contains(DOCUMENT) && embedded::has_section(bytes)
}
