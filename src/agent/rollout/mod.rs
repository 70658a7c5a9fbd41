//! A host's side of a rollout, which a hook drives. Pure.

mod machine;
mod status;
#[cfg(test)]
mod tests;
mod timer;
pub(crate) mod turn;

pub(crate) use machine::{Action, Machine, Options, Outcome, Progress, Target};
pub(crate) use status::Status;
