//! Help screens, man pages and shell completions.

pub(super) mod completion;
pub(super) mod man;
pub(super) mod man_files;
pub(super) mod screens;
