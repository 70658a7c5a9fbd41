//! `etcd-cloudinit`: applies a cloud-config (called the "document" here) to the host it runs on.
//!
//! A document passes through these steps, which add their errors and warnings to a
//! [`report`](oxetcd_base::yaml::report):
//!
//! 1. [`sources`] loads its bytes.
//! 2. [`form`] decompresses it and detects its format.
//! 3. [`substitute`] replaces the address variables.
//! 4. [`read`](mod@oxetcd_base::yaml::read) parses the YAML.
//! 5. [`document`] parses the sections.
//! 6. [`merge`] fills in defaults.
//! 7. [`check`] verifies that everything can be applied.
//! 8. [`plan`] lists the files to write and the commands to run.
//! 9. [`comparison`] refuses a plan that would break a working host, if somebody is there to answer.
//! 10. [`apply`] carries out the plan. No other step changes the host.
//!
//! [`prepare()`] runs steps 2 to 8, and does no I/O.

mod accounts;
pub mod addresses;
mod apply;
mod arguments;
mod boot_document;
mod check;
pub mod command;
mod comparison;
mod default_access;
pub mod document;
mod embedded;
mod etc_hosts;
mod existing_files;
mod expansion;
mod footprint;
mod form;
mod hook_record;
mod host_addresses;
mod interfaces;
mod join;
mod kept_items;
pub mod keys;
mod later_documents;
mod lost_settings;
mod merge;
mod origins;
mod paths;
mod permissions;
pub mod plan;
mod prepare;
mod quote;
#[cfg(test)]
mod slip_tests;
mod sources;
mod specifiers;
pub mod substitute;
mod templates;
mod unselected;
mod user_data_copy;
mod wait;

pub use prepare::{Context, Outcome, prepare};
