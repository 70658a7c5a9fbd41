//! The agents that run on each host beside its daemon. Each is a process of `etcdctl`, and uses only the API.

pub(crate) mod announce;
pub(crate) mod backups;
pub(crate) mod drain;
#[doc(hidden)]
pub mod hook;
mod inherit;
mod journal;
pub(crate) mod lock;
pub(crate) mod reboot;
mod rollout;
pub(crate) mod services;
pub(crate) mod unit;
