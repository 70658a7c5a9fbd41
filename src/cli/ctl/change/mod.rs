//! The commands `apply`, `diff` and `undo`, which make, preview and revert configuration changes, and
//! the flags with which `set` and `put` apply a single key.

pub(super) mod apply;
mod check;
pub(super) mod diff;
mod file;
mod hook_keys;
mod instances;
mod interruption;
mod leftovers;
mod own_host;
mod queue;
mod report;
mod revert;
mod running_units;
pub(super) mod single_key;
mod site_undo;
pub(super) mod undo;
mod unused_hooks;
mod verb;
mod wait;
mod write;

use std::time::Duration;

use clap::Args;

pub(super) use self::instances::{Bystanders, report_doubts};
pub(super) use self::interruption::explain_interruptions;
pub(super) use self::queue::QueueWait;
pub(super) use self::report::ChangeReport;
pub(super) use self::revert::list_reverted;
pub(super) use self::wait::ChangeWait;
pub(super) use self::write::PendingWrite;
use super::{GlobalOptions, global};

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
        help = "Wait until the hosts have applied the change to their services and state hooks."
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
