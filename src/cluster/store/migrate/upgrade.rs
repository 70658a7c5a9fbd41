//! Converts the stored state to the representation of a higher cluster version.

use oxetcd_base::cluster::ClusterVersion;

use crate::Store;

impl Store {
    /// Raises a store of an old cluster version to the oldest one that serves. Call this only where no other member
    /// holds the same store, as in a restore. A member of a cluster needs the raise in its log.
    pub fn migrate(&mut self) {
        if self.version < ClusterVersion::OLDEST_SERVED {
            self.upgrade(ClusterVersion::OLDEST_SERVED);
        }
    }

    /// Migrates the store to the cluster version `version`. Never lowers the cluster version.
    pub(crate) fn upgrade(&mut self, version: ClusterVersion) {
        if self.version < ClusterVersion::V2 && version >= ClusterVersion::V2 {
            self.idempotency = self.idempotency.with_receipts();
        }
        if self.version < ClusterVersion::V5 && version >= ClusterVersion::V5 {
            self.hosts.record_earlier_tokens();
        }
        if version >= ClusterVersion::V6 {
            self.migrate_records();
        }

        self.version = self.version.max(version);
        self.refresh_sites();
    }
}
