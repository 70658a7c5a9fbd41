//! Rollouts and drains: the replicated records, and the decisions of a host. Pure.
//!
//! - `step`: the messages between a host and the cluster.
//! - `turns`: the rules of one rollout. `records`: all rollouts and drains, and their changes in the log.
//! - `overview`: the records as the API shows them. `semaphore`: the value of the reboot lock.
//! - `machine`: the host's side, which a hook drives. `status`: its situation, for people.

mod machine;
mod overview;
mod records;
pub(crate) mod semaphore;
mod status;
mod step;
#[cfg(test)]
mod tests;
mod timer;
mod turns;

pub(crate) use machine::{Action, Machine, Options, Outcome, Progress, Target};
pub(crate) use overview::{HostDrains, ListedHost, ListedRollout, Overview, OwnName, OwnRecords};
pub(crate) use records::{Change, Records, Refusal};
pub(crate) use status::Status;
pub(crate) use step::{
    Cause, Condition, DrainOrder, Gap, Group, HostStep, Obstacle, Order, Phase, REBOOT_LOCK,
    Request, Response, Step, Verdict, View,
};
pub(crate) use turns::{Halt, Rank, Registration, Rollout};
