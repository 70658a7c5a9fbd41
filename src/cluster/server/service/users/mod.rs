//! Users and roles, and the other operations of an administrator.
//!
//! - `admin`: users, roles, alarms and backups.
//! - `guests`: the rights of the role `guest`.
//! - `passwords`: hashing, and the cache of verified passwords.

mod admin;
mod guests;
pub(crate) mod passwords;
