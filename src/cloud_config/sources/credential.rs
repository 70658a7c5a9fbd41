//! Loads the cloud-config from a systemd credential. Uses cloud-init's user-data instead in two
//! cases:
//!
//! - The credential is missing.
//! - The credential was copied from the user-data earlier, and has not been edited on the host. The
//!   user-data may have changed since the copy was made.

use std::path::Path;

use super::cloud_init;
use super::error::SourceError;
use super::loaded::{Loaded, read_if_exists};
use crate::cloud_config::embedded;
use crate::cloud_config::paths::{DOCUMENT, DOCUMENT_RECORD};
use crate::cloud_config::plan::to_digest;
use crate::host::stderr;

const NAME: &str = "etcd.cloud-config";

/// Loads the cloud-config from the systemd credential, or from cloud-init's user-data if the
/// credential is missing.
///
/// Also prefers the user-data if the credential is just an unedited copy that an earlier run took
/// from the user-data. The copy may be stale, or incomplete because the user-data had a typo.
///
/// # Errors
///
/// - [`SourceError::Read`]: a file exists and cannot be read.
/// - [`SourceError::NoUserData`]: there is neither a credential nor user-data.
pub(super) fn load(root: &Path) -> Result<Loaded, SourceError> {
    let directory = std::env::var_os("CREDENTIALS_DIRECTORY").unwrap_or_default();
    let Some(bytes) = read_if_exists(&Path::new(&directory).join(NAME))? else {
        return cloud_init::load(root);
    };

    let user_data = cloud_init::load(root);
    let record = std::fs::read_to_string(root.join(DOCUMENT_RECORD.trim_start_matches('/')));
    let is_copy = record.is_ok_and(|digest| digest == to_digest(&String::from_utf8_lossy(&bytes)));
    if is_copy && user_data.as_ref().is_ok_and(has_one_document) {
        return user_data;
    }

    if let Ok(user_data) = user_data
        && let Some(original) = user_data.bytes.as_deref().and_then(embedded::extract)
    {
        if !embedded::has_section(&bytes) || original.content == bytes && !original.has_rival {
            return Ok(user_data);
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
        ..Loaded::default()
    })
}

/// Returns whether the user-data configures etcd in exactly one place: a top-level `coreos`
/// section, or a document embedded in `write_files`.
///
/// If so, `load` prefers the user-data to an unedited copy saved on the host. Returns false for
/// empty user-data, so that the saved copy stays in use if an operator clears the user-data.
fn has_one_document(user_data: &Loaded) -> bool {
    let bytes = user_data.bytes.as_deref().unwrap_or_default();
    if let Some(found) = embedded::extract(bytes) {
        return !found.has_rival;
    }

    let text = String::from_utf8_lossy(bytes);
    // No document could be extracted from `write_files`, so look for a top-level `coreos` section.
    //
    // Also accept a nested `coreos` section if the user-data mentions the path `DOCUMENT`. The
    // `write_files` item for that path may be malformed, and the parser should run to report the
    // mistake.
    text.contains("\ncoreos:") || text.contains(DOCUMENT) && embedded::has_section(bytes)
}
