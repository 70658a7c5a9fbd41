//! Checks that a host with managed TLS keeps a secret that its cluster knows, or a token of such a secret. All
//! certificates derive from it.

use oxetcd_base::cluster::secret::Secret;
use oxetcd_lifecycle::membership::keyring::Keyring;
use oxetcd_lifecycle::membership::worker_trust::WorkerTrust;
use oxetcd_system::host::stderr;

use super::setup::Setup;

/// Returns whether the member would use none of the secrets that it uses now.
pub(super) fn is_replaced(present: &Setup, next: &Setup) -> bool {
    let (Some(old), Some(new)) = (list_usable(present), list_usable(next)) else {
        return false;
    };
    !old.is_empty() && !new.iter().any(|secret| old.contains(secret))
}

/// Returns whether a new join token would make an enrolled worker reject the peers that it accepts now.
///
/// Only the peers can tell, because a token of another secret is also what brings a worker back after a change of the secret.
pub(super) fn has_foreign_token(next: &Setup) -> bool {
    let (Ok(config), Some(token)) = (&next.config, next.read_token()) else {
        return false;
    };
    let present = WorkerTrust::read(&config.data_dir);
    let Some(present) = present.filter(|present| present.is_replaced_by(&token)) else {
        return false;
    };

    if WorkerTrust::from_token(&token).accepts_any(&config.peers) {
        return false;
    }
    if present.accepts_any(&config.peers) {
        return true;
    }

    stderr::line(
        "etcd-cloudinit: warning: the join token is of another secret than this worker's, and no host in `peers` confirms \
         it; the worker will serve only once its members have that secret",
    );
    false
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
