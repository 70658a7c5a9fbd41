//! Applies the commands that change users and roles.

use std::sync::Arc;

use oxetcd_base::access::ranges::RangeChanges;
use oxetcd_base::access::{Change, GUEST, Permissions, ROOT, Refusal};

use super::super::{Action, Code, Error, Event, Store};
use crate::migrate::Rule;

impl Store {
    /// Changes users or roles. The returned event serves only as the response to the client.
    /// Watchers do not receive it, and the store index does not advance.
    pub(super) fn change_access(&mut self, change: &Change) -> Result<Event, Error> {
        let changed = if self.follows(Rule::RangesFollowPaths) {
            self.change_rules_and_ranges(change)
        } else {
            self.change_rules(change)
        };

        // Report a refusal as a conflict (`TestFailed`). The change was valid when a member
        // received it, so a concurrent change must have invalidated it since.
        let created = changed.map_err(|refusal| Error {
            code: Code::TestFailed,
            cause: refusal.to_string(),
            index: self.index,
        })?;

        Ok(self.no_change_response(if created {
            Action::Create
        } else {
            Action::Update
        }))
    }

    /// Applies a change to users or roles, and atomically mirrors any changed v2 permissions to the
    /// role's v3 key ranges. Returns whether a user or role was created.
    pub fn change_rules_and_ranges(&mut self, change: &Change) -> Result<bool, Refusal> {
        let Some((role, ranges)) = self.find_range_changes(change) else {
            return self.change_rules(change);
        };

        let mut changed = self.clone();
        // If the role's v2 permissions already match the change, update only its v3 key ranges.
        // This lets an operator repeat a change to repair ranges that an old cluster version did not update.
        let created = !self.access.has_paths_of(change) && changed.change_rules(change)?;
        (changed.set_permissions(role, ranges)).map_err(|_| Refusal::TooMany)?;
        *self = changed;
        Ok(created)
    }

    /// Translates a change of a role's v2 permissions to the equivalent changes of its v3 key
    /// ranges. Returns the role's name and those changes, if there are any.
    fn find_range_changes<'a>(&self, change: &'a Change) -> Option<(&'a str, RangeChanges)> {
        let none = Permissions::default();
        let (role, grant, revoke) = if let Change::CreateRole { name, permissions } = change {
            (name, permissions, &none)
        } else if let Change::UpdateRole {
            name,
            grant,
            revoke,
        } = change
        {
            (name, grant, revoke)
        } else {
            return None;
        };

        // Copy v2 permissions to v3 only with managed TLS. Skip the guest role, which gets no v3
        // access, and the root role, which can already access every key.
        if !self.hosts.is_managed || role == GUEST || role == ROOT {
            return None;
        }
        let ranges = self.v3.grants.follow_paths(role, grant, revoke);
        (!ranges.is_empty()).then_some((role, ranges))
    }

    fn change_rules(&mut self, change: &Change) -> Result<bool, Refusal> {
        self.check_access_change(change)?;
        let created = Arc::make_mut(&mut self.access).apply(change)?;
        if let Change::RemoveRole(role) = change {
            self.v3.remove_role(role);
        }
        self.update_access_hash();
        Ok(created)
    }
}
