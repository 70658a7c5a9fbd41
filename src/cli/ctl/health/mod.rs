//! Commands that diagnose the cluster.

mod cas;
pub(super) mod cluster_health;
pub(super) mod debug;
pub(super) mod diagnosis;
pub(super) mod doctor;
pub(super) mod expiry;
mod exposure;
mod finding;
mod fleet;
pub(super) mod hook_prefixes;
mod host;
mod member_table;
pub(super) mod metrics;
mod reboot_lock;
mod rollouts;
pub(super) mod status;
pub(super) mod survey;
