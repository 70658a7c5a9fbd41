//! A request to join a cluster, its answer, and why a change of the membership was refused.

use super::{AdmissionChain, ClusterId, Member, MemberId, MemberList, QuorumLoss};

/// The advice for a host that has not proved that it may join.
const HOW_TO_PROVE: &str = "give all members and this host the same secret (etcdctl secret new makes one; set \
     -peer-secret-file, or with the package, copy it to /etc/credstore/etcd.peer-secret), or start this host with the \
     discovery token of the cluster. Members with -peer-open-join admit any host";

/// The same advice in a cluster with managed TLS.
const HOW_TO_PROVE_MANAGED: &str = "this cluster uses managed TLS, so start this host with -tls managed and the \
     cluster's secret (set -peer-secret-file, or with the package, copy it to /etc/credstore/etcd.peer-secret)";

/// The advice for a host that needs no secret and has another one.
const OTHER_SECRET: &str = "the cluster does not have the secret of this host: give all members the same \
     -peer-secret-file, or start this host without it (a token of -discovery is such a secret, too)";

/// A request to become a member of the cluster. Sending it again with the same id changes nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinRequest {
    /// The member that asks.
    pub member: Member,
    /// The cluster recorded in its data directory, if there is one.
    pub cluster: Option<ClusterId>,
}

/// The answer to a member that was admitted: the log's configuration has it as a learner or a voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinAnswer {
    /// The cluster.
    pub cluster: ClusterId,
    /// Its members, the new one included.
    pub members: Vec<Member>,
    /// The admissions that lead to the new one.
    pub admissions: AdmissionChain,
}

/// A refused membership change: the only type for that, from the rule that refuses to the
/// client that asked. The text is for an operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Another member has that name, and is alive or may be.
    #[error("the name {name} belongs to a living member (id {holder}): choose another with -name")]
    NameTaken {
        /// The name.
        name: String,
        /// The id of the member that has it.
        holder: MemberId,
    },
    /// Another member has that peer address.
    #[error(
        "{name} cannot use the peer address {peer_url}: it belongs to the member {holder} (if this host replaces \
         it, run etcdctl member remove {holder} on another member, or start with -name {holder})"
    )]
    AddressTaken {
        /// The name of the member that asks.
        name: String,
        /// The address.
        peer_url: String,
        /// The name of the member that has it.
        holder: String,
    },
    /// The data directory of the member that asks belongs to another cluster.
    #[error("this is cluster {ours}, but the data directory belongs to cluster {theirs}")]
    ForeignCluster {
        /// This cluster.
        ours: ClusterId,
        /// The cluster recorded in that data directory.
        theirs: ClusterId,
    },
    /// The host that asks has not proved that it may join.
    #[error("{}: {HOW_TO_PROVE}", describe_unproved(*.has_secret))]
    Unproved {
        /// Whether it showed a secret, though not one of this cluster.
        has_secret: bool,
    },
    /// The host needs no secret to join, but has one that the cluster does not have.
    #[error("{OTHER_SECRET}")]
    OtherSecret,
    /// The member with the id of the one that asks has another key.
    #[error("the member {0} has another key: start with an empty data directory")]
    OtherKey(MemberId),
    /// The leader does not find the host that asks at its peer URL.
    #[error(
        "the leader does not reach this host at its peer address {peer_url}: {reason} (set -peer-addr to an \
         address that the other members can reach)"
    )]
    NotReached {
        /// The URL.
        peer_url: String,
        /// The leader's dial error.
        reason: String,
    },
    /// The member with this id was removed: it can only join again with a new id.
    #[error(
        "the member of this data directory was removed from the cluster: start with an empty \
         data directory, or with -force"
    )]
    Removed,
    /// The cluster has as many members as it is set to have; these are its members.
    #[error("the cluster is full: it has {} members, and its activeSize is {}", .0.members.len(), .0.settings.active_size())]
    Full(Box<MemberList>),
    /// The dead member that has the same name or peer address cannot be removed without loss of the quorum.
    #[error("the dead member {name} cannot be replaced now: {loss}")]
    CannotReplace {
        /// The name.
        name: String,
        /// The loss that its removal would cause.
        loss: QuorumLoss,
    },
    /// The member cannot be removed without loss of the quorum.
    #[error("the member cannot be removed: {0}")]
    CannotRemove(QuorumLoss),
    /// The leader is to be removed, and no other voter could take over leadership.
    #[error("the leader cannot be removed: no other voter took over leadership in time")]
    NoSuccessor,
    /// No member has that name or id.
    #[error("there is no such member")]
    UnknownMember,
    /// The member that asks speaks another version of the peer protocol.
    #[error(
        "the cluster speaks version {ours} of the peer protocol, this member speaks version {theirs}"
    )]
    Version {
        /// The version of this cluster.
        ours: u64,
        /// The version of the member that asks.
        theirs: u64,
    },
    /// The request itself is not valid, and why.
    #[error("the request is not valid: {0}")]
    Invalid(String),
    /// The member that was asked is not the leader.
    #[error("{}", describe_leader(.leader.as_deref()))]
    NotLeader {
        /// The leader's peer URL, if that is known.
        leader: Option<String>,
    },
    /// Too many changes wait at the leader.
    #[error("too many membership changes are pending")]
    Busy,
    /// Leadership was lost before the change was committed; it may still be committed.
    #[error("leadership changed before the change was committed; it may still be committed")]
    LeadershipLost,
    /// The change cannot be made at present, and why.
    #[error("{0}")]
    Unavailable(String),
    /// Another member refused, and this is all that its answer says.
    #[error("{message}")]
    Reported {
        /// The kind of refusal.
        kind: RefusalKind,
        /// Its text.
        message: String,
    },
}

