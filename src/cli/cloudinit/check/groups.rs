//! Finds the groups that the new users of a cloud-config need. As in cloud-init, a missing group is created.

use oxetcd_base::yaml::report::{Position, Report, quoted};

use super::users::User;
use crate::accounts::{Accounts, is_account_name};

/// A group that neither exists on the host, nor is created with an earlier user.
struct MissingGroup<'u> {
    name: &'u str,
    user: &'u str,
    position: Position,
}

/// Reports each missing group: with a warning if it is created, because its name may be a typo, and otherwise with an error.
pub(super) fn check(users: &[User], accounts: &Accounts, report: &mut Report) {
    for MissingGroup {
        name,
        user,
        position,
    } in list_missing(users, accounts)
    {
        let problem = format!("group {} of user {user} does not exist", quoted(name));
        // useradd(8) fails if the group that it would create for a user exists already.
        let is_reserved = users
            .iter()
            .any(|user| user.name == name && creates_group(user));

        if is_account_name(name) && name.parse::<u32>().is_err() && !is_reserved {
            report.warning(position, format!("{problem}, and is created"));
        } else {
            report.error(
                position,
                format!("{problem}, expected a group of the host or of an earlier user"),
            );
        }
    }
}

/// Lists the groups to create before the users.
pub(crate) fn list_new_groups(users: &[User], accounts: &Accounts) -> Vec<String> {
    let missing = list_missing(users, accounts).into_iter();
    missing.map(|group| group.name.to_owned()).collect()
}

/// Lists each missing group once. None is missing if the host's groups are unknown, as with `--validate`.
fn list_missing<'u>(users: &'u [User], accounts: &Accounts) -> Vec<MissingGroup<'u>> {
    let mut missing = Vec::new();
    if !accounts.are_known() {
        return missing;
    }

    let mut created = Vec::new();
    for user in users.iter().filter(|user| !user.exists) {
        let details = &user.details;
        let primary = details
            .primary_group
            .iter()
            .map(|group| (group, details.position));
        let others = details
            .groups
            .iter()
            .map(|group| (&group.value, group.position));

        for (name, position) in primary.chain(others) {
            if name.is_empty() || accounts.has_group_or_number(name) || created.contains(&name) {
                continue;
            }
            created.push(name);
            missing.push(MissingGroup {
                name,
                user: &user.name,
                position,
            });
        }
        if creates_group(user) {
            created.push(&user.name);
        }
    }
    missing
}

/// Returns whether adding `user` also creates a group of the same name.
fn creates_group(user: &User) -> bool {
    let details = &user.details;
    let has_primary_group = details
        .primary_group
        .as_ref()
        .is_some_and(|group| !group.is_empty());
    !user.exists && !details.no_user_group && !has_primary_group
}
