//! State hooks, which render files from keys and run one command for any number of changes.
//!
//! These modules control a hook:
//!
//! - `run` has the main loop.
//! - `executor` carries out the tasks of the hook's state machine.
//! - `owned` records which paths the hook has created, and decides which to prune.
//! - `plan` has the hook's settings.
//! - `schedule` decides when the hook acts.
//! - `edits` has the digests that reveal edited settings.
//! - `versions` handles edits to a hook that is defined in a key.
//! - `site` has what only the hooks of a site do.
//! - `units` decides which units to start, restart and reload.
//! - `setup` installs a service's packages, and applies its users and kernel parameters.
//! - `retirement` stops and prunes what a removed hook has created.
//! - `compat` converts the state of releases in which a site's announcer is one of the hook's files.
//! - `once` and `preview` support one-off commands such as `etcdctl hook write`.
//!
//! A change passes through these modules:
//!
//! 1. `keys` provides a consistent snapshot of the hook's keys.
//! 2. `rendering` turns that snapshot into file contents, using the engine in `oxetcd_template`.
//! 3. `deploy` checks the files, replaces them through `output`, runs the command, and rolls back
//!    after a failure. `loading` checks that the command has put the files in force.
//! 4. `storage` records the result in the state directory. In a site, `durability` first syncs what
//!    the commands have written.
//!
//! A hook with `verify`, `on-failure: rollback` or `rollout` is called *guarded*. A guarded hook
//! also saves its progress between steps.

mod compat;
mod deploy;
mod durability;
mod edits;
mod effective;
mod executor;
pub(super) mod keys;
mod link;
mod loading;
mod once;
mod output;
pub(super) mod owned;
mod owned_units;
mod owners;
mod plan;
mod plan_warnings;
mod preview;
pub(super) mod rendering;
mod resolver;
mod retirement;
mod revert;
mod run;
mod schedule;
mod secrecy_cache;
mod service_names;
mod setup;
mod signature;
mod site;
pub(super) mod storage;
mod undo;
mod unit_files;
mod units;
mod versions;
mod writable;

pub(super) use deploy::ApplyError;
pub(super) use keys::feed::{Feeds, Relisting};
pub(super) use keys::prefix_watch::PrefixWatch;
pub use keys::state::{read_part, read_state};
pub use once::{OnceError, write_once};
pub use plan::StatePlan;
pub use preview::{KeyChange, Previewer};
pub use rendering::installed::{check_templates, guess_type_mistakes};
pub use rendering::secrecy::SecretTemplates;
pub(super) use retirement::Retirement;
pub(super) use run::{run, to_progress};
pub(super) use site::leaving::follow_while_leaving;
pub use storage::record::request_retry;
pub(super) use undo::{Undo, fetch_last_change, find_undo, find_undo_in_site};
pub use units::warn_of_units;
