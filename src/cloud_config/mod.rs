//! `etcd-cloudinit`: applies a cloud-config to the host it runs on.
//!
//! A document passes through these steps: [`sources`] loads its bytes, [`form`] detects the text in them,
//! [`substitute`] replaces the address variables, [`read`] parses YAML nodes, [`document`] reads the sections
//! as they are written, [`merge`] adds values that the document does not set, [`check`] verifies that
//! everything can be applied, [`plan`] lists the files and commands, and [`apply`] carries them out. Errors and
//! warnings go to a [`report`].
//!
//! [`prepare()`] runs all steps from the bytes to the plan, without I/O: only [`sources`], [`interfaces`] and `join` read
//! from the host or the network, and only [`apply`] changes anything.

pub mod accounts;
pub mod addresses;
pub mod apply;
pub mod check;
pub mod command;
pub mod document;
mod embedded;
pub mod form;
pub mod hook_record;
mod host_addresses;
pub mod interfaces;
mod join;
mod later_documents;
pub mod merge;
pub mod paths;
pub mod plan;
mod prepare;
pub mod quote;
#[cfg(test)]
mod slip_tests;
pub mod sources;
mod specifiers;
pub mod substitute;

use crate::yaml::scalar;
pub use crate::yaml::{node, read, report};
pub use prepare::{Context, Outcome, prepare};
