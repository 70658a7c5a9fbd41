//! The rollouts and drains of cluster versions 4 and 5, whose log entries hold requests instead of decisions.
//!
//! To replay such a log, each member runs the rules of its time. Do not correct them, and do not let them use the rules or
//! the messages of today: one log would then give different states.
//!
//! - `messages`, `limits` and `instances` have the types and the functions that the rules depend on.
//! - Version 4: `turns` has the rules of one rollout, and `records` has all rollouts and drains.
//! - Version 5: `additions` has the further records, `rule` their changes, and `standing` the steps of a hook. `queue`
//!   decides which host may go out.
//! - `record_codec`, `rule_codec` and `field_codec` have the formats of entries and snapshots.
//! - `replay` applies an entry to the store, and `migration` converts the records to the documents of version 6.

mod additions;
mod field_codec;
mod instances;
mod limits;
pub(crate) mod messages;
mod migration;
mod queue;
pub(crate) mod record_codec;
mod records;
mod replay;
mod rule;
mod rule_codec;
#[cfg(test)]
pub(crate) mod rule_tests;
mod standing;
#[cfg(test)]
mod tests;
mod turns;

use additions::{HaltDetail, HookStanding, HostAbsence, QueueTicket, QueuedReboot};
use queue::TurnQueue;
pub(crate) use records::Records;
use turns::{Halt, Rank, Registration, Rollout};
