//! The configuration: from flags, variables and a file to a validated `MemberConfig`, in three stages.
//!
//! 1. Parsed: `sources/` reads each source into a layer of text values, by the options of `table/`.
//! 2. Merged: each option has the value of the highest layer that sets it, else its default.
//! 3. Validated: `validate/` makes the typed configuration, with the parsers of `values/`.
//!
//! The options of etcd 3 have a table of their own, `table/etcd3.rs`, and are translated by `validate/etcd3/`.

mod action;
pub mod argv;
mod data_dir;
mod data_paths;
mod defaults;
pub(crate) mod errors;
pub mod layout;
mod migrate;
mod obstacles;
pub(crate) mod origin;
pub mod roles;
pub mod sources;
mod stated;
pub mod summary;
pub mod table;
pub mod validate;
pub mod values;

#[cfg(test)]
mod tests;

pub use action::{Action, read_action};
pub use data_dir::{EtcdFiles, UNIT_DATA_DIR, has_snapshot, is_of_earlier_release, locate_data};
pub use data_paths::{list_data_paths, list_discovery_paths};
pub use defaults::Defaults;
pub use errors::ConfigError;
pub use obstacles::read_despite_errors;
pub use sources::env::hostname;
pub use sources::unknown::Unknown;
pub use stated::list_stated_options;
pub use table::help::{API_VERSION, VERSION};
pub use table::{OptionId, help};
pub use validate::limits::ClientLimits;
pub use validate::member::{MemberConfig, UnixSocket, Verbosity};
pub use validate::proxy::ProxyMode;
pub use validate::service::{DiscoveryConfig, TokenLimits, TokenStorage};
pub(crate) use validate::v3::V3_DEFAULT_VARIABLE;
pub use values::address::{Listen, PortAddress};
pub use values::discovery::DiscoveryUrl;
pub use values::etcd3::{AutoCompaction, JwtOptions, V3Limits};
pub use values::tls_policy::TlsPolicy;
pub(crate) use values::tls_policy::TlsVersion;
pub use values::urls::{SocketUrl, is_same_place};
pub use values::{Console, InvalidValue, Ready, TlsFiles, address, discovery, placeholder};
