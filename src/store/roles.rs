//! Resolution and validation of the `${host}` variable in the permissions of roles.

use super::Store;
use crate::access::ranges::KeyRange;
use crate::access::{Permissions, Principal, Refusal, Subject, host_variable};
use crate::cluster::ClusterVersion;

impl Store {
    /// Pairs `caller` with the host name that `${host}` expands to in its permissions.
    pub(crate) fn subject<'a>(&'a self, caller: &'a Principal) -> Subject<'a> {
        let host = self.find_host_name(caller);
        Subject { caller, host }
    }

    /// Returns the name that `${host}` expands to if `caller` is an enrolled host. Returns `None` for a user, even one
    /// that is named like a host.
    pub(super) fn find_host_name(&self, caller: &Principal) -> Option<&str> {
        let Principal::Host(host) = caller else {
            return None;
        };
        let (name, _) = self.hosts.find(host.key).ok()?;
        (self.version >= ClusterVersion::V5).then_some(name)
    }

    /// Checks that any `${host}` in a key range is unambiguous, and that the current cluster version supports the variable.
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

    /// Checks the use of `${host}` in each v2 path pattern, as [`Store::check_range`] does for a key range.
    pub(crate) fn check_paths(&self, paths: &Permissions) -> Result<(), Refusal> {
        (paths.patterns()).try_for_each(|pattern| self.check_range(&KeyRange::of_pattern(pattern)))
    }
}
