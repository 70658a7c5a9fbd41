//! The state machines with which a hook takes part in a rollout. This module does no I/O.

pub(crate) mod deployer;
pub(crate) mod evidence;
mod machine;
pub(crate) mod preparation;
mod status;
#[cfg(test)]
mod tests;
mod timer;
pub(crate) mod turn;

pub(crate) use machine::{Action, Machine, Options, Outcome, Progress, Target};
pub(crate) use status::Status;
