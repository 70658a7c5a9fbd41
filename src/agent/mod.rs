//! The agents that run on each host, such as hooks and announcers. Each agent is an `etcdctl`
//! process, and reaches the cluster only through the client API.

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
