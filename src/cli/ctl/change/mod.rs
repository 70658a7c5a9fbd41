//! Commands that change the configuration: `apply`, `diff` and `undo` make, preview and revert a change, `history` lists
//! the changes, and `rollout` steers them over the hosts.
//!
//! `review` checks a change before it is written, and `awaited` finds its hooks. `key_write` makes the write of another command a change.

pub(super) mod apply;
mod awaited;
mod check;
pub(super) mod checkout;
pub(super) mod diff;
mod file;
mod file_checkout;
pub(crate) mod first;
pub(super) mod history;
mod hook_changes;
mod hook_keys;
pub(super) mod key_write;
pub(crate) mod own_host;
mod queue;
mod record_details;
mod revert;
pub(super) mod review;
pub(super) mod rollout;
mod site_history;
mod site_undo;
pub(super) mod undo;
mod unused_hooks;
mod write;

use std::time::Duration;

use clap::Args;

pub(super) use self::queue::QueueWait;
pub(super) use self::revert::list_reverted;
pub(super) use self::write::PendingWrite;
use super::GlobalOptions;
use crate::frame::global;

// The flags shared by `apply` and `undo`. This is not a doc comment, because clap would show that as help text.
#[derive(Args)]
struct ChangeFlags {
    #[arg(
        short,
        long,
        value_name = "TEXT",
        allow_hyphen_values = true,
        help = "Reason for the change, kept in the history."
    )]
    message: Option<String>,
    #[arg(
        long,
        help = "Wait until the hosts have applied the change, and print the results of their event hooks."
    )]
    wait: bool,
    #[arg(
        long,
        value_name = "SECONDS",
        value_parser = global::parse_seconds,
        help = "Longest wait for the hosts, in seconds or with a unit, as in 10m (default: until no hook is at work and nothing has progressed for 5m). Without --wait, for a response."
    )]
    timeout: Option<f64>,
}

impl ChangeFlags {
    /// Returns the session options and the time limit for `--wait`. `--timeout` normally limits
    /// each response. With `--wait`, it limits the whole wait instead, and so is removed from the
    /// session options.
    fn split_timeout(&self, global: &GlobalOptions) -> (GlobalOptions, Option<Duration>) {
        let mut global = global.clone();
        let limit = if self.wait && self.timeout.is_some() {
            global.timeout.take()
        } else {
            None
        };
        (global, limit)
    }
}