/// The category of a refusal: all that an HTTP status can carry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalKind {
    /// The request is not valid.
    Invalid,
    /// The cluster is full.
    Full,
    /// There is no such member.
    UnknownMember,
    /// The change is in conflict with the members as they are.
    Conflict,
    /// The member was removed.
    Removed,
    /// The host has not proved that it may join.
    Unproved,
    /// The member belongs to another cluster.
    ForeignCluster,
    /// Another member decides, and is named.
    NotLeader,
    /// It cannot be decided or done at present.
    Unavailable,
}

impl Refusal {
    /// Returns a refusal of the kind [`RefusalKind::Conflict`] with this text.
    pub fn conflict(message: impl Into<String>) -> Self {
        Self::Reported {
            kind: RefusalKind::Conflict,
            message: message.into(),
        }
    }

    /// Returns the refusal of a host that has neither `-tls managed` nor `-tls off`, in a cluster with managed TLS.
    pub fn lacks_tls_mode() -> Self {
        Self::conflict(
            "this cluster uses managed TLS: start this member with -tls managed and the cluster's secret, or with -tls \
             off to serve hosts that are not enrolled",
        )
    }

    /// Returns the refusal of a member that does not serve yet, because its data is of an old cluster version.
    pub fn migrating() -> Self {
        Self::Unavailable("this member is migrating its data; try again".to_owned())
    }

    /// Replaces advice that does not apply at a member with `-tls managed`, where only the secret is a proof.
    pub fn for_managed_tls(self) -> Self {
        let Self::Unproved { has_secret } = self else {
            return self;
        };
        Self::Reported {
            kind: RefusalKind::Unproved,
            message: format!("{}: {HOW_TO_PROVE_MANAGED}", describe_unproved(has_secret)),
        }
    }

    /// Returns its category.
    pub fn kind(&self) -> RefusalKind {
        match self {
            Self::NameTaken { .. }
            | Self::AddressTaken { .. }
            | Self::OtherKey(_)
            | Self::CannotRemove(_)
            | Self::NoSuccessor => RefusalKind::Conflict,
            Self::ForeignCluster { .. } => RefusalKind::ForeignCluster,
            Self::Removed => RefusalKind::Removed,
            Self::Unproved { .. } | Self::OtherSecret => RefusalKind::Unproved,
            Self::Full(_) => RefusalKind::Full,
            Self::UnknownMember => RefusalKind::UnknownMember,
            Self::Version { .. } | Self::Invalid(_) => RefusalKind::Invalid,
            Self::NotLeader { leader: Some(_) } => RefusalKind::NotLeader,
            Self::NotLeader { leader: None }
            | Self::CannotReplace { .. }
            | Self::NotReached { .. }
            | Self::Busy
            | Self::LeadershipLost
            | Self::Unavailable(_) => RefusalKind::Unavailable,
            Self::Reported { kind, .. } => *kind,
        }
    }

    /// Whether the same request may succeed later, at this member or at the leader.
    pub fn is_temporary(&self) -> bool {
        matches!(
            self.kind(),
            RefusalKind::NotLeader | RefusalKind::Unavailable
        )
    }
}

fn describe_unproved(has_secret: bool) -> &'static str {
    if has_secret {
        "the secret of this host is not one of the cluster's"
    } else {
        "this host has not proved that it may join the cluster"
    }
}

fn describe_leader(url: Option<&str>) -> String {
    url.map_or("no leader is known".to_owned(), |url| {
        format!("not the leader, which is at {url}")
    })
}
