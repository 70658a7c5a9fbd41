//! Runs commands when keys change. `run_hooks` implements `etcdctl hook run`, and `run_watch`
//! implements `etcdctl exec-watch`.
//!
//! Running hooks:
//!
//! - `event` runs an event hook, whose command runs for each change.
//! - `reconcile` runs a state hook, which keeps files or a service in sync with the current keys.
//! - `service` starts one `task` per hook.
//! - `removal` retires a removed hook, and `leftovers` describes the files that stay.
//! - `command` runs a command, with the variables from `environment`.
//! - `shutdown` handles signals.
//!
//! Loading hooks:
//!
//! - `schema` parses hook definitions.
//! - `set` loads them from files.
//! - `source` loads them from keys.
//! - `site` has what the plan of a site shares with the hosts.
//!
//! Reading keys:
//!
//! - `crate::watched` describes which keys a hook watches, and which of them the user may read.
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
pub(crate) mod confd;
mod elsewhere;
mod environment;
mod event;
mod hold;
mod leftovers;
mod listing;
mod lock_file;
mod lookout;
mod notify;
mod open_files;
mod plan;
mod read_error;
mod reconcile;
mod removal;
mod schema;
mod service;
mod set;
mod shutdown;
pub(crate) mod site;
mod source;
pub(crate) mod status;
mod tail;
mod task;
mod unconfined;
mod user;
mod watch;

#[cfg(test)]
mod tests;

use crate::watched::{coverage, subject, v3};

pub(crate) use super::inherit::{DEFAULT_API, export_variables, use_own_api};
pub use crate::compat::hook_keys::{KEYS, KeyDoc, TEMPLATE_KEYS};
pub use crate::template::sandbox::enable_template_sandbox;
pub use schema::file::{Hook, Problem, ProblemKind, parse};
pub use schema::keys::HookKind;

pub(crate) use crate::template::quote::is_name;
pub(crate) use checkout::{CheckoutError, CheckoutHook};
pub(crate) use command::CommandSpec;
pub(crate) use elsewhere::{find_if_empty, has_keys};
pub(crate) use event::queue::Rules;
pub(crate) use event::run::RunError;
pub(crate) use hold::accept_cluster;
pub(crate) use leftovers::{describe_paths, find_announced_service};
pub(crate) use listing::list_changes;
pub(crate) use open_files::raise_open_files;
pub(crate) use plan::{HookPlan, OnFailure, Plan};
pub(crate) use read_error::ReadError;
pub(crate) use reconcile::keys::tree::is_within;
pub(crate) use reconcile::rendering::copies::{check_sources, list_wanted};
pub(crate) use reconcile::{
    ClaimError, KeyChange, OfflineHost, OnceError, PrepareError, Previewer, SecretTemplates,
    StatePlan, build_tree, check_templates, decode_template, describe_error, guess_type_mistakes,
    name_inline_template, read_part, read_state, render_offline, request_retry, write_once,
};
pub(crate) use removal::list_leftovers;
pub(crate) use schema::directory::HookDirectory;
pub(crate) use schema::file::from_node;
pub(crate) use schema::key_hook::parse_key_hook;
pub(crate) use schema::keys::{FILE_ITEM_KEYS, HOOK_KEYS, HookKey, Shape, TEMPLATE_ITEM_KEYS};
pub(crate) use schema::opt_in::{OPT_IN_FILE, parse_opt_in, read_opt_in};
pub(crate) use schema::path_item::{PathKind, find_item_node};
pub(crate) use schema::settings::HOST;
pub(crate) use schema::stored::read_key_hooks;
pub(crate) use schema::template::{Syntax, Template, TemplateText};
pub(crate) use service::{run_hooks, run_watch};
pub(crate) use set::HookSet;
pub(crate) use shutdown::Shutdown;
pub(crate) use subject::{Api, Subject};

/// A callback that prints one log line, with the name of the hook that it concerns.
pub(crate) type PrintLine = fn(hook: Option<&str>, text: &str);

async fn sleep_until(due: Option<std::time::Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due.into()).await,
        None => std::future::pending().await,
    }
}
