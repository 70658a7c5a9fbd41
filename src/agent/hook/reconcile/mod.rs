//! Hooks by state: files that are rendered from the keys below one key, and commands that run once for all changes.
//!
//! `run` is one hook. `feed` keeps a `tree` of the keys up to date, and `schedule` decides when to act. `prepare`
//! renders the templates, and `latest` cancels that for newer keys. `apply` checks and replaces the
//! files (`claim`, `output`, `backup`) and runs the command; `record` keeps the state file, and `origin` the cluster and its keys.
//!
//! `render` reads the templates, also for `preview` and `offline`. The `sandbox` runs the `engine` on them in a child process.
//!
//! `file_checks` runs the checks, and `unchecked` restores the old files when the hook's check fails. `drift` finds the edits of other programs.
//!
//! `guard` carries out what `rollout::Machine` decides, with the steps of `trial` and `activate`, and the last good files of `good`. A hook with
//! `verify`, `on-failure: rollback` or `rollout` is guarded: it also stores its progress. `registration` leaves the rollouts of removed hooks.
//! `activate` drives a `rollout::turn::Turn`, with its `observer`, its `process` and the `withheld` services.
//!
//! `versions` has the rules for a hook from a key, and `prefix_watch` tells when such keys change.
//!
//! `state` reads several keys from one state, and `host` is the variable of that name.
//! `ansible` has further filters, `trace` names the key in an error, and `lint` has the warnings of `hook check`.
//! `once` is `hook write`, and `review` checks a change for `diff` and `apply`.

mod activate;
mod ansible;
mod apply;
mod backup;
mod claim;
mod deferred;
mod digest;
mod drift;
mod empty_source;
mod engine;
mod feed;
mod file_checks;
mod filters;
mod follower;
mod good;
mod guard;
mod host;
mod latest;
mod lineage;
mod link;
mod lint;
mod observer;
mod offline;
mod once;
mod origin;
mod output;
pub(super) mod pattern;
mod plan;
mod plan_warnings;
mod prefix_watch;
mod prepare;
mod preview;
mod process;
pub(super) mod quote;
pub(super) mod readers;
mod record;
pub(super) mod registration;
pub(super) mod render;
mod replica;
mod review;
mod rewind;
mod run;
mod sandbox;
mod schedule;
mod source;
mod state;
pub(super) mod text;
pub(super) mod trace;
pub(super) mod tree;
mod trial;
mod unchecked;
mod versions;
mod withheld;

pub(crate) use claim::ClaimError;
pub(super) use feed::Feeds;
pub(crate) use offline::{OfflineHost, render_offline};
pub(crate) use once::{OnceError, write_once};
pub(crate) use plan::StatePlan;
pub(super) use prefix_watch::PrefixWatch;
pub(crate) use preview::{KeyChange, Previewer};
pub(crate) use record::request_retry;
pub(crate) use render::{check_templates, guess_type_mistakes};
pub(crate) use review::{Review, Severity, describe_error};
pub(super) use run::{run, to_progress};
pub use sandbox::enable_template_sandbox;
pub(crate) use schedule::Wait;
pub(crate) use state::read_state;
