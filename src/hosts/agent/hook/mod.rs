//! Runs commands when keys change. `run_hooks` implements `etcdctl hook run`, and `run_watch`
//! implements `etcdctl exec-watch`.
//!
//! Running hooks:
//!
//! - `event` runs an event hook, whose command runs for each change.
//! - `reconcile` runs a state hook, which keeps files or a service in sync with the current keys.
//! - `service` starts one `task` per hook.
//! - `removal` retires a removed hook.
//! - `command` runs a command, with the variables from `environment`.
//! - `shutdown` handles signals.
//!
//! Loading hooks:
//!
//! - `oxetcd_hookfile::schema` parses hook definitions.
//! - `set` loads them from files.
//! - `source` loads them from keys.
//!
//! Reading keys:
//!
//! - `oxetcd_template::watched` describes which keys a hook watches, and which of them the user may read.
//! - `watch` receives their changes.
//! - `hold` pauses a hook if the cluster was replaced by one that lacks the hook's keys.
//!
//! Reporting:
//!
//! - `status` describes what each hook is doing.
//! - `notify` publishes that status.
//! - `elsewhere` finds misplaced keys, such as keys in the wrong keyspace.
//! - `lookout` warns about unreadable and misplaced keys.
//!
//! This module never prints directly. Log messages go through a `PrintLine` that the caller
//! provides.

mod checkout;
mod command;
pub mod confd;
mod early_removals;
mod elsewhere;
mod environment;
mod event;
mod hold;
mod listing;
mod lock_file;
mod lookout;
mod notify;
mod open_files;
mod plan;
mod read_error;
mod reconcile;
mod removal;
mod service;
mod set;
mod shutdown;
mod source;
pub mod status;
mod step_log;
mod tail;
mod task;
mod unconfined;
mod user;
mod watch;

#[cfg(test)]
mod tests;

pub use super::inherit::{DEFAULT_API, export_variables, use_own_api};

pub use checkout::{CheckoutError, CheckoutHook};
pub use command::CommandSpec;
pub use elsewhere::{find_if_empty, find_unwatched, has_keys};
pub use event::queue::Rules;
pub use event::run::RunError;
pub use hold::accept_cluster;
pub use listing::list_changes;
pub use open_files::raise_open_files;
pub use plan::{HookPlan, OnFailure, Plan};
pub use read_error::ReadError;
pub use reconcile::{
    KeyChange, OnceError, Previewer, SecretTemplates, StatePlan, check_templates,
    guess_type_mistakes, read_part, read_state, request_retry, warn_of_units, write_once,
};
pub use removal::list_leftovers;
pub use service::{run_hooks, run_watch};
pub use set::HookSet;
pub use shutdown::Shutdown;

async fn sleep_until(due: Option<std::time::Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due.into()).await,
        None => std::future::pending().await,
    }
}
