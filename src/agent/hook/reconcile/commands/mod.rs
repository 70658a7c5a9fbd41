//! The commands that use a hook outside the hook service.
//!
//! `once` is `hook write`, and `offline` is `render`. `preview` shows what would change, and `review` checks a change for
//! `diff` and `apply`.

pub(crate) mod offline;
pub(crate) mod once;
pub(crate) mod preview;
pub(crate) mod review;
