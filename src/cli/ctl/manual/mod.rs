//! Help screens, man pages, the reference in Markdown, and shell completions.

pub(super) mod completion;
mod description;
pub(super) mod man;
pub(super) mod man_files;
mod markdown;
pub(super) mod screens;
