//! The record of repeated failures with the same bad values, which delays further tries.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The tries that have failed since the last possible correction. Each halt passes this record on to
/// the next one, until the failed host passes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Backoff {
    pub failures: u8,
    /// The IDs of the changes that have written the failed values: the last change of each key between
    /// the failed host's last success and `first_failed`.
    pub failed_changes: Vec<u64>,
    /// The index of the keys in the first of the failed tries.
    pub first_failed: u64,
    /// The number of later writes of each key that had a failed value.
    pub rewrites: BTreeMap<String, u8>,
    /// The ID of the last change that this record accounts for.
    pub last_change: u64,
    /// The index just before the last possible correction.
    pub corrected_after: u64,
    /// The index just before the last change that must be tried at once.
    pub urgent_after: u64,
    /// The Unix time, in seconds, until which writes of other keys do not end the halt.
    pub retry_at: Option<u64>,
    /// Whether such writes never end the halt, because the failed host is not there to try them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_correction: bool,
}
