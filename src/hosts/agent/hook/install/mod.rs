//! Changes the host: installs rendered files, puts them in force, and rolls them back after a failure.
//!
//! - `setup` installs a service's packages, and applies its users and kernel parameters.
//! - `deploy` checks and replaces the files, runs the command and `verify`, and rolls back.
//! - `units` decides which systemd units to start, restart and reload.
//! - `loading` runs the activation, and checks that the new files are in force.
//! - `site` has the steps that only a site's service takes.
//! - `balancer` makes a site's balancer follow its backends.
//! - `durability` syncs what the commands have written, before the result is recorded.
//! - `writable` finds the destinations that a hook cannot write.

pub(crate) mod balancer;
pub(crate) mod deploy;
pub(crate) mod durability;
pub(crate) mod loading;
pub(crate) mod setup;
pub(crate) mod site;
pub(crate) mod units;
pub(crate) mod writable;
