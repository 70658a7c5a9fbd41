//! Users, roles, and the one function that says who may do what.

use std::collections::{BTreeMap, BTreeSet};

use super::{Change, GUEST, Need, Permissions, Principal, ROOT, Refusal, Subject};

/// The largest number of users, of roles, and of what one user or role has; every member checks them the same way.
const COUNT_MAX: usize = 10_000;

/// The longest plain name, and the longest pattern, in bytes.
const PLAIN_NAME_BYTES_MAX: usize = 128;
const PATTERN_BYTES_MAX: usize = 4097;

/// The longest name of a user or a role, in bytes. A token has the name, and must fit into a header.
const NAME_BYTES_MAX: usize = 1024;

/// Users and roles, and whether access control is enabled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// Whether access control is enabled.
    pub enabled: bool,
    /// How often a password was set; the number of the next one.
    pub passwords: u64,
    /// The users, by name.
    pub users: BTreeMap<String, User>,
    /// The permissions of each role, by name. `root` has all whatever its entry says, and has one only after the v3 API
    /// has added it.
    pub roles: BTreeMap<String, Permissions>,
}

/// A user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The hash of the password.
    pub password: String,
    /// The number of the password: each has another one.
    pub password_number: u64,
    /// The names of the roles; some may not exist.
    pub roles: BTreeSet<String>,
}

impl Rules {
    /// Returns whether access control is on, and a client without a user may write no key.
    pub fn refuses_guest_writes(&self) -> bool {
        let guest = self.roles.get(GUEST);
        self.enabled && guest.is_none_or(|guest| guest.write.is_empty())
    }

    /// Returns whether access control is on, and a client without a user may still write every v2 key.
    pub fn lets_guests_write_all(&self) -> bool {
        self.enabled && self.allows(&Principal::Anonymous, Need::WriteBelow, "/")
    }

