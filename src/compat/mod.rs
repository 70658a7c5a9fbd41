//! Released Rust items that the programs have outgrown, and their conversions to the private successors.
//!
//! A public type cannot gain a field or a variant. When it has to, the programs get a private successor, and the released
//! type moves here with the functions that take or return it. The module that had an item re-exports it by name, which
//! keeps its path. Nothing else refers to this module; `tests/tidy/graph.rs` checks that.

pub(crate) mod caller;
mod client;
pub(crate) mod config;
pub(crate) mod ctl;
pub(crate) mod driver;
pub(crate) mod hook_keys;
pub(crate) mod server;
