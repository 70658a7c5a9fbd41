//! Runs a hook's command as a child process, and ends it on a timeout or at shutdown.
//!
//! - `command` starts and stops the process.
//! - `user`, `environment` and `open_files` give it its user, its variables and its open-file limit.
//! - `unconfined` runs it outside the sandbox of the hook service.
//! - `shutdown` handles signals.

pub(crate) mod command;
pub(crate) mod environment;
pub(crate) mod open_files;
pub(crate) mod shutdown;
pub(crate) mod unconfined;
pub(crate) mod user;
