//! The released items of `oxetcd::backup`.

pub use oxetcd_lifecycle::backup::{Backup, BackupError, Summary};
