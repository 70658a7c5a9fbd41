//! Raises the cluster version, and migrates the stored state to that version's representation.

use oxetcd_base::cluster::ClusterVersion;

use crate::{Action, Code, Error, Event, Store, VersionRaise};

impl Store {
    /// Upgrades the store of a new cluster to the highest cluster version that this release supports.
    #[must_use]
    pub fn at_latest_version(mut self) -> Self {
        self.upgrade(ClusterVersion::LATEST);
        self
    }

    /// Raises a store of an old cluster version to the oldest one that serves. Call this only where no other member
    /// holds the same store, as in a restore. A member of a cluster needs the raise in its log.
    pub fn migrate(&mut self) {
        if self.version < ClusterVersion::OLDEST_SERVED {
            self.upgrade(ClusterVersion::OLDEST_SERVED);
        }
    }

    /// Raises the cluster version. Fails if a member has joined after support for the new version
    /// was checked, because that member may not support it.
    pub(super) fn raise_version(&mut self, raise: &VersionRaise) -> Result<Event, Error> {
        if let Some(member) = self
            .members()
            .find(|member| !raise.members.contains(&member.id))
        {
            return Err(Error {
                code: Code::TestFailed,
                cause: format!("{} joined meanwhile; try again", member.name),
                index: self.index,
            });
        }

        self.upgrade(raise.version);
        Ok(self.no_change_response(Action::Update))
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
            self.records.migrate();
        }

        self.version = self.version.max(version);
        self.refresh_sites();
    }
}
