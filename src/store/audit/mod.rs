//! The audit log (shown to users as the history) and atomic changes of prefixes. Both exist for the v2 and v3 keyspaces from
//! cluster version 5 on. Changing a rule or a limit here needs a new cluster version.
//!
//! - `record`, `log`: the records and their limits. `prefixes`: sets of prefixes. `keys`: a common view of both keyspaces.
//! - `writes`, `administration`: recording ordinary writes and administrative actions.
//! - `command`: apply and undo commands. `plan`: computing and checking their diff. `order`: executing them.
//! - `preview`: the diff as users see it. `changes`: the rollout coordinator's view of the records, and automatic undo.
//! - `proofs`: tracking which values have an authenticated author. `hook_keys`: reporting this to hosts for their hooks.
//! - `query`: reading the records that a caller may see. `codec`, `image`: the encodings.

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

pub(crate) use command::{HistoryCommand, HistoryOperation};
pub(super) use log::AuditLog;
pub(crate) use query::LoggedChange;
