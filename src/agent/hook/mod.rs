//! Commands that run when keys change: what `etcdctl exec-watch` and `etcdctl hook` have in common.
//!
//! `run_hooks` runs the hooks of a directory, `run_watch` the watch of `exec-watch`. There are two kinds of
//! hooks. One runs its command for each change: `run` is its watch, and the decisions are in pure modules: `queue`
//! (which change may run now), `ledger` (which changes are handled), `relist` (what changed while the event history
//! was cleared), `environment` (the variables of a command). The other acts on the state of the keys: `reconcile`.
//!
//! A hook follows the keys of its `subject` with a `watch`; `v3` reads v3 keys as paths, so that both kinds treat them like v2 keys. `coverage`
//! tells which of them the user may read, `elsewhere` finds keys that the hook may have meant, and `lookout` reports both.
//! `hold` keeps a hook from following a new cluster that lacks its keys.
//!
//! `command` runs one command, `state` and `saver` keep the state file, `status` and `notify` report what the hooks
//! do, `shutdown` handles signals. The files of hooks are read by `directory`, `file`, `field` and `template`.
//! The `service` starts a `task` for each hook of its `set`, and for each one that `source` takes from keys.
//!
//! Nothing here prints: lines for people go through a `PrintLine` that the caller provides.

mod checkout;
mod command;
pub(crate) mod confd;
mod coverage;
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
mod schema;
mod service;
mod set;
mod shutdown;
mod source;
pub(crate) mod status;
mod subject;
mod tail;
mod task;
mod user;
mod v3;
mod watch;

#[cfg(test)]
mod tests;

pub(crate) use super::inherit::{DEFAULT_API, export_variables, use_own_api};
pub use crate::compat::hook_keys::{KEYS, KeyDoc, TEMPLATE_KEYS};
pub use reconcile::enable_template_sandbox;
pub use schema::file::{Hook, Problem, ProblemKind, parse};
pub use schema::keys::HookKind;

pub(crate) use checkout::{CheckoutError, CheckoutHook};
pub(crate) use command::CommandSpec;
pub(crate) use elsewhere::{find_if_empty, has_keys};
pub(crate) use event::queue::Rules;
pub(crate) use event::run::RunError;
pub(crate) use hold::accept_cluster;
pub(crate) use listing::list_changes;
pub(crate) use open_files::raise_open_files;
pub(crate) use plan::{HookPlan, OnFailure, Plan};
pub(crate) use read_error::ReadError;
pub(crate) use reconcile::keys::tree::is_within;
pub(crate) use reconcile::template::quote::is_name;
pub(crate) use reconcile::{
    ClaimError, KeyChange, OfflineHost, OnceError, Previewer, Review, Severity, StatePlan,
    check_templates, describe_error, guess_type_mistakes, read_state, render_offline,
    request_retry, write_once,
};
pub(crate) use schema::directory::HookDirectory;
pub(crate) use schema::file::from_node;
pub(crate) use schema::key_hook::parse_key_hook;
pub(crate) use schema::keys::{HOOK_KEYS, HookKey, Shape, TEMPLATE_ITEM_KEYS};
pub(crate) use schema::opt_in::{OPT_IN_FILE, parse_opt_in, read_opt_in};
pub(crate) use schema::stored::read_key_hooks;
pub(crate) use service::{run_hooks, run_watch};
pub(crate) use set::HookSet;
pub(crate) use shutdown::Shutdown;
pub(crate) use subject::{Api, Subject};

/// Prints one line for people, with the name of the hook it is about.
pub(crate) type PrintLine = fn(hook: Option<&str>, text: &str);

/// Sleeps until a time; without one, forever.
async fn sleep_until(due: Option<std::time::Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due.into()).await,
        None => std::future::pending().await,
    }
}
