//! Validates the `users` and `ssh_authorized_keys` sections of a cloud-config.

use oxetcd_base::yaml::node::Located;
use oxetcd_base::yaml::report::{Position, Report, quoted};

use super::existing_users;
use super::text::is_line;
use crate::accounts::{Accounts, is_account_name};
use crate::document::{self, Document};

/// A validated item of the document's `users` list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The login name: at most 32 letters, digits, `-`, `_`, `.` and `$`.
    pub name: String,
    /// Whether the user already exists on the host. If so, the useradd(8) options are ignored, and
    /// only the password is updated.
    pub exists: bool,
    /// The hashed password, in the format of `/etc/shadow`.
    pub password: Option<String>,
    /// The user's item in the document, which supplies the remaining options of useradd(8).
    pub details: document::User,
}

/// A user, and the public SSH keys to add to that user's `authorized_keys` file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyHolder {
    /// The login name, such as `core`.
    pub user: String,
    /// The home directory, below which `.ssh/authorized_keys` is written.
    pub home: String,
    /// The public SSH keys, each as one line of `authorized_keys`.
    pub keys: Vec<String>,
}

/// Validates the document's users. A user who is listed several times gets the last password, and
/// the SSH keys of all entries.
pub(super) fn check(
    users: &[document::User],
    accounts: &Accounts,
    report: &mut Report,
) -> Vec<User> {
    let mut checked: Vec<User> = Vec::new();
    for written in users {
        let Some(user) = check_user(written, accounts, report) else {
            continue;
        };
        if let Some(first) = checked.iter_mut().find(|other| other.name == user.name) {
            let message = format!(
                "duplicate user {}, first on line {}: only the password and the keys of this item are used",
                user.name, first.details.position.line
            );
            report.warning(written.position, message);
            let password = user.password.filter(|password| !password.is_empty());
            first.password = password.or(first.password.take());
            continue;
        }

        existing_users::report_unchanged(&user.details, accounts, report);
        checked.push(user);
    }
    checked
}

fn check_user(user: &document::User, accounts: &Accounts, report: &mut Report) -> Option<User> {
    let Some(name) = user.name.as_ref().filter(|name| !name.value.is_empty()) else {
        report.note(user.position, "a user has no name; ignored");
        return None;
    };

    if !is_account_name(&name.value) {
        let message = format!(
            "{} is not a valid name of a user, expected at most 32 letters, digits, -, _, . and $",
            quoted(&name.value)
        );
        return report.reject(name.position, message);
    }

    // Reject colons and line breaks, because they could inject another user into /etc/passwd.
    let texts = [
        &user.password,
        &user.gecos,
        &user.primary_group,
        &user.shell,
    ];
    let groups = user.groups.iter().map(|group| &group.value);
    let home = user.home.iter().map(|home| &home.value);
    for text in texts.into_iter().flatten().chain(groups).chain(home) {
        if !is_line(text) || text.contains(':') {
            let message = format!(
                "user {} has the value {}, expected no colon and no line break",
                name.value,
                quoted(if user.password.as_ref() == Some(text) {
                    "..."
                } else {
                    text
                })
            );
            return report.reject(user.position, message);
        }
    }

    if let Some(home) = user
        .home
        .as_ref()
        .filter(|home| !home.value.starts_with('/'))
    {
        let message = format!(
            "homedir is {}, expected an absolute path",
            quoted(&home.value)
        );
        return report.reject(home.position, message);
    }

    Some(User {
        name: name.value.clone(),
        exists: accounts.user(&name.value).is_some(),
        password: user.password.clone(),
        details: user.clone(),
    })
}

/// Returns the users who receive SSH keys, with their keys. The keys in the document's top-level
/// `ssh_authorized_keys` go to `ssh_user`.
pub(super) fn key_holders(
    document: &Document,
    accounts: &Accounts,
    ssh_user: &str,
    report: &mut Report,
) -> Vec<KeyHolder> {
    let mut holders = Vec::new();
    let top = keys(&document.ssh_authorized_keys, report);
    if let Some(first) = document.ssh_authorized_keys.first()
        && !top.is_empty()
    {
        holders.extend(holder(
            ssh_user,
            top,
            first.position,
            document,
            accounts,
            report,
        ));
    }

    for user in &document.users {
        let keys = keys(&user.ssh_authorized_keys, report);
        if let Some(name) = &user.name
            && !keys.is_empty()
            && !name.value.is_empty()
        {
            holders.extend(holder(
                &name.value,
                keys,
                user.position,
                document,
                accounts,
                report,
            ));
        }
    }
    holders
}

fn holder(
    name: &str,
    keys: Vec<String>,
    position: Position,
    document: &Document,
    accounts: &Accounts,
    report: &mut Report,
) -> Option<KeyHolder> {
    let default = match name {
        "root" => String::from("/root"),
        _ => format!("/home/{name}"),
    };
    let home = match (accounts.user(name), document.find_user(name)) {
        (Some(account), _) => account.home.clone(),
        (None, Some(user)) => user
            .home
            .as_ref()
            .map_or(default, |home| home.value.clone()),
        (None, None) if !accounts.are_known() => default,
        (None, None) => {
            let message = format!(
                "user {}, who would get the SSH keys, does not exist; select another with --ssh-user",
                quoted(name)
            );
            return report.reject(position, message);
        }
    };

    Some(KeyHolder {
        user: String::from(name),
        home,
        keys,
    })
}

/// Splits `texts` into one SSH key per non-empty line, and reports keys with control characters.
pub(super) fn keys(texts: &[Located<String>], report: &mut Report) -> Vec<String> {
    let mut keys = Vec::new();
    for text in texts {
        for line in text
            .value
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty())
        {
            // sshd also takes a tab between the fields.
            if is_line(&line.replace('\t', " ")) {
                keys.push(String::from(line));
            } else {
                report.error(text.position, "an SSH key contains a control character");
            }
        }
    }
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A user on a line of a document.
    fn user(line: usize, name: &str, groups: &[&str]) -> document::User {
        let position = Position::line(line);
        let located = |text: &str| Located {
            value: String::from(text),
            position,
        };
        document::User {
            position,
            name: Some(located(name)),
            groups: groups.iter().map(|group| located(group)).collect(),
            ..document::User::default()
        }
    }

    fn accounts() -> Accounts {
        Accounts::parse("core:x:500:500::/home/core:\n", "docker:x:233:\n", "")
    }

    #[test]
    fn a_user_that_is_listed_twice_is_created_once() {
        let mut report = Report::default();
        let mut again = user(7, "new", &["nowhere"]);
        again.password = Some(String::from("$6$hash"));
        let users = [user(3, "new", &["docker"]), again, user(9, "new", &[])];
        let checked = check(&users, &accounts(), &mut report);
        assert_eq!(checked.len(), 1);
        assert_eq!(checked[0].password.as_deref(), Some("$6$hash"));
        assert_eq!(checked[0].details.groups[0].value, "docker");
        let text = report.to_text("f");
        assert!(
            text.starts_with("f:7: warning: duplicate user new, first on line 3"),
            "{text}"
        );
        assert!(!report.has_errors());
    }
}
