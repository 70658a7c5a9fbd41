//! Commands that read and write keys.

pub(super) mod directory;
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
