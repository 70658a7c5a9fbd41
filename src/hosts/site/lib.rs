//! Sites: directories that describe hosts and their services.
//!
//! - `load` reads a directory into memory, and `git` asks about its checkout. No other module touches the disk.
//! - `compile` turns the sources into hooks and keys.
//! - `checks` has the table of the checks that a site must pass.
//! - `plan` compares the hooks and keys with those of a cluster.
//! - `keys_file` reads and writes the file of `etcdctl diff` and `apply`.
//!
//! Equal sources must give equal keys in every later release, or an upgrade of `etcdctl` would restart services.

mod addresses;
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
pub mod git;
mod health;
mod hook;
mod inventory;
pub mod keys_file;
mod links;
mod load;
mod loops;
mod mounts;
mod nginx;
mod order;
mod paths;
pub mod plan;
mod reference;
mod resolve;
mod schema;
mod service;
mod settings;
mod siblings;
mod size;
mod slips;
mod sources;
mod spelling;
mod supplied;
mod syntax;
mod tags;
mod undefined;
mod unread;
mod values;
mod variables;

#[cfg(test)]
mod tests;

pub use addresses::parse_member_address;
pub use checks::{Check, Release};
pub(crate) use compile::Place;
pub use compile::{Compiled, compile};
pub use diagnostic::Diagnostic;
pub use failure::HostFailure;
pub use inventory::Header;
pub use load::{find_site_file, is_for_other_program, load, read_header, read_name_and_members};
pub use reference::{SettingGroup, list_settings};
pub use schema::{SERVICE_SCHEMA, SITE_SCHEMA, list_schemas};
pub use settings::NAME_RULE;
#[cfg(test)]
pub(crate) use sources::SourceFile;
pub use sources::{SITE_FILE, Sources};
pub use supplied::SuppliedSecrets;
