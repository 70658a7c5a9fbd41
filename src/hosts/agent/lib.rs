//! The agents that run on each host, such as hooks and announcers. Each agent is an `etcdctl`
//! process, and reaches the cluster only through the client API.
//!
//! - `hook` runs commands and writes files when keys change.
//! - `announce` keeps a service's key while the service is healthy.
//! - `health` judges a service's health, for announcers and turns.
//! - `systemd` reads the state of units.
//! - `lock` runs a command while it holds a lock.
//! - `reboot` coordinates a reboot with the other hosts.
//! - `drain` follows whether this host is drained.
//! - `services` reads the state of this host's announcers.

pub mod announce;
pub mod backups;
pub mod drain;
pub mod health;
pub mod hook;
mod inherit;
mod journal;
pub mod lock;
mod process;
pub mod reboot;
mod saved_file;
pub mod services;
mod systemd;
