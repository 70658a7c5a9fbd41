//! The state of a member of etcd, rebuilt from its files, which are only read. `etcd3` has their formats.
//!
//! - `directory`: the whole data directory of etcd 3.4 to 3.7, for a takeover. `files`: its segments and snapshots.
//! - `tree`, `v2`: the v2 store, which also has the members, and the entries that change it.
//! - `replay`, `access`: keys, leases, users and roles of the v3 API, and the entries that change them.
//! - `message`: the encoding of entries.

mod access;
mod directory;
pub(crate) mod files;
mod message;
mod replay;
#[cfg(test)]
mod tests;
pub mod tree;
mod v2;

pub(crate) use directory::{Content, Directory, Error, Summary, Writes};
pub(crate) use replay::Replay;
pub(crate) use v2::{Admissions, CLIENT_KEYS, Member, describe_clash, is_v3_request};
