//! The structure of the source, as tests: what a crate may depend on and export, what a layer may not name, that
//! modules form no cycle, and which rules have a single place.
//!
//! Comments, string literals and unit tests are left out where it is about what code does.

mod commands;
mod crates;
mod entrance;
mod graph;
mod layers;
mod once;
mod source;

fn report(complaints: &[String]) {
    assert!(complaints.is_empty(), "\n{}\n", complaints.join("\n"));
}
