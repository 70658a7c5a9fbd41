//! Small utilities for text, time and files, which any crate may use.

pub mod backoff;
pub mod ciphertext;
pub mod digest;
pub mod duration;
pub mod environment_file;
pub mod escape;
pub mod file_lock;
pub mod lossy;
pub mod mutex;
pub mod nearest;
pub mod pace;
pub mod plural;
pub mod redact;
pub mod size;
pub mod tick;
pub mod unit_file;
pub mod user_file;
