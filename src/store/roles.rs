//! The meaning of `${host}` in the roles of this store.

use super::Store;
use crate::access::ranges::KeyRange;
use crate::access::{Permissions, Principal, Refusal, Subject, host_variable};
use crate::cluster::ClusterVersion;

impl Store {
    /// Returns `caller` with the name that `${host}` stands for.
    pub(crate) fn subject<'a>(&'a self, caller: &'a Principal) -> Subject<'a> {
        let host = self.find_host_name(caller);
        Subject { caller, host }
    }

    /// Returns the name that `${host}` stands for. A user has none, even with the name of a host.
    pub(super) fn find_host_name(&self, caller: &Principal) -> Option<&str> {
        let Principal::Host(host) = caller else {
            return None;
        };
        let (name, _) = self.hosts.find(host.key).ok()?;
        (self.version >= ClusterVersion::V5).then_some(name)
    }

    /// Checks that any `${host}` in a range is unambiguous, and supported at this cluster version.
    pub(crate) fn check_range(&self, range: &KeyRange) -> Result<(), Refusal> {
        if !range.mentions_host() {
            Ok(())
        } else if !range.is_template() {
            Err(Refusal::Invalid(host_variable::AMBIGUOUS))
        } else if self.version < ClusterVersion::V5 {
            Err(Refusal::Invalid(host_variable::NEEDS_VERSION))
        } else {
            Ok(())
        }
    }

    /// Checks paths as [`Store::check_range`] does.
    pub(crate) fn check_paths(&self, paths: &Permissions) -> Result<(), Refusal> {
        (paths.patterns()).try_for_each(|pattern| self.check_range(&KeyRange::of_pattern(pattern)))
    }
}
