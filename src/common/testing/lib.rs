//! Helpers that the tests of several crates share.
//!
//! - `authority`: a certificate authority.
//! - `effort`: the size of a test in a quick and in a full run.
//! - `ports`: ports for servers that must know their address before they start.
//! - `process`: child processes without the caller's settings.
//! - `random`: the seeded random numbers of simulations.
//! - `mutation`: seeded mutations for fuzz tests.

pub mod authority;
pub mod effort;
pub mod mutation;
pub mod ports;
pub mod process;
pub mod random;

/// The top folder of the repository. Cargo runs the unit tests of a crate in that crate's own folder.
pub const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../..");
