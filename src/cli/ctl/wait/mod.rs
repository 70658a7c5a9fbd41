//! Follows a change over the hosts, and explains its progress and its failures. This folder has no command.
//!
//! - `change` is the wait of `apply` and `undo`.
//! - `events` is their wait for event hooks, and `own_hook` keeps a hook from waiting for itself.
//! - `observer` makes the observations that a verdict needs, and `deadline` limits the wait.
//! - `progress` and `steps` show what the hosts are doing meanwhile.
//! - `status`, `explain`, `blockers`, `faults`, `suspects` and `failures` describe a rollout, and what halts or delays it.

pub(super) mod applied_file;
pub(super) mod blockers;
pub(super) mod change;
pub(super) mod deadline;
mod early_causes;
pub(super) mod events;
pub(super) mod explain;
pub(super) mod failures;
pub(super) mod faults;
pub(super) mod follow;
mod followed;
mod hooks;
mod keys_poller;
pub(super) mod keys_report;
pub(super) mod observer;
pub(super) mod own_hook;
pub(super) mod progress;
pub(super) mod selection;
pub(super) mod status;
pub(super) mod steps;
pub(super) mod suspects;
