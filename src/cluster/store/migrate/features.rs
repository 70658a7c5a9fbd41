//! The commands that old cluster versions refuse. A stored log can contain such a command, and its replay must refuse it
//! again.

use oxetcd_base::cluster::ClusterVersion;

use crate::Store;

/// A kind of command, or a field of one, that the store refuses below some cluster version.
#[derive(Clone, Copy)]
pub(crate) enum Feature {
    ColonsInUserNames,
    V3Commands,
    ClientUrls,
    HostChanges,
    JoinPermits,
    LeaseRenewals,
    RootRole,
    EnrolmentTerms,
    GuestRanges,
    HistoryCommands,
    LongNames,
    Decisions,
    HookProofs,
    KeyRenewals,
    SecretAndUndoneApplies,
    SecretKeys,
    Sites,
    CaRecords,
    DecisionDeltas,
    LargeApplies,
    SingleKeyApplies,
    WatchedKeys,
    EventStatuses,
    WriteNotes,
    NamedExpiries,
    Capacities,
}

impl Feature {
    /// Returns the first cluster version that accepts it.
    fn since(self) -> ClusterVersion {
        match self {
            Self::ColonsInUserNames => ClusterVersion::V2,
            Self::V3Commands => ClusterVersion::V3,
            Self::ClientUrls
            | Self::HostChanges
            | Self::JoinPermits
            | Self::LeaseRenewals
            | Self::RootRole => ClusterVersion::V4,
            Self::EnrolmentTerms | Self::GuestRanges | Self::HistoryCommands | Self::LongNames => {
                ClusterVersion::V5
            }
            Self::Decisions
            | Self::HookProofs
            | Self::KeyRenewals
            | Self::SecretAndUndoneApplies => ClusterVersion::V6,
            Self::SecretKeys | Self::Sites => ClusterVersion::V7,
            Self::CaRecords | Self::DecisionDeltas | Self::LargeApplies => ClusterVersion::V8,
            Self::SingleKeyApplies => ClusterVersion::V9,
            Self::WatchedKeys
            | Self::EventStatuses
            | Self::WriteNotes
            | Self::NamedExpiries
            | Self::Capacities => ClusterVersion::V11,
        }
    }
}

impl Store {
    /// Returns whether the store's cluster version accepts `feature`. It always does once the member serves.
    pub(crate) fn accepts(&self, feature: Feature) -> bool {
        self.version >= feature.since()
    }
}
