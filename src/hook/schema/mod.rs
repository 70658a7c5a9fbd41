//! The format of hook files.

pub(super) mod directory;
pub(super) mod field;
pub(super) mod file;
pub(super) mod template;
