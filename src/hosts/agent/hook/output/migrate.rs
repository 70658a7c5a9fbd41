//! Names the temporary files that a killed process of an earlier release may have left.

/// The name prefix of the old files that releases up to 0.4.0 kept during a replacement.
pub(super) const UNDO: &str = ".etcd-undo-";
