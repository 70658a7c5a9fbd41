//! Checks that a member with managed TLS keeps a secret that its cluster knows. All certificates derive from it.

use oxetcd_base::cluster::secret::Secret;
use oxetcd_lifecycle::membership::keyring::Keyring;

use super::setup::Setup;

/// Returns whether the member would use none of the secrets that it uses now.
pub(super) fn is_replaced(present: &Setup, next: &Setup) -> bool {
    let (Some(old), Some(new)) = (list_usable(present), list_usable(next)) else {
        return false;
    };
    !old.is_empty() && !new.iter().any(|secret| old.contains(secret))
}

/// Lists the secrets that a setup with managed TLS uses. A secret that `site replace-secret` has replaced stands for
/// its successor in the data directory.
fn list_usable(setup: &Setup) -> Option<Vec<Secret>> {
    let config = setup.config.as_ref().ok()?;
    if !config.managed.is_on {
        return None;
    }

    let text = setup.read_file(|config| config.peer_secret_file.as_ref())?;
    let configured = Secret::parse_list(text).ok()?.into_iter();
    let usable = configured.flat_map(|secret| Keyring::find_current(&config.data_dir, secret));
    Some(usable.collect())
}
