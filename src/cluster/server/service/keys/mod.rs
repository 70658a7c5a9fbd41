//! Operations on v2 keys, and the change history.
//!
//! - `kv`: authorized reads, writes and transactions.
//! - `watch`: authorized, resumable watches.
//! - `renewals`: renewal of all of a host's announced keys in one log entry.
//! - `rights`: the permissions that an operation needs, and the redaction of its result.
//! - `history`: the change history, and atomic updates of all keys below a prefix.
//! - `waiting_jobs`: the order of the jobs that wait to apply the same prefixes.
//! - `secret_marks`: the values that the console and `etcdctl` must mask.
//! - `locks`: whether a v2 lock is in use, for the contenders for the v3 lock of the same name.

pub(crate) mod history;
pub(crate) mod kv;
mod locks;
mod renewals;
pub(super) mod rights;
mod secret_marks;
pub(super) mod waiting_jobs;
pub(super) mod watch;
