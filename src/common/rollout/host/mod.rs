//! The state machines with which a hook takes part in a rollout. This module does no I/O.

pub mod contact;
pub mod deployer;
pub mod evidence;
mod machine;
pub mod preparation;
pub mod release;
mod status;
#[cfg(test)]
mod tests;
mod timer;
pub mod turn;

pub(crate) use machine::{Action, Deferral, Machine, Target};
pub use machine::{Options, Progress, TrialOutcome};
pub use status::Status;
