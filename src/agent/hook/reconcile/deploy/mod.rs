//! Installs rendered files, runs the hook's command, and rolls back after a failure.
//!
//! - `guard` executes the decisions of `rollout::Machine`.
//! - `trial` sequences the steps of a change or a rollback.
//! - `apply` replaces the files, and `file_checks` validates them.
//! - `activate` runs the command and `verify` through `process`, while `observer` monitors the
//!   services.
//! - `withheld` keeps the services from being announced until they are verified.
//! - `deferred` overlaps disk syncs with the command.

pub(crate) mod activate;
pub(crate) mod apply;
pub(crate) mod deferred;
pub(crate) mod file_checks;
pub(crate) mod guard;
pub(crate) mod observer;
pub(crate) mod process;
pub(crate) mod trial;
pub(crate) mod withheld;
