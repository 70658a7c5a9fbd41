//! The users and groups of the host, from `/etc/passwd`, `/etc/group` and `/etc/shadow`.

use std::collections::BTreeMap;

/// A user's entry in `/etc/passwd`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    /// The numeric user ID, which is set as the owner of the user's `authorized_keys` file.
    pub uid: u32,
    /// The numeric ID of the user's primary group.
    pub gid: u32,
    /// The home directory, below which the user's SSH keys are installed.
    pub home: String,
    /// The comment, which is usually the full name.
    pub gecos: String,
    pub shell: String,
}

/// A host's accounts, as parsed from `/etc/passwd`, `/etc/group` and `/etc/shadow`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Accounts {
    users: BTreeMap<String, Account>,
    groups: BTreeMap<String, u32>,
    passwords: BTreeMap<String, String>,
    /// The supplementary members of each group, by GID.
    members: BTreeMap<u32, Vec<String>>,
}

/// A file's user and group, as in the argument of chown(1).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The owning user, or `None` to leave the user unchanged.
    pub user: Option<Id>,
    /// The owning group, or `None` to leave the group unchanged.
    pub group: Option<Id>,
}

/// A reference to a user or group, by ID or by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Id {
    /// A UID or GID that is used as given, without looking up an account.
    Number(u32),
    /// A user or group name, to be looked up on the host.
    Name(String),
}

impl Accounts {
    /// Parses the contents of `/etc/passwd`, `/etc/group` and `/etc/shadow`. Malformed lines are skipped.
    pub fn parse(passwd: &str, group: &str, shadow: &str) -> Self {
        let mut accounts = Self::default();
        for line in passwd.lines() {
            let fields: Vec<&str> = line.split(':').collect();
            let [name, _, uid, gid, gecos, home, rest @ ..] = fields.as_slice() else {
                continue;
            };
            if let (Ok(uid), Ok(gid)) = (uid.parse(), gid.parse()) {
                let account = Account {
                    uid,
                    gid,
                    home: String::from(*home),
                    gecos: String::from(*gecos),
                    shell: rest.join(":"),
                };
                accounts.users.insert(String::from(*name), account);
            }
        }

        for line in group.lines() {
            let fields: Vec<&str> = line.split(':').collect();
            if let [name, _, gid, rest @ ..] = fields.as_slice()
                && let Ok(gid) = gid.parse()
            {
                accounts.groups.insert(String::from(*name), gid);
                let members = rest.iter().flat_map(|list| list.split(','));
                accounts
                    .members
                    .entry(gid)
                    .or_default()
                    .extend(members.map(String::from));
            }
        }

        for line in shadow.lines() {
            if let Some((name, rest)) = line.split_once(':') {
                let hash = rest.split(':').next().unwrap_or_default();
                accounts
                    .passwords
                    .insert(String::from(name), String::from(hash));
            }
        }

        accounts
    }

    /// Returns the `/etc/passwd` entry with this login name. Does not match a numeric UID.
    pub fn user(&self, name: &str) -> Option<&Account> {
        self.users.get(name)
    }

    /// Lists the users with their names.
    pub(crate) fn list_users(&self) -> impl Iterator<Item = (&String, &Account)> {
        self.users.iter()
    }

    /// Returns the GID of a group that is given by its name or its number.
    pub(crate) fn find_gid(&self, group: &str) -> Option<u32> {
        self.groups.get(group).copied().or(group.parse().ok())
    }

    /// Returns whether `group` is the primary group of `user`, or a supplementary one.
    pub(crate) fn is_member(&self, user: &str, group: &str) -> bool {
        let Some(gid) = self.find_gid(group) else {
            return false;
        };

        let mut members = self.members.get(&gid).into_iter().flatten();
        self.user(user).is_some_and(|account| account.gid == gid)
            || members.any(|member| member == user)
    }

    /// Returns whether a group with this name exists. Unlike `has_group_or_number`, does not match
    /// a GID.
    pub(crate) fn has_group(&self, name: &str) -> bool {
        self.groups.contains_key(name)
    }

