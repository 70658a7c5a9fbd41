//! Commands that read and write keys.

pub(super) mod directory;
mod echo;
pub(super) mod get;
pub(super) mod ls;
pub(super) mod mk;
pub(super) mod mkdir;
pub(super) mod rm;
pub(super) mod rmdir;
pub(super) mod set;
pub(super) mod setdir;
pub(super) mod txn;
pub(super) mod update;
pub(super) mod updatedir;
pub(super) mod watch;
mod write;

use oxetcd_system::net::watch::EXACT_PARAMETER;

/// The parameters of a command that prints values, with which a member keeps the bytes that are not UTF-8.
const EXACT: &[&str] = &[EXACT_PARAMETER];
