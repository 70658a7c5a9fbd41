mod compat;
pub mod consensus;
pub mod transport;
pub mod wal;

// The simulated disk in tests/simulation names `oxetcd::wal`, and the unit tests include it.
#[cfg(test)]
extern crate self as oxetcd;
