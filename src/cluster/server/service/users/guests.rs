//! Keeps the role `guest` to the rights that an administrator has granted.

use oxetcd_base::access::{Change, GUEST, Permissions, ROOT};
use oxetcd_store::Store;

/// Returns the change that must precede [`Change::Enable`], so that guests get no right that nobody has granted.
///
/// The store would give a missing role every right, so it is created here. Up to 0.8.0, nothing did that, so a cluster
/// that has once had access control can still have the role with those rights.
pub(super) fn prepare_for_access_control(store: &Store) -> Option<Change> {
    let rules = store.access();
    if rules.enabled || !rules.users.contains_key(ROOT) {
        // The store refuses to enable access control, so nothing else may change either.
        return None;
    }

    let name = GUEST.to_owned();
    let Some(guest) = rules.roles.get(GUEST) else {
        let permissions = Permissions::default();
        return Some(Change::CreateRole { name, permissions });
    };

    let (all, granted) = (Permissions::all(), store.list_recorded_grants(GUEST));
    let revoke = Permissions {
        read: &(&guest.read & &all.read) - &granted.read,
        write: &(&guest.write & &all.write) - &granted.write,
    };
    if revoke.is_empty() {
        return None;
    }
    Some(Change::UpdateRole {
        name,
        grant: Permissions::default(),
        revoke,
    })
}

/// Returns whether a change only revokes `/*` from guests.
pub(super) fn is_lockout(change: &Change) -> bool {
    let Change::UpdateRole {
        name,
        grant,
        revoke,
    } = change
    else {
        return false;
    };

    let all = Permissions::all();
    let revokes_only_all = revoke.read.is_subset(&all.read) && revoke.write.is_subset(&all.write);
    name == GUEST && grant.is_empty() && !revoke.is_empty() && revokes_only_all
}
