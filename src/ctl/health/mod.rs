//! Commands that diagnose the cluster.

pub(super) mod cluster_health;
pub(super) mod debug;
pub(super) mod diagnosis;
pub(super) mod doctor;
pub(super) mod metrics;
pub(super) mod status;
