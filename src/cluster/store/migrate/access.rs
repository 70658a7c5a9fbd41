//! The changes of users and roles that cluster versions below 5 refuse, and later ones accept.

use std::collections::BTreeSet;

use oxetcd_base::access::{Change, ROOT, Refusal, check_plain_name};

use super::Feature;
use crate::Store;

impl Store {
    /// Fails if the store's cluster version does not accept a name or a role in `change`.
    pub(crate) fn check_access_change(&self, change: &Change) -> Result<(), Refusal> {
        if self.accepts(Feature::LongNames) {
            return Ok(());
        }

        match change {
            Change::CreateRole { name, .. } | Change::RemoveRole(name)
                if name == ROOT && !self.accepts(Feature::RootRole) =>
            {
                Err(Refusal::RootRole)
            }
            Change::CreateRole { name, .. } => check_plain_name(name, &['/', ':']),
            Change::CreateUser { name, roles, .. } => {
                if self.accepts(Feature::ColonsInUserNames) {
                    check_plain_name(name, &['/'])?;
                } else {
                    check_plain_name(name, &['/', ':'])?;
                }
                check_role_names(roles)
            }
            Change::UpdateUser { grant, .. } => check_role_names(grant),
            Change::Enable
            | Change::Disable
            | Change::RemoveUser(_)
            | Change::UpdateRole { .. }
            | Change::RemoveRole(_) => Ok(()),
        }
    }
}

fn check_role_names(roles: &BTreeSet<String>) -> Result<(), Refusal> {
    roles
        .iter()
        .try_for_each(|role| check_plain_name(role, &['/', ':']))
}

#[cfg(test)]
mod tests {
    use oxetcd_base::access::Permissions;
    use oxetcd_base::cluster::ClusterVersion;

    use super::*;
    use crate::HistoryLimits;

    #[test]
    fn each_change_is_refused_below_its_version() {
        let user = |name: &str, roles: &[&str]| Change::CreateUser {
            name: name.to_owned(),
            password: "hash".to_owned(),
            roles: roles.iter().map(|&role| role.to_owned()).collect(),
        };
        let role = |name: &str| Change::CreateRole {
            name: name.to_owned(),
            permissions: Permissions::default(),
        };

        for (change, since) in [
            (user("a", &["r"]), 1),
            (user("a:b", &[]), 2),
            (role(ROOT), 4),
            (user("a/b", &[]), 5),
            (user("a", &["team:ro"]), 5),
            (role(&"r".repeat(129)), 5),
        ] {
            for version in 1..=9 {
                let mut store = Store::new(HistoryLimits::default());
                store.upgrade(ClusterVersion(version));
                let is_accepted = store.change_rules_and_ranges(&change).is_ok();
                assert_eq!(is_accepted, version >= since, "{change:?} at {version}");
            }
        }
    }
}
