//! Installs rendered files, runs the hook's command, and rolls back after a failure.
//!
//! - `guard` carries out the decisions of the hook's state machine,
//!   `oxetcd_rollout::host::deployer`.
//! - `trial` compares files, and keeps and restores the last good files.
//! - `stage` prepares the changes to the paths.
//! - `apply` replaces the files.
//! - `file_checks` runs the `check` commands on the new files.
//! - `activate` runs the hook's command and `verify`.
//! - `process` manages the child processes for `activate`.
//! - `observer` monitors the affected services.
//! - `arrivals` monitors the named services that were not announced before.
//! - `contact` monitors new connections between the host and the cluster.
//! - `withheld` keeps the services from being announced until they are verified.
//! - `deferred` syncs files to disk while the command runs.

pub(crate) mod activate;
pub(crate) mod apply;
mod arrivals;
pub(crate) mod cause;
mod contact;
mod deferred;
mod failure;
pub(crate) mod file_checks;
pub(crate) mod guard;
pub(crate) mod observer;
pub(crate) mod process;
pub(crate) mod stage;
pub(crate) mod trial;
mod verify;
pub(crate) mod withheld;

#[cfg(test)]
mod tests;
