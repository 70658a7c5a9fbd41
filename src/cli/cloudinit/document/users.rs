//! Parses the `users` section of a cloud-config.

use oxetcd_base::yaml::node::{Entry, Located, Node, Value};
use oxetcd_base::yaml::report::{Position, Report, Severity, quoted};

use super::ignored::find_meant;
use super::values::{parse_switch, read_switch, split_names};
use crate::accounts::is_account_name;
use crate::keys::{USER, list_names};

/// The keys of a user that only cloud-init applies.
const CLOUD_INIT: &str = "create_groups doas expiredate hashed_passwd inactive lock_passwd plain_text_passwd selinux_user \
    snapuser ssh_import_id ssh_redirect_user sudo uid";

/// The name by which cloud-init refers to the user of its image.
const DEFAULT_USER: &str = "default";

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

/// A user, and the form to which a mistake in it falls back.
pub(super) struct ParsedUser {
    pub(super) user: User,
    /// The user without the values in cloud-init's forms, or `None` if the whole item has such a form.
    pub(super) basic: Option<User>,
}

impl ParsedUser {
    fn without_basic_form(user: User) -> Self {
        Self { user, basic: None }
    }

    fn from_item(item: &Node, user: User) -> Self {
        let mut basic = user.clone();
        for entry in item.quiet_entries() {
            let is_list = matches!(entry.value.value, Value::List(_));
            match entry.name.as_str() {
                "groups" if !is_list => basic.groups.clear(),
                "ssh_authorized_keys" if !is_list => basic.ssh_authorized_keys.clear(),
                _ => {}
            }
        }

        Self {
            user,
            basic: Some(basic),
        }
    }
}

/// Parses the whole section: a list of users, a mapping from their names to their settings, or only their names.
///
/// A user with a misspelled key is added to `skipped` instead, because no later run could correct the account.
pub(super) fn parse_all(
    section: &Node,
    skipped: &mut Vec<String>,
    report: &mut Report,
) -> Vec<ParsedUser> {
    let mut is_usable = |user: &User, settings: &Node| {
        let (Some(name), Some(key)) = (&user.name, find_misspelled(settings)) else {
            return true;
        };
        let name = &name.value;
        skipped.push(format!(
            "the user {name}, because its {key} would be ignored"
        ));
        false
    };

    // A mapping with a name is one item that has lost its dash.
    let is_by_name = section.is_map() && section.get("name").is_none_or(Node::is_map);
    if is_by_name {
        let entries = section.entries("users", report);
        let users = entries.iter().filter_map(|entry| {
            parse_named(entry, report).filter(|user| is_usable(user, entry.value))
        });
        return users.map(ParsedUser::without_basic_form).collect();
    }
    if let Some(names) = list_plain_names(section) {
        return from_names(names, report);
    }

    let items = section.items("users", report);
    // A bare name must not displace the item that has that user's settings.
    let has_settings = |name: &Located<String>| {
        let mut described = items.iter().filter_map(|item| item.get("name")?.scalar());
        described.any(|other| other == name.value)
    };

    let mut users = Vec::new();
    for item in items {
        match list_plain_names(item) {
            Some(mut names) => {
                names.retain(|name| !has_settings(name));
                users.extend(from_names(names, report));
            }
            None => {
                let user = parse(item, report).filter(|user| {
                    let name = user.name.as_ref();
                    !name.is_some_and(|name| is_default_user(name, report)) && is_usable(user, item)
                });
                users.extend(user.map(|user| ParsedUser::from_item(item, user)));
            }
        }
    }
    users
}

fn from_names(names: Vec<Located<String>>, report: &mut Report) -> Vec<ParsedUser> {
    let users = names.into_iter().filter_map(|name| from_name(name, report));
    users.map(ParsedUser::without_basic_form).collect()
}

/// Returns the names in a text or in a list of texts, unless the node has anything else.
fn list_plain_names(node: &Node) -> Option<Vec<Located<String>>> {
    if let Value::List(items) = &node.value {
        let names: Option<Vec<_>> = items.iter().map(list_plain_names).collect();
        return Some(names?.concat());
    }

    // `users: false` and `users: 0` name nobody.
    let is_switch_or_number =
        |text: &str| parse_switch(text).is_some() || text.parse::<u32>().is_ok();
    if node.plain().is_some_and(is_switch_or_number) {
        return None;
    }

    let names = split_names(&Located {
        value: node.scalar()?.to_owned(),
        position: node.position.without_column(),
    });
    names
        .iter()
        .all(|name| is_account_name(&name.value))
        .then_some(names)
}

/// Parses `NAME: SETTINGS`, or `NAME: true`.
fn parse_named(entry: &Entry<'_>, report: &mut Report) -> Option<User> {
    if !is_account_name(entry.written) {
        entry.report_unknown("users", &[], report);
        return None;
    }

    let settings = match entry.value.scalar().and_then(parse_switch) {
        Some(true) => User::default(),
        Some(false) => return None,
        None => parse_tolerantly(entry.value, report)?,
    };
    let name = Located {
        value: entry.written.to_owned(),
        position: entry.position,
    };
    let User { position, name, .. } = from_name(name, report)?;
    Some(User {
        position,
        name,
        ..settings
    })
}

