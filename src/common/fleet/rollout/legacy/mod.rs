//! The records and rules of cluster versions 4 and 5.
//!
//! These rules run when a log entry is applied. They remain for replaying old logs, and for clusters that have not raised
//! their version. Do not correct them: members of different releases would compute different states from one log.
//!
//! - Version 4: `turns` has the rules of one rollout, and `records` has all rollouts and drains.
//! - Version 5: `additions` has the further records, `rule` their changes, and `standing` the steps of a hook. `queue`
//!   decides which host may go out.
//! - `listing` shows the records in the API, and `migration` converts them to those of version 6.

mod additions;
mod listing;
mod migration;
mod queue;
mod records;
mod rule;
mod standing;
#[cfg(test)]
pub(crate) mod tests;
mod turns;

pub use additions::{HaltDetail, HookStanding, HostAbsence, QueueTicket, QueuedReboot};
pub use queue::TurnQueue;
pub use records::Records;
pub use turns::{Halt, Rank, Registration, Rollout};