    /// Whether `caller` may do what has this `need`; `key` is the key for needs that concern one.
    ///
    /// While access control is disabled, everyone may read and write keys, and only root may do more.
    pub fn allows<'a>(&self, caller: impl Into<Subject<'a>>, need: Need, key: &str) -> bool {
        let subject: Subject<'_> = caller.into();
        if need == Need::Nothing {
            return true;
        }
        let is_about_key = need != Need::ChangeCluster;
        match subject.caller {
            Principal::Root => true,
            _ if !self.enabled => is_about_key,
            Principal::Anonymous => {
                let guest = self.roles.get(GUEST);
                guest.is_some_and(|role| role.permits(need, key, None))
            }
            Principal::Host(host) => {
                let role = self.roles.get(&host.role);
                host.role == ROOT
                    || role.is_some_and(|role| role.permits(need, key, subject.host))
                    || subject
                        .to_worker()
                        .is_some_and(|(worker, grants)| grants.permits(worker, need, key))
            }
            Principal::User { name, password } => {
                let user = self.users.get(name);
                let user = user.filter(|user| user.password_number == *password);
                user.is_some_and(|user| self.permits(user, need, key))
            }
        }
    }

    /// Whether `caller` may do what has this `need` with all keys below `directory`, but not necessarily with itself.
    pub fn allows_below<'a>(
        &self,
        caller: impl Into<Subject<'a>>,
        need: Need,
        directory: &str,
    ) -> bool {
        self.allows(caller, need, &format!("{directory}/"))
    }

    /// Whether the caller's rights have ended: access control was enabled, or the user's password was changed or the
    /// user removed, since the request arrived.
    pub fn is_outdated(&self, caller: &Principal) -> bool {
        let Principal::User { name, password } = caller else {
            return false;
        };
        let user = self.users.get(name);
        self.enabled && user.is_none_or(|user| user.password_number != *password)
    }

    fn permits(&self, user: &User, need: Need, key: &str) -> bool {
        user.roles.contains(ROOT)
            || user
                .roles
                .iter()
                .filter_map(|name| self.roles.get(name))
                .any(|role| role.permits(need, key, None))
    }

    /// All that `caller` may read and write.
    pub fn permissions(&self, caller: &Principal) -> Permissions {
        let user = |name| self.users.get(name).map(|user| &user.roles);
        let roles: Vec<&str> = match caller {
            Principal::Root => vec![ROOT],
            _ if !self.enabled => vec![ROOT],
            Principal::Host(host) => vec![&host.role],
            Principal::Anonymous => vec![GUEST],
            Principal::User { name, .. } => {
                let roles = user(name).into_iter().flatten();
                roles.map(String::as_str).collect()
            }
        };
        let mut permissions = Permissions::default();
        for role in roles.into_iter().filter_map(|name| self.role(name)) {
            permissions.read.extend(role.read);
            permissions.write.extend(role.write);
        }
        permissions
    }

    /// The permissions of a role.
    pub fn role(&self, name: &str) -> Option<Permissions> {
        match name {
            ROOT => Some(Permissions::all()),
            name => self.roles.get(name).cloned(),
        }
    }

    /// Returns whether a change updates a role that has all the paths that it grants, and none that it revokes.
    pub fn has_paths_of(&self, change: &Change) -> bool {
        let Change::UpdateRole {
            name,
            grant,
            revoke,
        } = change
        else {
            return false;
        };
        self.roles
            .get(name)
            .is_some_and(|Permissions { read, write }| {
                read.is_superset(&grant.read)
                    && write.is_superset(&grant.write)
                    && read.is_disjoint(&revoke.read)
                    && write.is_disjoint(&revoke.write)
            })
    }

    /// Carries out a change. Returns whether it created something.
    ///
    /// # Errors
    ///
    /// [`Refusal`]: the change is not possible; nothing was changed.
    pub fn apply(&mut self, change: &Change) -> Result<bool, Refusal> {
        match change {
            Change::Enable => self.enable()?,
            Change::Disable if !self.enabled => return Err(Refusal::AlreadyDisabled),
            Change::Disable => self.enabled = false,
            Change::CreateUser {
                name,
                password,
                roles,
            } => {
                self.create_user(name, password, roles)?;
                return Ok(true);
            }
            Change::UpdateUser {
                name,
                password,
                grant,
                revoke,
            } => self.update_user(name, password.as_deref(), grant, revoke)?,
            Change::RemoveUser(name) if self.enabled && name == ROOT => {
                return Err(Refusal::RootUser);
            }
            Change::RemoveUser(name) => {
                let removed = self.users.remove(name);
                removed.ok_or_else(|| Refusal::UnknownUser(name.clone()))?;
            }
            Change::CreateRole { name, .. } if name == ROOT => {
                self.create_role(name, &Permissions::default())?;
                return Ok(true);
            }
            Change::CreateRole { name, permissions } => {
                self.create_role(name, permissions)?;
                return Ok(true);
            }
            Change::UpdateRole {
                name,
                grant,
                revoke,
            } => self.update_role(name, grant, revoke)?,
            Change::RemoveRole(name) if name == ROOT && self.enabled => {
                return Err(Refusal::RootRole);
            }
            Change::RemoveRole(name) => {
                let removed = self.roles.remove(name);
                removed.ok_or_else(|| Refusal::UnknownRole(name.clone()))?;
            }
        }
        Ok(false)
    }

    /// Enables access control.
    ///
    /// A missing role `guest` gets all permissions, because all releases must get the same result from
    /// the same log. A member therefore creates that role without permissions before it proposes this change.
    fn enable(&mut self) -> Result<(), Refusal> {
        if self.enabled {
            return Err(Refusal::AlreadyEnabled);
        }
        if !self.users.contains_key(ROOT) {
            return Err(Refusal::NoRootUser);
        }
        let guest = self.roles.entry(GUEST.to_owned());
        guest.or_insert_with(Permissions::all);
        self.enabled = true;
        Ok(())
    }

    fn create_user(
        &mut self,
        name: &str,
        password: &str,
        roles: &BTreeSet<String>,
    ) -> Result<(), Refusal> {
        if self.users.contains_key(name) {
            return Err(Refusal::UserExists(name.to_owned()));
        }
        if password.is_empty() {
            return Err(Refusal::NoPassword(name.to_owned()));
        }
        check_name(name)?;
        for role in roles {
            self.check_granted_role(role)?;
        }
        let mut roles = roles.clone();
        if name == ROOT {
            roles.insert(ROOT.to_owned());
        }
        check_count(self.users.len() + 1)?;
        check_count(roles.len())?;
        let user = User {
            password: password.to_owned(),
            password_number: self.next_password(),
            roles,
        };
        self.users.insert(name.to_owned(), user);
        Ok(())
    }

    fn update_user(
        &mut self,
        name: &str,
        password: Option<&str>,
        grant: &BTreeSet<String>,
        revoke: &BTreeSet<String>,
    ) -> Result<(), Refusal> {
        let user = self.users.get(name);
        let user = user.ok_or_else(|| Refusal::UnknownUser(name.to_owned()))?;
        let mut changed = user.clone();
        for role in grant {
            self.check_granted_role(role)?;
            if !changed.roles.insert(role.clone()) {
                return Err(Refusal::Granted(format!("role {role}")));
            }
        }
        for role in revoke {
            if !changed.roles.remove(role) {
                return Err(Refusal::NotGranted(format!("role {role}")));
            }
        }
        if password.is_none() && changed == *user {
            return Err(Refusal::Unchanged(format!("user {name}")));
        }
        // Without it, nobody might be left who can change anything. As in 2.3, the request is not refused.
        if name == ROOT {
            changed.roles.insert(ROOT.to_owned());
        }
        check_count(changed.roles.len())?;
        if let Some(password) = password {
            changed.password = password.to_owned();
            changed.password_number = self.next_password();
        }
        self.users.insert(name.to_owned(), changed);
        Ok(())
    }

    fn create_role(&mut self, name: &str, permissions: &Permissions) -> Result<(), Refusal> {
        if self.roles.contains_key(name) {
            return Err(Refusal::RoleExists(name.to_owned()));
        }
        check_name(name)?;
        check_permissions(permissions)?;
        check_count(self.roles.len() + 1)?;
        self.roles.insert(name.to_owned(), permissions.clone());
        Ok(())
    }

    fn update_role(
        &mut self,
        name: &str,
        grant: &Permissions,
        revoke: &Permissions,
    ) -> Result<(), Refusal> {
        if name == ROOT {
            return Err(Refusal::RootRole);
        }
        let role = self.roles.get(name);
        let role = role.ok_or_else(|| Refusal::UnknownRole(name.to_owned()))?;
        let mut changed = role.clone();
        for (patterns, more, less) in [
            (&mut changed.read, &grant.read, &revoke.read),
            (&mut changed.write, &grant.write, &revoke.write),
        ] {
            for pattern in more {
                if !patterns.insert(pattern.clone()) {
                    return Err(Refusal::Granted(format!("permission {pattern}")));
                }
            }
            // A pattern that is not there is not an error, as in etcd 2.
            patterns.retain(|pattern| !less.contains(pattern));
        }
        check_permissions(&changed)?;
        if changed == *role {
            return Err(Refusal::Unchanged(format!("role {name}")));
        }
        self.roles.insert(name.to_owned(), changed);
        Ok(())
    }

    /// Checks the name of a role for a user. One that was taken over from etcd may have any length.
    fn check_granted_role(&self, role: &str) -> Result<(), Refusal> {
        if self.roles.contains_key(role) {
            return Ok(());
        }
        check_name(role)
    }

    fn next_password(&mut self) -> u64 {
        self.passwords += 1;
        self.passwords
    }
}

