//! The view of the services, which `etcdctl status SITE` and the console show. This module does no I/O.
//!
//! - `facts` is the input: what a member knows of each service, reduced to what the caller may read.
//! - `summary` turns those facts into the `view`.
//! - `findings` names the cause of each fault, and the commands that help.
//! - `drift` names the paths that other programs have changed.

mod drift;
pub mod facts;
mod findings;
mod primary;
mod summary;
#[cfg(test)]
mod tests;
pub mod view;

pub use self::summary::summarize;
