//! Raises the cluster version.

use oxetcd_base::cluster::ClusterVersion;

use crate::{Action, Code, Error, Event, Store, VersionRaise};

impl Store {
    /// Upgrades the store of a new cluster to the highest cluster version that this release supports.
    #[must_use]
    pub fn at_latest_version(mut self) -> Self {
        self.upgrade(ClusterVersion::LATEST);
        self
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
}
