//! The messages of etcd 3.7's v3 API, with their protobuf and JSON encodings.
//!
//! Names and numbers are upstream's; a field that upstream does not write in snake case has its JSON name after `as`.
//! An enum field is an `i32`, since the wire may carry any number: convert it with `try_from`.

#[macro_use]
mod declare;

mod auth;
mod cluster;
mod concurrency;
mod health;
mod json;
mod kv;
mod nesting;

pub use auth::*;
pub use cluster::*;
pub use concurrency::*;
pub use health::*;
pub use kv::*;
pub use nesting::{NESTING_MAX, RequestOp, ResponseOp};

/// The release of etcd whose API is served. Clients parse its numbers, so it has no suffix.
pub const VERSION: &str = "3.7.5";

/// The cluster version and the storage version of that release. Tools take any other for an unfinished upgrade.
pub const MINOR_VERSION: &str = "3.7.0";
