//! etcd's rules for changing users and roles, and their translation to ours.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use oxetcd_base::access::ranges::{Grants, KeyRange, Permission, Rights};
use oxetcd_base::access::{self, NO_PASSWORD, Permissions, ROOT, Rules};

use super::message::{AccessChange, Sender};
use crate::upstream::etcd3::access::{self as etcd, Access, Role, User, UserOptions};

/// etcd's default cost of a bcrypt hash.
const BCRYPT_COST: u32 = 10;

/// Returns whether `sender` may do everything, whenever it was authenticated.
pub(super) fn is_administrator(access: &Access, sender: &Sender) -> bool {
    !access.is_enabled || find_user(access, sender).is_some_and(has_root_role)
}

/// Returns the rights of `sender` for keys. `grants` are those of `access`.
pub(super) fn rights<'a>(access: &Access, grants: &'a Grants, sender: &Sender) -> Rights<'a> {
    let user = find_user(access, sender).filter(|_| sender.access_revision >= access.revision);
    match user {
        _ if !access.is_enabled => Rights::All,
        Some(user) => grants.rights_of_roles(&user.roles),
        None => Rights::Ranges(Vec::new()),
    }
}

/// Applies a change; none if etcd refuses it, or it changes nothing.
pub(super) fn apply(access: &mut Access, change: AccessChange) -> Option<()> {
    let require = |condition: bool| condition.then_some(());
    let Access {
        is_enabled,
        users,
        roles,
        ..
    } = access;
    let is_protected = |name: &str| *is_enabled && name == ROOT;
    match change {
        AccessChange::Enable(_) => {
            *is_enabled |= users.get(ROOT).is_some_and(has_root_role);
            // The only change that keeps the revision.
            return Some(());
        }
        AccessChange::Disable(_) => require(std::mem::take(is_enabled))?,
        AccessChange::AddUser(request) => {
            require(!request.name.is_empty() && !users.contains_key(&request.name))?;
            let mut user = User {
                options: (request.options).map(|options| UserOptions {
                    no_password: options.no_password,
                }),
                ..User::default()
            };
            set_password(&mut user, &request.password, &request.hashed_password)?;
            users.insert(request.name, user);
        }
        AccessChange::DeleteUser(request) => {
            require(!is_protected(&request.name))?;
            users.remove(&request.name)?;
        }
        AccessChange::ChangePassword(request) => {
            let user = users.get_mut(&request.name)?;
            set_password(user, &request.password, &request.hashed_password)?;
        }
        AccessChange::GrantRole(request) => {
            let held = &mut users.get_mut(&request.user)?.roles;
            require(request.role == ROOT || roles.contains_key(&request.role))?;
            require(!held.contains(&request.role))?;
            held.push(request.role);
        }
        AccessChange::RevokeRole(request) => {
            require(!(is_protected(&request.name) && request.role == ROOT))?;
            let held = &mut users.get_mut(&request.name)?.roles;
            held.remove(held.iter().position(|role| *role == request.role)?);
        }
        AccessChange::AddRole(request) => {
            require(!request.name.is_empty() && !roles.contains_key(&request.name))?;
            roles.insert(request.name, Role::default());
        }
        AccessChange::DeleteRole(request) => {
            require(!is_protected(&request.role))?;
            roles.remove(&request.role)?;
            for user in users.values_mut() {
                user.roles.retain(|role| *role != request.role);
            }
        }
        AccessChange::GrantPermission(request) => {
            let asked = request.perm.map(|asked| etcd::Permission {
                kind: asked.perm_type,
                key: asked.key,
                range_end: asked.range_end,
            })?;
            require(!asked.key.is_empty() && !to_range(&asked).is_empty())?;
            let held = &mut roles.get_mut(&request.name)?.permissions;
            // etcd replaces only the first of the ranges with this first key.
            match held.iter_mut().find(|one| one.key == asked.key) {
                Some(first) if first.range_end == asked.range_end => *first = asked,
                Some(_) | None => held.push(asked),
            }
        }
        AccessChange::RevokePermission(request) => {
            let held = &mut roles.get_mut(&request.role)?.permissions;
            let count = held.len();
            held.retain(|one| one.key != request.key || one.range_end != request.range_end);
            require(held.len() < count)?;
        }
    }
    access.revision = access.revision.saturating_add(1);
    Some(())
}

/// Returns the users and roles. No role has rights in the v2 API, and anonymous callers have none at all.
pub(super) fn to_rules(access: &Access) -> Rules {
    let users = access.users.iter().zip(1..).map(|((name, user), number)| {
        // The hash signs tokens, so it must have a salt that cannot be guessed.
        let hash = str::from_utf8(&user.password).ok();
        let hash =
            hash.filter(|hash| user.has_password() && hash.parse::<bcrypt::HashParts>().is_ok());
        let user = access::User {
            password: hash.unwrap_or(NO_PASSWORD).to_owned(),
            password_number: number,
            roles: user.roles.iter().cloned().collect(),
        };
        (name.clone(), user)
    });

    // Continue at etcd's revision, which is one more than this count. So the JWTs that etcd accepted stay valid, and those
    // that it has ended never become valid again.
    let passwords = access.revision.saturating_sub(1);

    let roles = access.roles.keys();
    Rules {
        enabled: access.is_enabled,
        passwords: passwords.max(access.users.len() as u64),
        users: users.collect(),
        roles: (roles.map(|name| (name.clone(), Permissions::default()))).collect(),
    }
}

/// Returns the ranges of the roles.
pub(super) fn to_grants(access: &Access) -> Grants {
    let mut grants = Grants::default();
    for (name, role) in &access.roles {
        for granted in &role.permissions {
            let Some(permission) = Permission::from_number(granted.kind) else {
                continue;
            };
            let ranges: &mut BTreeMap<_, _> = grants.0.entry(name.clone()).or_default();
            let merged = ranges.entry(to_range(granted)).or_insert(permission);
            if *merged != permission {
                *merged = Permission::ReadWrite;
            }
        }
    }
    grants
}

/// Sets the hash of a password: etcd 3.4 logs the password itself, and 3.5 its hash in base64.
fn set_password(user: &mut User, password: &str, hash: &str) -> Option<()> {
    if user.has_password() {
        user.password = if hash.is_empty() && !password.is_empty() {
            bcrypt::hash(password, BCRYPT_COST).ok()?.into_bytes()
        } else {
            STANDARD.decode(hash).ok()?
        };
    }
    Some(())
}

fn find_user<'a>(access: &'a Access, sender: &Sender) -> Option<&'a User> {
    access.users.get(str::from_utf8(&sender.user).ok()?)
}

fn has_root_role(user: &User) -> bool {
    user.roles.iter().any(|role| role == ROOT)
}

fn to_range(permission: &etcd::Permission) -> KeyRange {
    KeyRange {
        key: permission.key.clone(),
        end: permission.range_end.clone(),
    }
}
