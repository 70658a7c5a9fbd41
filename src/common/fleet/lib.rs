//! The data that hosts exchange with the cluster: replicated rollout records, and in-memory status
//! reports.
//!
//! - `rollout`: the messages and records of rollouts, drains and reboots.
//! - `report`: the status reports of hosts.
//! - `contact`: the results of new connections between a host and its cluster.
//! - `fallback`: the way to the members while a host's daemon is down.
//! - `services`: the view of the services.
//! - `history`: past changes of keys, and atomic writes of several keys. `change_details` has what
//!   a record holds beside its keys, and `byte_string` the form of keys and values.
//! - `change_header`: makes an ordinary write a change.
//! - `site`, `site_names`: the assignments of a site, and the names that its author knows.
//! - `compiled_hook`: what hosts and members both read from the hook of a site's service.
//! - `hook_keys`, `hook_source`: hooks that are stored in keys.
//! - `copies`: the limits of the files that hooks copy from keys.
//! - `masking`: hides a site's secrets in the output of commands.
//! - `renewal`: batched TTL renewals.
//! - `release`: the oldest release that is supported beside this one.
//! - `migrate`: the failures and the records that earlier releases have stored.

mod byte_string;
pub mod change_details;
pub mod change_header;
pub mod compiled_hook;
pub mod contact;
pub mod copies;
pub mod fallback;
pub mod history;
pub mod hook_keys;
pub mod hook_source;
pub mod masking;
pub mod migrate;
pub mod release;
pub mod renewal;
pub mod report;
pub mod rollout;
pub mod services;
pub mod site;
pub mod site_names;

/// The number of v3 revisions that correspond to one second of wall-clock time. A restore from
/// backup computes its new revision from the clock at this rate, to jump past every revision that
/// clients have seen.
///
/// Announcers rely on the size of this jump to recognize keys that came from the backup.
pub const RESTORE_REVISIONS_PER_SECOND: u64 = 50_000;
