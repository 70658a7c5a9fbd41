//! The document that systemd passes as a credential, which cloud-init may have written from the user-data.

use std::path::Path;

use super::cloud_init;
use super::error::SourceError;
use super::loaded::{Loaded, read_if_exists};
use crate::cloud_config::embedded;
use crate::cloud_config::paths::DOCUMENT;
use crate::host::stderr;

const NAME: &str = "etcd.cloud-config";

/// Loads the credential. If it is missing or a copy of what the user-data embeds, loads the user-data: a typo around the
/// embedded document may have cut the copy short.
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
    if let Ok(user_data) = cloud_init::load(root)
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
