//! Sites: directories that describe hosts and their services.
//!
//! `load` reads a directory into memory, and is the only module that touches the disk. `compile` turns the sources
//! into hooks and keys, and `plan` compares those with a cluster.
//!
//! Equal sources must give equal keys in every later release, or an upgrade of `etcdctl` would restart services.

mod announcer;
mod ansible_config;
mod checks;
mod compile;
mod conflicts;
mod content;
mod diagnostic;
mod document;
mod failure;
mod findings;
mod folding;
mod foreign;
mod hook;
mod inventory;
mod load;
mod loops;
mod nginx;
mod paths;
pub(crate) mod plan;
mod resolve;
mod schema;
mod service;
mod settings;
mod siblings;
mod slips;
mod sources;
mod spelling;
mod supplied;
mod syntax;
mod tags;
mod undefined;
mod unread;
mod variables;

#[cfg(test)]
mod tests;

pub(crate) use checks::{Check, Release};
pub(crate) use compile::{Compiled, Place, compile};
pub(crate) use diagnostic::Diagnostic;
pub(crate) use failure::HostFailure;
pub(crate) use inventory::{Header, parse_member_address};
pub(crate) use load::{
    find_site_file, is_for_other_program, load, read_header, read_name_and_members,
};
pub(crate) use schema::{SERVICE_SCHEMA, SITE_SCHEMA, list_schemas};
pub(crate) use settings::NAME_RULE;
#[cfg(test)]
pub(crate) use sources::SourceFile;
pub(crate) use sources::{SITE_FILE, Sources};
pub(crate) use supplied::SuppliedSecrets;
