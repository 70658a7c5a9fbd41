//! Helpers that the tests of several crates share. No program depends on this crate.

pub mod authority;
pub mod mutation;
pub mod ports;
pub mod random;

/// The top folder of the repository. Cargo runs the unit tests of a crate in that crate's own folder.
pub const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../..");
