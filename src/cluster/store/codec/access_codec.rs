//! Encodes and decodes users and roles: single changes for the Raft log, and all access rules for
//! snapshots.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::access::{Change, Permissions, Rules, User};

use crate::encoding::binary::{Malformed, Reader, put_bytes, put_length, put_number};
use crate::encoding::hash;

/// The type tags that form the first byte of an encoded `Change`.
mod kind {
    pub(crate) const ENABLE: u8 = 1;
    pub(crate) const DISABLE: u8 = 2;
    pub(crate) const CREATE_USER: u8 = 3;
    pub(crate) const UPDATE_USER: u8 = 4;
    pub(crate) const REMOVE_USER: u8 = 5;
    pub(crate) const CREATE_ROLE: u8 = 6;
    pub(crate) const UPDATE_ROLE: u8 = 7;
    pub(crate) const REMOVE_ROLE: u8 = 8;
}

/// Appends a change to users or roles as a type tag followed by its fields.
pub(crate) fn put_change(out: &mut Vec<u8>, change: &Change) {
    match change {
        Change::Enable => out.push(kind::ENABLE),
        Change::Disable => out.push(kind::DISABLE),

        Change::CreateUser {
            name,
            password,
            roles,
        } => {
            put_named(out, kind::CREATE_USER, name);
            put_bytes(out, password.as_bytes());
            put_texts(out, roles);
        }
        Change::UpdateUser {
            name,
            password,
            grant,
            revoke,
        } => {
            put_named(out, kind::UPDATE_USER, name);
            out.push(u8::from(password.is_some()));
            if let Some(password) = password {
                put_bytes(out, password.as_bytes());
            }
            put_texts(out, grant);
            put_texts(out, revoke);
        }
        Change::RemoveUser(name) => put_named(out, kind::REMOVE_USER, name),

        Change::CreateRole { name, permissions } => {
            put_named(out, kind::CREATE_ROLE, name);
            put_permissions(out, permissions);
        }
        Change::UpdateRole {
            name,
            grant,
            revoke,
        } => {
            put_named(out, kind::UPDATE_ROLE, name);
            put_permissions(out, grant);
            put_permissions(out, revoke);
        }
        Change::RemoveRole(name) => put_named(out, kind::REMOVE_ROLE, name),
    }
}

/// Decodes a change to users or roles, as written by `put_change`.
pub(crate) fn change(reader: &mut Reader<'_>) -> Result<Change, Malformed> {
    Ok(match reader.byte()? {
        kind::ENABLE => Change::Enable,
        kind::DISABLE => Change::Disable,
        kind::CREATE_USER => Change::CreateUser {
            name: text(reader)?,
            password: text(reader)?,
            roles: texts(reader)?,
        },
        kind::UPDATE_USER => Change::UpdateUser {
            name: text(reader)?,
            password: reader.flag()?.then(|| text(reader)).transpose()?,
            grant: texts(reader)?,
            revoke: texts(reader)?,
        },
        kind::REMOVE_USER => Change::RemoveUser(text(reader)?),
        kind::CREATE_ROLE => Change::CreateRole {
            name: text(reader)?,
            permissions: permissions(reader)?,
        },
        kind::UPDATE_ROLE => Change::UpdateRole {
            name: text(reader)?,
            grant: permissions(reader)?,
            revoke: permissions(reader)?,
        },
        kind::REMOVE_ROLE => Change::RemoveRole(text(reader)?),
        _ => return Err(Malformed("unknown kind of change of access control")),
    })
}

/// Hashes the encoded access rules, so that equal rules have the same hash on every member.
pub(crate) fn hash_rules(rules: &Rules) -> u64 {
    let mut encoded = Vec::new();
    put_rules(&mut encoded, rules);
    hash::bytes(&encoded)
}

/// Appends the access rules, with users and roles sorted by name.
pub(crate) fn put_rules(out: &mut Vec<u8>, rules: &Rules) {
    out.push(u8::from(rules.enabled));
    put_number(out, rules.passwords);
    put_length(out, rules.users.len());
    for (name, user) in &rules.users {
        put_bytes(out, name.as_bytes());
        put_bytes(out, user.password.as_bytes());
        put_number(out, user.password_number);
        put_texts(out, &user.roles);
    }
    put_length(out, rules.roles.len());
    for (name, role) in &rules.roles {
        put_bytes(out, name.as_bytes());
        put_permissions(out, role);
    }
}

/// Decodes the access rules written by `put_rules`. Rejects unsorted or duplicate names.
pub(crate) fn rules(reader: &mut Reader<'_>) -> Result<Rules, Malformed> {
    let mut rules = Rules {
        enabled: reader.flag()?,
        passwords: reader.number()?,
        ..Rules::default()
    };
    for _ in 0..reader.length()? {
        let name = text(reader)?;
        let user = User {
            password: text(reader)?,
            password_number: reader.number()?,
            roles: texts(reader)?,
        };
        if user.password_number > rules.passwords {
            return Err(Malformed("the passwords are out of order"));
        }
        insert_last(&mut rules.users, name, user)?;
    }
    for _ in 0..reader.length()? {
        let name = text(reader)?;
        let role = permissions(reader)?;
        insert_last(&mut rules.roles, name, role)?;
    }
    Ok(rules)
}

pub(super) fn put_named(out: &mut Vec<u8>, kind: u8, name: &str) {
    out.push(kind);
    put_bytes(out, name.as_bytes());
}

pub(super) fn put_permissions(out: &mut Vec<u8>, permissions: &Permissions) {
    put_texts(out, &permissions.read);
    put_texts(out, &permissions.write);
}

pub(super) fn permissions(reader: &mut Reader<'_>) -> Result<Permissions, Malformed> {
    Ok(Permissions {
        read: texts(reader)?,
        write: texts(reader)?,
    })
}

fn put_texts(out: &mut Vec<u8>, texts: &BTreeSet<String>) {
    put_length(out, texts.len());
    for text in texts {
        put_bytes(out, text.as_bytes());
    }
}

fn texts(reader: &mut Reader<'_>) -> Result<BTreeSet<String>, Malformed> {
    let mut texts = BTreeSet::new();
    for _ in 0..reader.length()? {
        let text = text(reader)?;
        if texts.last().is_some_and(|last| *last >= text) {
            return Err(OUT_OF_ORDER);
        }
        texts.insert(text);
    }
    Ok(texts)
}

pub(crate) fn text(reader: &mut Reader<'_>) -> Result<String, Malformed> {
    reader.text().map(str::to_owned)
}

/// The error for unsorted or duplicate entries. Rejecting them ensures that a set of access rules
/// has only one valid encoding.
const OUT_OF_ORDER: Malformed = Malformed("users, roles or permissions are out of order");

pub(super) fn insert_last<T>(
    map: &mut BTreeMap<String, T>,
    name: String,
    value: T,
) -> Result<(), Malformed> {
    if map.last_key_value().is_some_and(|(last, _)| *last >= name) {
        return Err(OUT_OF_ORDER);
    }
    map.insert(name, value);
    Ok(())
}
