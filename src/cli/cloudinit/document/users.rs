//! Parses the `users` section of a cloud-config.

use oxetcd_base::yaml::node::{Located, Node};
use oxetcd_base::yaml::report::{Position, Report};

use crate::keys::{USER, list_names};

/// An item of `users`. For an existing user, only the password and the SSH keys are changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    /// The position of the item's first line in the document.
    pub position: Position,
    /// The login name, such as `core`; `None` if the item gives none.
    pub name: Option<Located<String>>,
    /// The `passwd` setting: a password hash in the format of `/etc/shadow`.
    pub password: Option<String>,
    /// The public keys to add to the user's `authorized_keys`.
    pub ssh_authorized_keys: Vec<Located<String>>,
    /// The user's full name, for the comment (GECOS) field of `/etc/passwd`.
    pub gecos: Option<String>,
    /// The home directory, or `None` for the default of useradd(8).
    pub home: Option<Located<String>>,
    /// Whether to pass `--no-create-home` to useradd(8) when the user is created.
    pub no_create_home: bool,
    /// The name or GID of the user's primary group.
    pub primary_group: Option<String>,
    /// The supplementary groups, passed to `useradd --groups`.
    pub groups: Vec<Located<String>>,
    /// Whether to skip creating a group named after the user.
    pub no_user_group: bool,
    /// Whether to create a system account, meant for a service rather than a person (`useradd
    /// --system`).
    pub system: bool,
    /// Whether to leave the user out of the lastlog and faillog databases.
    pub no_log_init: bool,
    /// The login shell, or `None` for the default of useradd(8).
    pub shell: Option<String>,
}

pub(super) fn parse(node: &Node, report: &mut Report) -> Option<User> {
    const WHAT: &str = "a user";
    let mut user = User {
        position: node.position.without_column(),
        ..User::default()
    };
    let entries = node.entries(WHAT, report);
    if !node.is_map() {
        return None;
    }

    for entry in entries {
        let what = format!("the {} of a user", entry.name);
        let node = entry.value;
        match entry.name.as_str() {
            "name" => user.name = entry.text(&what, report).or(user.name),
            "passwd" => user.password = node.text(&what, report).or(user.password),
            "gecos" => user.gecos = node.text(&what, report).or(user.gecos),
            "homedir" => user.home = entry.text(&what, report).or(user.home),
            "primary_group" => user.primary_group = node.text(&what, report).or(user.primary_group),
            "shell" => user.shell = node.text(&what, report).or(user.shell),
            "groups" => user.groups.extend(entry.texts(&what, report)),
            "ssh_authorized_keys" => {
                let keys = entry.texts(&what, report);
                user.ssh_authorized_keys.extend(keys);
            }
            "no_create_home" => set_flag(&mut user.no_create_home, node, &what, report),
            "no_user_group" => set_flag(&mut user.no_user_group, node, &what, report),
            "system" => set_flag(&mut user.system, node, &what, report),
            "no_log_init" => set_flag(&mut user.no_log_init, node, &what, report),
            _ => entry.report_unknown(WHAT, &list_names(USER), report),
        }
    }
    Some(user)
}

fn set_flag(flag: &mut bool, node: &Node, what: &str, report: &mut Report) {
    *flag = node.bool(what, report).unwrap_or(*flag);
}
