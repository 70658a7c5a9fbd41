//! The parts that the images of old cluster versions lack. Such images are written too, because a member takes, sends and
//! hashes snapshots while it waits for the raise.

use oxetcd_base::cluster::ClusterVersion;

/// The optional parts of an image.
#[derive(Clone, Copy)]
pub(crate) struct Layout {
    /// The receipts of idempotency keys.
    pub(crate) has_receipts: bool,
    /// The v3 state.
    pub(crate) has_v3: bool,
    /// The join permits and the client URLs in the header, after which hosts and rollouts may follow.
    pub(crate) has_permits: bool,
    pub(crate) has_audit_log: bool,
    /// The details of each host's key, the revoked keys and the used tokens.
    pub(crate) has_key_details: bool,
    /// The rollouts and drains as the coordinator's table, and not in their earlier form.
    pub(crate) has_record_table: bool,
    /// The listed and the dropped CAs.
    pub(crate) has_cas: bool,
}

impl Layout {
    pub(crate) fn of(version: ClusterVersion) -> Self {
        Self {
            has_receipts: version >= ClusterVersion::V2,
            has_v3: version >= ClusterVersion::V3,
            has_permits: version >= ClusterVersion::V4,
            has_audit_log: version >= ClusterVersion::V5,
            has_key_details: version >= ClusterVersion::V5,
            has_record_table: version >= ClusterVersion::V6,
            has_cas: version >= ClusterVersion::V8,
        }
    }
}
