//! YAML with positions, for cloud-configs and hook files. Pure.
//!
//! [`read`] parses a text into [`node`]s, within limits of size and nesting. Errors and warnings go to a [`report`].

mod nesting;
pub mod node;
pub mod read;
pub mod report;
pub(crate) mod scalar;
mod tag;

#[cfg(test)]
mod read_tests;
