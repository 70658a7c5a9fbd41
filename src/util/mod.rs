//! Small utilities for text, time and files, which any other module may use.

pub(crate) mod backoff;
pub(crate) mod digest;
pub(crate) mod duration;
pub(crate) mod environment_file;
pub(crate) mod escape;
pub(crate) mod file_lock;
pub(crate) mod lossy;
pub(crate) mod nearest;
pub(crate) mod plural;
pub(crate) mod redact;
pub(crate) mod tick;
pub(crate) mod user_file;
