//! Checks that a host with managed TLS keeps a secret that its cluster knows, or a token of such a secret. All
//! certificates derive from it.

use oxetcd_base::cluster::secret::Secret;
use oxetcd_lifecycle::membership::keyring::Keyring;
use oxetcd_lifecycle::membership::worker_trust::WorkerTrust;

use super::setup::Setup;

/// Returns whether the member would use none of the secrets that it uses now.
pub(super) fn is_replaced(present: &Setup, next: &Setup) -> bool {
    let (Some(old), Some(new)) = (list_usable(present), list_usable(next)) else {
        return false;
    };
    !old.is_empty() && !new.iter().any(|secret| old.contains(secret))
}

/// Returns whether an enrolled worker gets the join token of another secret, and no peer confirms that secret.
///
/// Only the peers can tell, because a token of another secret is also what brings a worker back after a change of the secret.
pub(super) fn has_foreign_token(next: &Setup) -> bool {
    let (Ok(config), Some(token)) = (&next.config, next.read_token()) else {
        return false;
    };
    let present = WorkerTrust::read(&config.data_dir);
    present.is_some_and(|present| present.is_replaced_by(&token))
        && !WorkerTrust::from_token(&token).accepts_any(&config.peers)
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