    /// Returns whether a group with this name or GID exists; useradd(8) accepts both.
    pub(crate) fn has_group_or_number(&self, group: &str) -> bool {
        let number = group.parse::<u32>().ok();
        self.has_group(group)
            || number.is_some_and(|number| self.groups.values().any(|gid| *gid == number))
    }

    /// Returns whether the host's users were loaded. This is false with `--validate`, for example.
    pub fn are_known(&self) -> bool {
        !self.users.is_empty()
    }

    /// Returns whether `hash` is the current password hash of the user `name`.
    pub fn has_password(&self, name: &str, hash: &str) -> bool {
        self.passwords
            .get(name)
            .is_some_and(|current| current == hash)
    }

    /// Returns whether the user `name` can log in with a password.
    pub(crate) fn has_usable_password(&self, name: &str) -> bool {
        let hash = self.passwords.get(name);
        hash.is_some_and(|hash| !hash.is_empty() && !hash.starts_with(['*', '!']))
    }

    /// Resolves `owner` to a UID and a GID, each `None` if not specified. Returns `None` if a name is unknown.
    pub fn ids(&self, owner: &Owner) -> Option<(Option<u32>, Option<u32>)> {
        let user = match &owner.user {
            None => None,
            Some(Id::Number(number)) => Some(*number),
            Some(Id::Name(name)) => Some(self.users.get(name)?.uid),
        };
        let group = match &owner.group {
            None => None,
            Some(Id::Number(number)) => Some(*number),
            Some(Id::Name(name)) => Some(*self.groups.get(name)?),
        };
        Some((user, group))
    }
}

/// Returns whether `name` can be the name of a user or of a group.
pub(crate) fn is_account_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.$".contains(&byte);
    (1..=32).contains(&name.len()) && name.bytes().all(is_allowed) && !name.starts_with('-')
}

impl Owner {
    /// Parses `user`, `user:group` or `:group`.
    pub fn parse(text: &str) -> Option<Self> {
        let (user, group) = text.split_once(':').unwrap_or((text, ""));
        let is_malformed = text.contains(char::is_whitespace) || group.contains(':');
        let is_empty = user.is_empty() && group.is_empty();
        if is_malformed || is_empty {
            return None;
        }

        Some(Self {
            user: Id::parse(user),
            group: Id::parse(group),
        })
    }

    /// Formats the owner in the syntax of chown(1).
    pub fn to_text(&self) -> String {
        let part = |id: &Option<Id>| match id {
            None => String::new(),
            Some(Id::Number(number)) => number.to_string(),
            Some(Id::Name(name)) => name.clone(),
        };
        match self.group {
            None => part(&self.user),
            Some(_) => format!("{}:{}", part(&self.user), part(&self.group)),
        }
    }
}

impl Id {
    fn parse(text: &str) -> Option<Self> {
        match text {
            "" => None,
            _ => Some(
                text.parse()
                    .map_or_else(|_| Self::Name(String::from(text)), Self::Number),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owners_are_resolved_to_ids() {
        let accounts = Accounts::parse(
            "root:x:0:0:root:/root:/bin/sh\nbroken\ncore:x:500:501::/home/core:\n",
            "root:x:0:\ndocker:x:233:core\n",
            "core:$1$x:1:2:::::\n",
        );
        let ids = |text: &str| Owner::parse(text).and_then(|owner| accounts.ids(&owner));
        assert_eq!(ids("core:docker"), Some((Some(500), Some(233))));
        assert_eq!(ids("core"), Some((Some(500), None)));
        assert_eq!(ids(":docker"), Some((None, Some(233))));
        assert_eq!(ids("7:8"), Some((Some(7), Some(8))));
        assert_eq!(ids("nobody"), None);
        assert_eq!(ids("core:nobody"), None);
        for bad in ["", ":", "a b", "a:b:c"] {
            assert_eq!(Owner::parse(bad), None, "{bad}");
        }
        assert!(accounts.has_password("core", "$1$x") && !accounts.has_password("core", "x"));
    }
}
