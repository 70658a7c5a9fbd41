//! Compares the users of a cloud-config with the accounts that the host already has.
//!
//! An existing account only receives its password and its keys, as in cloud-init and coreos-cloudinit. Its processes and
//! files may depend on the other attributes.

use oxetcd_base::yaml::report::Report;
use oxetcd_fleet::rollout::advice::quote;

use crate::accounts::Accounts;
use crate::document::User;
use crate::quote::go_quoted;

/// The first UID of ordinary users, as the distributions set it in login.defs(5).
const UID_MIN: u32 = 1000;

/// Warns of each setting of `user` that differs from the host's account of that name.
pub(super) fn report_unchanged(user: &User, accounts: &Accounts, report: &mut Report) {
    let Some(name) = user.name.as_ref().map(|name| &name.value) else {
        return;
    };

    for (key, option, value) in list_differences(user, name, accounts).unwrap_or_default() {
        let message = format!(
            "user {name} already exists, so {key} is not applied; run: usermod {option} {} {name}",
            quote(&value)
        );
        report.warning(user.position, message);
    }
}

/// Lists the differing keys, each with the option of usermod(8) that changes it, and the value of that option.
fn list_differences(
    user: &User,
    name: &str,
    accounts: &Accounts,
) -> Option<Vec<(&'static str, &'static str, String)>> {
    let account = accounts.user(name)?;
    let given = |value: &Option<String>| value.clone().filter(|value| !value.is_empty());
    let mut differences = Vec::new();

    // An account that this program has created has its full name in quotes.
    if let Some(gecos) = given(&user.gecos)
        && ![&gecos, &go_quoted(&gecos)].contains(&&account.gecos)
    {
        differences.push(("gecos", "--comment", gecos));
    }
    if let Some(home) = &user.home
        && home.value.trim_end_matches('/') != account.home.trim_end_matches('/')
    {
        differences.push(("homedir", "--move-home --home", home.value.clone()));
    }
    if let Some(shell) = given(&user.shell)
        && shell != account.shell
    {
        differences.push(("shell", "--shell", shell));
    }

    let has_own_group = accounts.find_gid(name) == Some(account.gid);
    match given(&user.primary_group) {
        Some(group) if accounts.find_gid(&group) != Some(account.gid) => {
            differences.push(("primary_group", "--gid", group));
        }
        None if user.no_user_group && has_own_group => {
            differences.push(("no_user_group", "--gid", String::from("GROUP")));
        }
        Some(_) | None => {}
    }

    let groups = user.groups.iter().map(|group| group.value.as_str());
    let lacking = Vec::from_iter(groups.filter(|group| !accounts.is_member(name, group)));
    if !lacking.is_empty() {
        differences.push(("groups", "--append --groups", lacking.join(",")));
    }
    if user.system && account.uid >= UID_MIN {
        differences.push(("system", "--uid", String::from("UID")));
    }
    Some(differences)
}
