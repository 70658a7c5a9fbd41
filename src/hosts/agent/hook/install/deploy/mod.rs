//! Installs rendered files, runs the hook's command, and rolls back after a failure.
//!
//! - `trial` compares files, and restores those that `good_files` keeps.
//! - `stage` prepares the changes to the paths.
//! - `apply` replaces the files.
//! - `known_keys` holds the release that last passed and the facts. `release` keeps them up to date, and
//!   `passed` renders them together.
//! - `migrate` finds that release if 0.9.0 has not recorded it.
//! - `runner` runs commands, and `error` has the reasons for a failure.
//! - `file_checks` runs the `check` commands on the new files.
//! - `activate` runs the hook's command and `verify`.
//! - `units` decides whether the host leaves its balancers for a turn, and which steps run.
//! - `stop` stops the units whose files are removed.
//! - `process` manages the child processes for `activate`.
//! - `observer` monitors the affected services.
//! - `survival` monitors the units in `reload` or `restart`.
//! - `arrivals` monitors the named services that were not announced before.
//! - `contact` monitors new connections between the host and the cluster.
//! - `withheld` decides which services stay unannounced.
//! - `deferred` syncs files to disk while the command runs.

pub(crate) mod activate;
mod apply;
mod arrivals;
pub(crate) mod cause;
pub(crate) mod contact;
mod deferred;
mod error;
mod failure;
pub(crate) mod file_checks;
mod good_files;
mod known_keys;
mod migrate;
pub(crate) mod observer;
mod passed;
pub(crate) mod process;
mod release;
pub(crate) mod runner;
pub(crate) mod stage;
mod stop;
pub(crate) mod survival;
pub(crate) mod trial;
mod units;
mod verify;
pub(crate) mod withheld;

pub(crate) use apply::{Applier, StagedChange};
pub(crate) use error::{ApplyError, in_thread, request_or_postpone};

#[cfg(test)]
mod tests;
