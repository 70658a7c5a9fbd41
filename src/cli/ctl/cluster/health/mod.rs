//! Commands that diagnose the cluster.

mod cas;
pub(crate) mod cluster_health;
pub(crate) mod debug;
pub(super) mod diagnosis;
pub(crate) mod doctor;
pub(crate) mod expiry;
mod exposure;
mod finding;
mod fleet;
pub(super) mod hook_prefixes;
mod host;
pub(crate) mod member_table;
pub(super) mod metrics;
mod reboot_lock;
mod rollouts;
pub(crate) mod survey;