/// Parses settings in one of cloud-init's forms, so that an error only leaves their user out.
fn parse_tolerantly(settings: &Node, report: &mut Report) -> Option<User> {
    let mut findings = Report::default();
    let user = parse(settings, &mut findings);
    if !findings.has_errors() {
        report.append(findings);
        return user;
    }

    for finding in findings.findings() {
        if finding.severity == Severity::Error {
            let message = format!("{}; the user is ignored", finding.message);
            report.warning(finding.position, message);
        }
    }
    None
}

/// Returns the key of a user that an unknown key in `settings` resembles.
fn find_misspelled(settings: &Node) -> Option<&'static str> {
    let mut entries = settings.quiet_entries();
    entries.retain(|entry| !CLOUD_INIT.split(' ').any(|name| name == entry.name));
    let known = list_names(USER);
    entries.iter().find_map(|entry| find_meant(entry, &known))
}

/// Returns whether `name` stands for the user of cloud-init's image, and notes that this user is left out.
fn is_default_user(name: &Located<String>, report: &mut Report) -> bool {
    let is_default = name.value == DEFAULT_USER;
    if is_default {
        let message = "the default user is created only by cloud-init; ignored";
        report.note(name.position, message);
    }
    is_default
}

fn from_name(name: Located<String>, report: &mut Report) -> Option<User> {
    if is_default_user(&name, report) {
        return None;
    }

    Some(User {
        position: name.position,
        name: Some(name),
        ..User::default()
    })
}

fn parse(node: &Node, report: &mut Report) -> Option<User> {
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
            "homedir" => {
                let home = entry.text(&what, report).or(user.home);
                user.home = home.filter(|home| !home.value.is_empty());
            }
            "primary_group" => user.primary_group = node.text(&what, report).or(user.primary_group),
            "shell" => user.shell = node.text(&what, report).or(user.shell),
            "groups" => user.groups.extend(read_groups(&entry, &what, report)),
            "ssh_authorized_keys" => {
                let keys = read_keys(&entry, &what, report);
                user.ssh_authorized_keys.extend(keys);
            }
            "no_create_home" => set_flag(&mut user.no_create_home, node, &what, report),
            "no_user_group" => set_flag(&mut user.no_user_group, node, &what, report),
            "system" => set_flag(&mut user.system, node, &what, report),
            "no_log_init" => set_flag(&mut user.no_log_init, node, &what, report),
            name if CLOUD_INIT.split(' ').any(|other| other == name) => {
                report.warning(
                    entry.position,
                    format!("{name} of a user is applied only by cloud-init; ignored"),
                );
            }
            _ => entry.report_unknown(WHAT, &list_names(USER), report),
        }
    }

    let has_text_of_groups = node.get("groups").and_then(Node::scalar).is_some();
    if has_text_of_groups {
        drop_unusable_groups(&mut user, report);
    }
    Some(user)
}

/// Leaves out the groups that useradd(8) would refuse. A mistake in a text of groups
/// must not reject the document.
fn drop_unusable_groups(user: &mut User, report: &mut Report) {
    let creates_group = !user.no_user_group && user.primary_group.is_none();
    let own_group = user.name.as_ref().filter(|_| creates_group);

    user.groups.retain(|group| {
        let is_valid = is_account_name(&group.value);
        if !is_valid {
            let message = format!(
                "{} is no name of a group; put commas between groups; ignored",
                quoted(&group.value)
            );
            report.warning(group.position, message);
        }
        is_valid && own_group.is_none_or(|own| own.value != group.value)
    });
}

/// Reads names with commas between them, a list of such texts, or a mapping whose keys are the names.
fn read_groups(entry: &Entry<'_>, what: &str, report: &mut Report) -> Vec<Located<String>> {
    let texts = if entry.value.is_map() {
        let to_name = |group: Entry<'_>| Located {
            value: group.written.to_owned(),
            position: group.position,
        };
        entry
            .value
            .entries(what, report)
            .into_iter()
            .map(to_name)
            .collect()
    } else {
        read_texts(entry, what, report)
    };
    texts.iter().flat_map(split_names).collect()
}

/// Reads one SSH key, a list of keys, or a mapping whose values are the keys.
fn read_keys(entry: &Entry<'_>, what: &str, report: &mut Report) -> Vec<Located<String>> {
    if !entry.value.is_map() {
        return read_texts(entry, what, report);
    }

    let keys = entry.value.entries(what, report);
    keys.iter()
        .filter_map(|key| key.text(what, report))
        .collect()
}

/// Reads a list of texts, or one text.
fn read_texts(entry: &Entry<'_>, what: &str, report: &mut Report) -> Vec<Located<String>> {
    if entry.value.scalar().is_some() {
        return Vec::from_iter(entry.text(what, report));
    }
    entry.texts(what, report)
}

fn set_flag(flag: &mut bool, node: &Node, what: &str, report: &mut Report) {
    *flag = read_switch(node, what, report).unwrap_or(*flag);
}
