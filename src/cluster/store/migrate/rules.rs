//! The rules by which old cluster versions give an accepted command another result. Each is a named branch at the place
//! where the command is applied.

use oxetcd_base::cluster::ClusterVersion;

use crate::Store;

/// A rule that the store follows from some cluster version on.
#[derive(Clone, Copy)]
pub(crate) enum Rule {
    /// An in-order name follows the last one in its directory, even if that is above the store index.
    InOrderNamesFollowLast,
    /// A full quota refuses only the writes that enlarge the store.
    QuotaRefusesOnlyGrowth,
    /// A certificate whose name is that of no user has no rights.
    CertificatesNeedUsers,
    /// The maintenance command does not compact, because the leader proposes compactions separately.
    SeparateCompactions,
    /// Administrative actions are recorded in the audit log.
    ActionsAreRecorded,
    /// `${host}` in a role stands for the name of the calling host, and is not literal text.
    HostVariableExpands,
    /// With managed TLS, a change of a role's v2 paths also changes its v3 ranges.
    RangesFollowPaths,
    /// The rollouts and drains of a renamed member move to its new name.
    RecordsFollowNames,
    /// The keys of a revoked host stay refused after the host is forgotten.
    RevocationIsFinal,
    /// An enrolment records the token that it has used.
    TokensAreRecorded,
    /// A tracked write leaves a proof of who was allowed to make it.
    WritesLeaveProofs,
    /// An audit record keeps its field `since`.
    RecordsKeepSince,
    /// After a recovery whose clock was before the epoch, the IDs of the audit log still jump.
    EarlyRecoveriesSkipIds,
    /// A client may repeat a compaction that the leader has already made automatically.
    ClientsCompactAfterLeader,
    /// An automatic undo has the time of the leader's decision, and not that of the store's clock.
    UndoHasLeadersTime,
    /// The audit log retains the evicted changes that rollouts still need.
    NeededChangesAreRetained,
    /// The audit log also retains an evicted change that is the last one of its keys.
    LastChangesAreRetained,
    /// The record of an ordinary write has all its permanent keys, and not only the tracked ones.
    WritesAreRecordedWhole,
    /// An undo restores what it can, and names the rest.
    UndoNamesOmissions,
    /// A write that may come from a site's client leaves no proof.
    ClientsLeaveNoProofs,
    /// An untrack erases any recorded value, and keeps the marks of secrets.
    UntrackOnlyErases,
    /// Forgetting an ephemeral worker is routine, so its record displaces none of an operator's actions.
    DeparturesAreRoutine,
    /// The leader keeps the deadlines of renewed leases, so a lease expires only by a command that names it.
    LeaderKeepsDeadlines,
}

impl Rule {
    /// Returns the first cluster version that follows it.
    fn since(self) -> ClusterVersion {
        match self {
            Self::InOrderNamesFollowLast | Self::QuotaRefusesOnlyGrowth => ClusterVersion::V2,
            Self::CertificatesNeedUsers | Self::SeparateCompactions => ClusterVersion::V4,
            Self::ActionsAreRecorded
            | Self::HostVariableExpands
            | Self::RangesFollowPaths
            | Self::RecordsFollowNames
            | Self::RevocationIsFinal
            | Self::TokensAreRecorded => ClusterVersion::V5,
            Self::WritesLeaveProofs | Self::RecordsKeepSince => ClusterVersion::V6,
            Self::EarlyRecoveriesSkipIds => ClusterVersion::V7,
            Self::ClientsCompactAfterLeader | Self::UndoHasLeadersTime => ClusterVersion::V9,
            Self::NeededChangesAreRetained => ClusterVersion::V10,
            Self::LastChangesAreRetained
            | Self::WritesAreRecordedWhole
            | Self::UndoNamesOmissions
            | Self::ClientsLeaveNoProofs
            | Self::UntrackOnlyErases
            | Self::LeaderKeepsDeadlines
            | Self::DeparturesAreRoutine => ClusterVersion::V11,
        }
    }
}

impl Store {
    /// Returns whether the store's cluster version follows `rule`.
    pub(crate) fn follows(&self, rule: Rule) -> bool {
        self.version >= rule.since()
    }
}
