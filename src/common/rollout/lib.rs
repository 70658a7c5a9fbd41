//! The rules of rollouts, drains and reboots, as state machines without I/O. Their messages and
//! records are in `oxetcd_fleet::rollout`, which also defines the terms.
//!
//! - `coordinator`: the leader's decisions. `tests` checks them case by case.
//! - `host`: the state machines of a hook. `host::tests::simulation` runs them together with the
//!   coordinator, from seeds.
//! - `verdict`: whether a change is in force, as a client or the status decides it.

pub mod coordinator;
pub mod host;
#[cfg(test)]
mod tests;
pub mod verdict;
