//! Renders a hook's templates in memory, without changing any file.
//!
//! - `installed` reads and checks the templates on this host, for `oxetcd_hookfile::render`.
//! - `prepare` renders all of them from one snapshot of the keys.
//! - `release` renders a release other than the present one, with the newest facts.
//! - `complete` adds what only the cluster knows, and records a rendering.
//! - `removals` lists the paths that a rendering removes, restores or leaves behind.
//! - `latest` cancels a rendering when newer keys arrive.
//! - `secrecy` keeps the text of secret templates out of messages.
//! - `secret_files` finds the secrets from which each file is made.
//! - `empty_source` waits while a template file is empty because it is being overwritten.
//! - `migrate` keeps an upgrade from changing the file of a template that has become strict, and
//!   `halted_state` keeps it from resuming a halt.
//! - `checkout` renders the hooks of a checkout, for `etcdctl render`.

pub(crate) mod checkout;
mod complete;
pub(crate) mod empty_source;
mod halted_state;
pub(crate) mod installed;
pub(crate) mod latest;
mod migrate;
pub(crate) mod prepare;
pub(crate) mod release;
pub(crate) mod removals;
pub(crate) mod secrecy;
pub(crate) mod secret_files;
