//! Runs commands and writes files when keys change. `run_hooks` implements `etcdctl hook run`, and
//! `run_watch` implements `etcdctl exec-watch`.
//!
//! The folders follow a change from the top down. Each folder uses only those after it.
//!
//! | folder | job |
//! |---|---|
//! | `service` | loads and supervises this host's hooks, and retires removed ones |
//! | `state_hook` | runs one state hook, which keeps files or a service in sync with the keys |
//! | `event_hook` | runs one event hook, whose command runs for each change |
//! | `install` | changes the host: files, packages and units, and their rollback |
//! | `render` | turns keys into files in memory |
//! | `keys` | reads and watches the store |
//! | `record` | remembers across restarts |
//! | `plan` | resolves a hook's settings on this host |
//! | `output` | replaces files atomically |
//! | `process` | runs a command |
//! | `status` | tells the log, systemd and the cluster what each hook is doing |
//!
//! `oxetcd_hookfile` parses hook definitions, and `oxetcd_rollout` has the decisions of a rollout.
//!
//! This module never prints directly. Log messages go through a `PrintLine` that the caller
//! provides.

mod event_hook;
mod install;
mod keys;
mod output;
mod plan;
mod process;
mod record;
mod render;
mod service;
mod state_hook;
pub mod status;

pub use super::inherit::{API, DEFAULT_API, export_variables, use_own_api};

pub use event_hook::listing::list_changes;
pub use event_hook::run::RunError;
pub use install::units::warn_of_units;
pub use keys::elsewhere::{find_if_empty, find_unwatched, has_keys};
pub use keys::read_error::ReadError;
pub use keys::state::{read_part, read_state};
pub use plan::state::StatePlan;
pub use plan::{HookPlan, OnFailure, Plan, Rules};
pub use process::command::CommandSpec;
pub use process::open_files::raise_open_files;
pub use process::shutdown::Shutdown;
pub use record::state_file::{FileWrite, request_retry};
pub use record::writes::list_files;
pub use render::checkout::{CheckoutError, CheckoutHook};
pub use render::installed::{check_templates, guess_type_mistakes};
pub use render::secrecy::SecretTemplates;
pub use render::secret_files::{fetch_marks, is_marked, is_public_pem};
pub use service::removal::list_leftovers;
pub use service::set::HookSet;
pub use service::{file_report, run_hooks, run_watch};
pub use state_hook::once::{OnceError, write_once};
pub use state_hook::preview::{KeyChange, Previewer};
pub use status::hold::accept_cluster;

async fn sleep_until(due: Option<std::time::Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due.into()).await,
        None => std::future::pending().await,
    }
}
