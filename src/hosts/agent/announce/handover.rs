//! Tells a new announcer that an upgrade has just killed its predecessor.
//!
//! An announcer normally takes a key over by writing it, so that a predecessor that still runs
//! leaves the key alone. That write is an event, for which event hooks run their commands. A dead
//! predecessor needs no such signal, so its successor only renews the key.

use std::fs;
use std::time::Duration;

/// The file that `upgrade-announcers` touches before it kills each announcer of the host.
const MARKER: &str = "/run/etcd-announce-handover";

/// Returns whether an upgrade has killed this host's announcers so recently that a key with this
/// TTL may still exist.
pub(super) fn is_pending(ttl: Duration) -> bool {
    let killed_at = fs::metadata(MARKER).and_then(|metadata| metadata.modified());
    killed_at.is_ok_and(|time| time.elapsed().is_ok_and(|age| age < ttl))
}
