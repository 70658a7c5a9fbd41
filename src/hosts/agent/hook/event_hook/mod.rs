//! Runs one event hook or `exec-watch`, which executes a command for each change of the watched keys.
//!
//! - `run` has the main loop, and `queue` schedules the commands.
//! - `changes` converts watch responses to events, and `listing` reads all keys. `values` keeps
//!   the bytes of their values.
//! - `ledger` tracks the handled changes. `state` is its file, which `saver` writes.
//! - `failures` has the keys for which the command is failing.
//! - `catch_up` and `relist` find the changes that a watch has missed.

mod catch_up;
mod changes;
mod failures;
pub(super) mod ledger;
pub(crate) mod listing;
pub(super) mod queue;
pub(super) mod relist;
pub(super) mod run;
pub(super) mod saver;
pub(super) mod state;
#[cfg(test)]
mod tests;
mod values;
