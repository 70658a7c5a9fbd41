//! Implements the `etcdctl` commands that use a hook outside the hook service.
//!
//! - `once` writes a hook's files for `hook write`.
//! - `preview` shows how a hook's files would change.

pub(crate) mod once;
pub(crate) mod preview;
