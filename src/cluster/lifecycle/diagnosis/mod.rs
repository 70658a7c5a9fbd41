//! The checks of a cluster. They are pure: `etcdctl doctor` and the console each collect the facts, and
//! so report the same problems.

pub mod answer;
pub mod cas;
pub mod expiry;
pub mod finding;
pub mod hook_writers;
pub mod hosts;
pub mod members;
pub mod metrics;
pub mod reboot_lock;
