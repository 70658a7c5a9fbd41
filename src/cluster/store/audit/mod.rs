//! The audit log (shown to users as the history), and the atomic `apply` and `undo` commands. They
//! work on both keyspaces from cluster version 5 on. All members must compute the same audit log,
//! so changing a rule or a limit here needs a new cluster version.
//!
//! - `record`, `log`: the audit records, and their storage.
//! - `retention`: evicting old records, except those that rollouts or an undo may need.
//! - `removals`: where the evicted records removed keys.
//! - `prefixes`: sets of key prefixes.
//! - `tracked`: the prefixes and the single keys whose changes a user has asked to record.
//! - `watched`: the keys whose changes are recorded because state hooks watch them.
//! - `keys`: a common interface to both keyspaces.
//! - `reach`: deciding whether an ordinary write may change a recorded key.
//! - `writes`, `administration`: recording ordinary writes and administrative actions.
//! - `event_statuses`: adding the results of event hooks to a record.
//! - `notes`: the ordinary writes that a caller makes changes.
//! - `command`: the apply and undo commands.
//! - `entries`, `edits`, `uploads`: logging only what an apply changes, in entries of bounded size.
//! - `plan`, `undo`: computing and checking the diff of an apply, and of an undo.
//! - `single_key`: the rules for an apply of one key without a prefix.
//! - `order`: executing a command.
//! - `preview`: the diff as users see it.
//! - `changes`: the queries and the automatic undo that rollouts use.
//! - `unrecorded`: finding the changes of keys that the audit log lacks.
//! - `proofs`: tracking which values have an authenticated author.
//! - `hook_keys`: reading hook definitions, and whether their author was authenticated.
//! - `sites`, `site_reads`: deriving rights from the assignments of sites, and reading their keys.
//! - `query`: reading the records that a caller may see.
//! - `codec`, `image`: the encodings for the Raft log and for snapshots.

mod administration;
mod changes;
mod client_authors;
pub(super) mod codec;
mod command;
mod edits;
mod entries;
mod event_statuses;
mod hook_keys;
mod image;
mod keys;
mod log;
mod notes;
mod order;
mod plan;
mod prefixes;
mod preview;
mod proofs;
mod query;
mod reach;
mod record;
mod removals;
mod retention;
mod secrets;
mod single_key;
mod site_reads;
mod sites;
#[cfg(test)]
mod tests;
mod tracked;
mod undo;
mod unrecorded;
mod uploads;
mod watched;
mod writes;

pub use command::{HistoryCommand, HistoryOperation, LoggedCommand, WatchUpdate};
pub use event_statuses::WholeChange;
pub(super) use log::AuditLog;
pub use query::LoggedChange;
pub use secrets::SecretValue;
