//! The items that releases have exported besides the client, each by name, under the path that it had.
//!
//! They promise nothing, and change with the crates that implement them.

pub mod access;
pub mod backup;
pub mod bootstrap;
pub mod cloud_config;
pub mod cluster;
pub mod config;
pub mod consensus;
pub mod console;
pub mod ctl;
pub mod discovery;
pub mod hook;
pub mod host;
pub mod http;
pub mod limits;
pub mod membership;
pub mod metrics;
pub mod net;
pub mod server;
pub mod store;
pub mod transport;
pub mod wal;
