//! The audit log, which users know as the history, and atomic changes of prefixes: for both keyspaces, from cluster version 5
//! on. A changed rule or bound needs a new cluster version.
//!
//! - `record`, `log`: the bounded records. `prefixes`: the tracked prefixes. `keys`: one view of both keyspaces.
//! - `writes`, `administration`: the records of other commands.
//! - `command`: an apply or an undo. `plan`: the difference that it makes. `order`: carrying it out.
//! - `preview`: that difference as users see it. `changes`: the records as the coordinator reads them, and its undo.
//! - `proofs`: the values that have an authenticated author. `hook_keys`: the listing that tells hosts of that.
//! - `query`: the records as a reader may see them. `codec`, `image`: the encodings.

mod administration;
mod changes;
pub(super) mod codec;
mod command;
mod hook_keys;
mod image;
mod keys;
mod log;
mod order;
mod plan;
mod prefixes;
mod preview;
mod proofs;
mod query;
mod record;
#[cfg(test)]
mod tests;
mod writes;

pub(crate) use command::{HistoryCommand, HistoryOrder};
pub(super) use log::AuditLog;
pub(crate) use query::LoggedChange;
