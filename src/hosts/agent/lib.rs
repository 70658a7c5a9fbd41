//! The agents that run on each host, such as hooks and announcers. Each agent is an `etcdctl`
//! process, and reaches the cluster only through the client API.
//!
//! - `hook` runs commands and writes files when keys change.
//! - `announce` keeps a service's key while the service is healthy.
//! - `probe` checks a service's port by TCP or HTTP.
//! - `lock` runs a command while it holds a lock.
//! - `reboot` coordinates a reboot with the other hosts.
//! - `drain` follows whether this host is drained.
//! - `services` reads the state of this host's announcers.

pub mod announce;
pub mod backups;
mod crashes;
pub mod drain;
#[doc(hidden)]
pub mod hook;
mod inherit;
mod journal;
pub mod lock;
pub mod probe;
mod process;
pub mod reboot;
mod saved_file;
pub mod services;
pub(crate) mod unit;
pub mod unit_properties;