/// Checks a name, which may have any character, as in etcd 3.
fn check_name(name: &str) -> Result<(), Refusal> {
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
        return Err(Refusal::Invalid(
            "not a valid name: it must have 1 to 1024 bytes",
        ));
    }
    Ok(())
}

/// Checks that a name is short, is neither `.` nor `..`, and has no control character and none of `forbidden`.
///
/// # Errors
///
/// [`Refusal::InvalidName`].
pub fn check_plain_name(name: &str, forbidden: &[char]) -> Result<(), Refusal> {
    let is_valid = !name.is_empty()
        && name.len() <= PLAIN_NAME_BYTES_MAX
        && !matches!(name, "." | "..")
        && !name.contains(|c: char| forbidden.contains(&c) || c.is_control());
    is_valid.ok_or_else(|| Refusal::InvalidName(name.chars().take(PLAIN_NAME_BYTES_MAX).collect()))
}

fn check_permissions(permissions: &Permissions) -> Result<(), Refusal> {
    for patterns in [&permissions.read, &permissions.write] {
        check_count(patterns.len())?;
        if patterns.contains("") {
            return Err(Refusal::EmptyPattern);
        }
        let is_long = |pattern: &String| pattern.len() > PATTERN_BYTES_MAX;
        if patterns.iter().any(is_long) {
            return Err(Refusal::TooMany);
        }
    }
    Ok(())
}

fn check_count(count: usize) -> Result<(), Refusal> {
    (count <= COUNT_MAX).ok_or(Refusal::TooMany)
}
