//! Commands that diagnose the cluster.

mod cas;
pub(crate) mod cluster_health;
pub(crate) mod debug;
pub(crate) mod doctor;
mod expiry;
mod exposure;
pub(crate) mod failing_hooks;
mod fleet;
pub(super) mod hook_prefixes;
mod host;
pub(crate) mod member_table;
mod rollouts;
pub(crate) mod survey;
