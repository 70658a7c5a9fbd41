//! Commands that read and write v2 keys.

pub(super) mod directory;
mod echo;
pub(crate) mod get;
pub(crate) mod ls;
pub(crate) mod mk;
pub(crate) mod mkdir;
pub(crate) mod rm;
pub(crate) mod rmdir;
pub(crate) mod set;
pub(crate) mod setdir;
pub(crate) mod txn;
pub(crate) mod update;
pub(crate) mod updatedir;
pub(crate) mod watch;
mod write;

use oxetcd_system::net::watch::EXACT_PARAMETER;

/// The parameters of a command that prints values, with which a member keeps the bytes that are not UTF-8.
const EXACT: &[&str] = &[EXACT_PARAMETER];
