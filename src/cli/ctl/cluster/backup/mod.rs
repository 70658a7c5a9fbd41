//! Commands for backups and migration.

pub(super) mod data_dir;
pub(crate) mod destination;
pub(super) mod dump;
mod etcd_snapshot;
pub(crate) mod expired;
mod expiring_parents;
pub(crate) mod export;
mod headroom;
pub(crate) mod import;
mod keys_format;
mod marks;
mod overwrite;
mod retry;
mod rotation;
mod sites;
pub(crate) mod snapshot;
mod v3;
