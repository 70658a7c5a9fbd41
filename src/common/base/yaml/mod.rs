//! YAML with positions, for cloud-configs, hook files and keys files. Pure.
//!
//! [`read`] parses a text into [`node`]s, within limits of size and nesting. Errors and warnings go to a [`report`].

mod anchors;
pub mod invisible;
pub mod lines;
mod nesting;
pub mod node;
pub mod read;
pub mod report;
pub mod scalar;
pub mod strict;
mod tag;
pub mod typed;

#[cfg(test)]
mod read_tests;
