//! Asks the program `git` about a checkout. No other module runs it.
//!
//! - `repository` finds the repository of a directory, and runs git there.
//! - `index` lists the tracked paths, and `differences` compares the working tree with its commit.
//! - `filters` finds the files whose filter this clone has not configured.
//! - `history` relates the checked-out commit to another one.

mod differences;
mod filters;
mod history;
mod index;
mod repository;

pub use differences::{Difference, DifferenceKind};
pub use history::Relation;
pub use repository::{GitError, Repository};
