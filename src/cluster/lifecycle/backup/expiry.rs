//! The keys of a backup whose TTL or lease has run out since it was made.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use oxetcd_store::ExpiredKeys;

use super::Backup;

impl Backup {
    /// Returns the time that has passed since it was made; none for a snapshot of etcd, which records no time.
    pub fn age(&self, now: SystemTime) -> Option<Duration> {
        if self.origin.is_some() {
            return None;
        }
        let made_at = UNIX_EPOCH + Duration::from_nanos(self.made_at());
        Some(now.duration_since(made_at).unwrap_or_default())
    }

    /// Lists the keys that would have expired within `age` without a renewal.
    pub fn list_expired(&self, age: Duration) -> ExpiredKeys {
        self.store.list_expired(self.store.clock().plus(age))
    }

    /// Leaves those keys, and their leases, out of a restore.
    pub fn drop_expired(&mut self, age: Duration) {
        self.store.drop_expired(self.store.clock().plus(age));
    }
}
