//! Health checks, metrics and the console.

pub(super) mod console;
pub(super) mod contact;
pub(super) mod fallback;
pub(super) mod health;
pub(super) mod host_poll;
pub(super) mod metrics;
pub(super) mod monitoring;
pub(super) mod observed;
pub(super) mod problems;
pub(super) mod relay;
pub(super) mod requests;
pub(super) mod server_metrics;
pub(super) mod status;
pub(super) mod witnesses;
