//! The agents that run on each host, such as hooks and announcers. Each agent is an `etcdctl`
//! process, and reaches the cluster only through the client API.

pub mod announce;
pub mod backups;
pub mod drain;
#[doc(hidden)]
pub mod hook;
mod inherit;
mod journal;
pub mod lock;
pub mod reboot;
pub mod services;
pub(crate) mod unit;
