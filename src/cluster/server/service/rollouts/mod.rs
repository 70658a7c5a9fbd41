//! The requests and decisions of rollouts, drains and reboots.
//!
//! - `records`: the replicated records of rollouts and drains.
//! - `record_error`: the errors of operations on rollouts and drains.
//! - `rollout_rights`: who may see a rollout.
//! - `coordination`: the leader's rollout and drain decisions.
//! - `observations`: host reports, converted to input for the coordinator.
//! - `turn_watch`: long polls from hosts that wait for their turn.
//! - `order`: whether the setting `after` lets a hook begin a change.
//! - `bystanders`: rollout requests from enrolled clients, whose hooks take no turns.
//! - `drains`: the requests that begin and end drains.
//! - `followers`: waiting until hooks have applied a change to a service's announcement.
//! - `plain_restarts`: the restart of a hook that takes no turns.
//! - `reboot_lock`: listing and removal of the reboot lock's holders.
//! - `eviction`: cleanup after a host is forgotten or revoked.

pub(super) mod bystanders;
pub(super) mod coordination;
pub(crate) mod drains;
mod eviction;
mod followers;
pub(super) mod observations;
pub(super) mod order;
mod plain_restarts;
mod reboot_lock;
pub(super) mod record_error;
pub(crate) mod records;
pub(super) mod rollout_rights;
pub(super) mod turn_watch;
