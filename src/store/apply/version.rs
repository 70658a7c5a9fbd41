//! Raising the cluster version.

use crate::cluster::ClusterVersion;
use crate::store::{Action, Code, Error, Event, Store, VersionRaise};

impl Store {
    /// Returns this store at the highest cluster version that this program supports, for a new cluster.
    #[must_use]
    pub fn at_latest_version(mut self) -> Self {
        self.upgrade(ClusterVersion::LATEST);
        self
    }

    /// Raises the cluster version. Fails if a member has joined since the members confirmed their support.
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
        Ok(self.answer_without_change(Action::Update))
    }

    /// Converts the state to `version`. A version is never lowered.
    pub(in crate::store) fn upgrade(&mut self, version: ClusterVersion) {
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
    }
}
