//! Resolution and validation of the `${host}` variable in the permissions of roles.

use oxetcd_base::access::hosts::KeyId;
use oxetcd_base::access::ranges::KeyRange;
use oxetcd_base::access::{Permissions, Principal, Refusal, Subject, host_variable};

use super::Store;
use crate::migrate::Rule;

impl Store {
    /// Pairs `caller` with the host name that `${host}` expands to in its permissions, and with
    /// its rights from sites.
    #[inline]
    pub fn subject<'a>(&'a self, caller: &'a Principal) -> Subject<'a> {
        let Principal::Host(identity) = caller else {
            return Subject::from(caller);
        };
        self.describe_host(caller, identity.key)
    }

    fn describe_host<'a>(&'a self, caller: &'a Principal, key: KeyId) -> Subject<'a> {
        let mut subject = Subject::from(caller);
        if let Ok((name, enrolment)) = self.hosts.find(key)
            && self.follows(Rule::HostVariableExpands)
        {
            subject.host = Some(name);
            if enrolment.token.is_some() {
                subject.grants = self.site_grants.as_ref();
            }
        }
        subject
    }

    /// Returns the value of `${host}` in the caller's permissions: the name under which the calling
    /// host is enrolled. Returns `None` for any other caller.
    pub(super) fn find_host_name(&self, caller: &Principal) -> Option<&str> {
        let Principal::Host(host) = caller else {
            return None;
        };
        let (name, _) = self.hosts.find(host.key).ok()?;
        (self.follows(Rule::HostVariableExpands)).then_some(name)
    }

    /// Validates the use of `${host}` in a role's key range.
    pub fn check_range(&self, range: &KeyRange) -> Result<(), Refusal> {
        if !range.mentions_host() {
            Ok(())
        } else if !range.is_template() {
            // The ranges of different hosts could overlap. For example, the prefix `/web/${host}`
            // would give `w1` the keys of `w10`.
            Err(Refusal::Invalid(host_variable::AMBIGUOUS))
        } else {
            Ok(())
        }
    }

    /// Fails if any v2 path pattern in `paths` uses `${host}` invalidly. The rules are those of
    /// [`Store::check_range`].
    pub fn check_paths(&self, paths: &Permissions) -> Result<(), Refusal> {
        (paths.patterns()).try_for_each(|pattern| self.check_range(&KeyRange::of_pattern(pattern)))
    }
}
