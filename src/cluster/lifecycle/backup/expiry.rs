//! The keys of a backup whose TTL or lease has run out since it was made.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use oxetcd_store::expired::{self, ExpiredKeys};

use super::{Backup, RestoreOnly};

/// Returns the time that has passed since the backup was made; none for a snapshot of etcd, which records no time.
pub fn find_age(backup: &Backup<RestoreOnly>, now: SystemTime) -> Option<Duration> {
    if backup.origin.is_some() {
        return None;
    }
    let made_at = UNIX_EPOCH + Duration::from_nanos(backup.made_at());
    Some(now.duration_since(made_at).unwrap_or_default())
}

/// Lists the keys that would have expired within `age` without a renewal.
pub fn list_expired(backup: &Backup<RestoreOnly>, age: Duration) -> ExpiredKeys {
    expired::list_expired(&backup.store, backup.store.clock().plus(age))
}

/// Leaves those keys, and their leases, out of a restore.
pub fn drop_expired(backup: &mut Backup<RestoreOnly>, age: Duration) {
    let now = backup.store.clock().plus(age);
    expired::drop_expired(&mut backup.store, now);
}
