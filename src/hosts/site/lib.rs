//! Sites: directories that describe hosts and their services.
//!
//! A site passes through `load`, `inventory` and `service`, `compile`, and then `plan`. `README.md` describes each folder.
//!
//! Equal sources must give equal keys in every later release, or an upgrade of `etcdctl` would restart services.

mod checks;
mod compile;
mod content;
mod diagnostic;
mod failure;
pub mod git;
mod history;
mod inventory;
pub mod keys_file;
mod load;
mod migrate;
pub mod plan;
mod service;
mod settings;
mod supplied;

#[cfg(test)]
mod tests;

pub use checks::Check;
pub(crate) use compile::Place;
pub use compile::{Compiled, compile};
pub use diagnostic::Diagnostic;
pub use failure::HostFailure;
pub use history::describe_hook;
pub use inventory::addresses::parse_member_address;
pub use inventory::clients::Client;
pub use inventory::{Header, UNPRIVILEGED_PORT_MIN, V3Port};
#[cfg(test)]
pub(crate) use load::sources::SourceFile;
pub use load::sources::{SITE_FILE, Sources};
pub use load::{
    find_site_file, is_for_other_program, load, read_certificate, read_header,
    read_name_and_members,
};
pub use settings::NAME_RULE;
pub use settings::reference::{SettingGroup, list_settings};
pub use settings::schema::{SERVICE_SCHEMA, SITE_SCHEMA, list_schemas};
pub use supplied::SuppliedSecrets;
