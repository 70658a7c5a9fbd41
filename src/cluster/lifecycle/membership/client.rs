//! Requests to the members of a cluster: to join, to change the membership, and for the member list.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::{Request, Uri};
use tokio::time::sleep;
use tracing::info;

use oxetcd_base::cluster::secret::{Prover, Secret, Transcript};
use oxetcd_base::cluster::{
    Address, ClusterId, ClusterVersion, JoinAnswer, Member, MemberList, Refusal, RefusalKind,
    Succession, peer_address,
};
use oxetcd_replication::transport::http::{self, Failure};
use oxetcd_replication::transport::{DialError, Local, Purpose, ask_version, dial};
use oxetcd_system::net::tls::Connector;
use oxetcd_system::net::{names, staggered_race};

use super::access::PeerAccess;
use super::api::{self, Malformed};
use super::requests::{
    AdminRequest, JoinProofs, decode_response, encode_join, encode_memory, encode_tls_mode,
};

/// Timeout for a response to a request to join, which waits for a leader and a quorum.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for a member list.
const MEMBER_LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// Timeout for the leader's response to a forwarded request: a little longer than the leader's own.
pub(super) const FORWARD_TIMEOUT: Duration = Duration::from_secs(7);

/// The maximum number of redirects; a member that knows the leader sends one.
const REDIRECTS_MAX: usize = 4;

/// The advice for a host none of whose peers has a cluster.
const HOW_TO_FOUND: &str =
    ": -peers only joins a cluster that exists; to found one, start one member without -peers";

/// The retry policy for joining.
#[derive(Clone, Copy, Debug)]
pub struct RetryPolicy {
    /// The number of rounds through all peers (`-max-retry-attempts`); 0 for no limit, as in 0.4.
    pub attempts: u32,
    /// The time between two rounds (`-retry-interval`).
    pub interval: Duration,
}

impl RetryPolicy {
    /// One round.
    pub const ONCE: Self = Self {
        attempts: 1,
        interval: Duration::ZERO,
    };

    /// A round each second without a limit, for a cluster that is known to exist.
    pub(crate) const FOREVER: Self = Self {
        attempts: 0,
        interval: Duration::from_secs(1),
    };
}

/// A failure to join.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinFailure {
    /// The cluster refused, and asking again would not help.
    #[error("the cluster at {by} refused the member: {refusal}")]
    Refused {
        /// The peer whose cluster that is.
        by: Address,
        /// The reason.
        refusal: Refusal,
    },
    /// A peer is not a member of a cluster that can be joined.
    #[error("cannot join a cluster at {at}: {answer}")]
    NotAMember {
        /// The peer.
        at: Address,
        /// Its response.
        answer: String,
    },
    /// No peer admitted the member in any round.
    #[error("no peer admitted the member ({}){}", list_reasons(.reasons), if *.has_cluster { "" } else { HOW_TO_FOUND })]
    Unavailable {
        /// For each peer the last reason.
        reasons: Vec<(Address, String)>,
        /// Whether a peer is a member of a cluster.
        has_cluster: bool,
    },
}

impl JoinFailure {
    /// Returns the refusal of the cluster, if that is the failure.
    pub fn refusal(&self) -> Option<&Refusal> {
        match self {
            Self::Refused { refusal, .. } => Some(refusal),
            Self::NotAMember { .. } | Self::Unavailable { .. } => None,
        }
    }
}

/// A failed request for the member list.
#[derive(Debug, thiserror::Error)]
pub enum MemberListError {
    /// The member could not be reached, or sent no HTTP response.
    #[error("{0}")]
    Request(Failure),
    /// The response has this error status.
    #[error("unexpected answer with status {0}")]
    Status(u16),
    /// Its response is not a member list.
    #[error("not a valid member list: {0}")]
    Malformed(Malformed),
    /// It belongs to another cluster.
    #[error("it belongs to cluster {0}")]
    ForeignCluster(ClusterId),
}

/// No contact knows the members of the cluster; for each the reason.
#[derive(Debug, thiserror::Error)]
#[error("{}", list_reasons(.0))]
pub struct NoMemberList(Vec<(Address, MemberListError)>);

/// Returns the reason for each address, in a line.
pub fn list_reasons(reasons: &[(Address, impl fmt::Display)]) -> String {
    let reasons = reasons.iter();
    let reasons = reasons.map(|(address, reason)| format!("{}: {reason}", address.to_numeric()));
    reasons.collect::<Vec<_>>().join("; ")
}

/// A host that asks to join: its identity, and the URL of its client port.
#[derive(Clone)]
pub struct Applicant {
    /// Its identity.
    pub local: Local,
    /// The URL of its client port.
    pub client_url: String,
    /// The signature by which a member with damaged data names it as its successor.
    pub succession: Option<Succession>,
    /// The members that it knows from before: their keys prove that this is its cluster.
    pub known: Vec<Member>,
}

/// Asks `peers` to admit a host, until one of them does.
///
/// # Errors
///
/// - [`JoinFailure::Refused`]: at once, when a cluster refuses permanently.
/// - [`JoinFailure::NotAMember`]: after the round in which a peer is not a member of a cluster that can be joined,
///   and no other peer admits the host.
/// - [`JoinFailure::Unavailable`]: after the last round.
pub async fn join(
    access: &PeerAccess,
    peers: &[Address],
    applicant: &Applicant,
    retry: RetryPolicy,
) -> Result<JoinAnswer, JoinFailure> {
    // The leader checks that this host responds at its address.
    access.port.join_as(applicant.local.clone());
    request_admission(access, peers, applicant, retry).await
}

/// Sends the requests of [`join`] without serving the applicant's identity at the peer port.
pub(super) async fn request_admission(
    access: &PeerAccess,
    peers: &[Address],
    applicant: &Applicant,
    retry: RetryPolicy,
) -> Result<JoinAnswer, JoinFailure> {
    let mut round: u32 = 0;
    loop {
        let hosts = names::resolve(peers).await;
        let responses = staggered_race(&hosts, |peer| {
            ask_for_decision(access.clone(), peer, applicant.clone())
        });
        let undecided = match responses.await {
            Ok(decision) => return decision,
            Err(undecided) => undecided,
        };
        let mut not_a_member = None;
        let mut has_cluster = false;
        let mut reasons = Vec::new();
        for one in undecided {
            match one {
                Undecided::NotAMember(at, response) => {
                    reasons.push((at.clone(), response.clone()));
                    not_a_member.get_or_insert(JoinFailure::NotAMember {
                        at,
                        answer: response,
                    });
                }
                Undecided::NoCluster(at, reason) => reasons.push((at, reason)),
                Undecided::Later(at, reason) => {
                    has_cluster = true;
                    reasons.push((at, reason));
                }
            }
        }
        // Without a limit, a cluster that cannot decide yet outweighs a host that still runs another program.
        if let Some(failure) = not_a_member.filter(|_| !has_cluster || retry.attempts != 0) {
            return Err(failure);
        }
        round = round.saturating_add(1);
        if round == retry.attempts || peers.is_empty() {
            return Err(JoinFailure::Unavailable {
                reasons,
                has_cluster,
            });
        }
        for (peer, reason) in &reasons {
            info!(peer = %peer.to_numeric(), reason, "not admitted yet");
        }
        let retry_in = format!("{}s", retry.interval.as_secs_f64());
        info!(round, retry_in, "retrying to join");
        sleep(retry.interval).await;
    }
}

/// An inconclusive response, with the member that gave it: one that redirects is not at fault.
enum Undecided {
    NotAMember(Address, String),
    /// It cannot be reached, or has no cluster yet.
    NoCluster(Address, String),
    /// Its cluster cannot decide at present.
    Later(Address, String),
}

/// Asks one peer, and the members it redirects to. A permanent refusal is a decision as well.
async fn ask_for_decision(
    access: PeerAccess,
    peer: Address,
    applicant: Applicant,
) -> Result<Result<JoinAnswer, JoinFailure>, Undecided> {
    let mut to = peer.clone();
    for _ in 0..=REDIRECTS_MAX {
        let refusal = match ask_to_join(&access, &to, &applicant).await {
            Ok(response) => return Ok(Ok(response)),
            Err(JoinAttemptError::NotAMember(response)) => {
                return Err(Undecided::NotAMember(to, response));
            }
            Err(JoinAttemptError::Unreachable(reason)) if to == peer => {
                return Err(Undecided::NoCluster(to, reason));
            }
            Err(JoinAttemptError::Unreachable(reason)) => return Err(Undecided::Later(to, reason)),
            Err(JoinAttemptError::Refused(refusal)) => refusal,
        };
        if let Refusal::NotLeader {
            leader: Some(leader),
        } = &refusal
        {
            match peer_address(leader) {
                Ok(leader) => to = leader,
                Err(error) => {
                    let reason = format!("redirected to {leader}, which {error}");
                    return Err(Undecided::Later(to, reason));
                }
            }
            continue;
        }
        return match refusal.kind() {
            // This peer's cluster is another one; the next peer's may not be.
            RefusalKind::ForeignCluster => Err(Undecided::NotAMember(to, refusal.to_string())),
            RefusalKind::NotLeader | RefusalKind::Unavailable => {
                Err(Undecided::Later(to, refusal.to_string()))
            }
            RefusalKind::Invalid
            | RefusalKind::Unproved
            | RefusalKind::Full
            | RefusalKind::UnknownMember
            | RefusalKind::Conflict
            | RefusalKind::Removed => Ok(Err(JoinFailure::Refused { by: to, refusal })),
        };
    }
    Err(Undecided::Later(to, "too many redirects".to_owned()))
}

/// A failed request to one peer.
enum JoinAttemptError {
    Refused(Refusal),
    NotAMember(String),
    Unreachable(String),
}

impl From<Failure> for JoinAttemptError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Unreachable(error) => Self::Unreachable(error.to_string()),
            Failure::Answer(response) => Self::NotAMember(format!(
                "{response} (-peers takes peer addresses, with port 7001 by default)"
            )),
        }
    }
}

impl From<DialError> for JoinAttemptError {
    fn from(error: DialError) -> Self {
        match error {
            DialError::Failed(failure) => failure.into(),
            DialError::Standby(leader) => Self::Refused(Refusal::NotLeader { leader }),
            DialError::Later(reason) => Self::Unreachable(reason),
            DialError::Refused(reason) => Self::NotAMember(reason),
            DialError::Removed | DialError::IsCopy(_) | DialError::TooOld(_) => {
                Self::NotAMember(error.to_string())
            }
        }
    }
}

/// Asks one peer.
async fn ask_to_join(
    access: &PeerAccess,
    peer: &Address,
    applicant: &Applicant,
) -> Result<JoinAnswer, JoinAttemptError> {
    let secrets = access.known_secrets();
    match ask_with_proofs(access, peer, applicant, &secrets).await {
        // The cluster has none of these secrets. This host joins it all the same, and may need no proof there.
        Err(JoinAttemptError::Refused(refusal))
            if refusal.kind() == RefusalKind::Unproved && !secrets.is_empty() =>
        {
            ask_with_proofs(access, peer, applicant, &[]).await
        }
        response => response,
    }
}

/// Asks one peer with proofs of `secrets`. Its response counts only if it proves one of them too, unless this host needs no
/// such proof.
async fn ask_with_proofs(
    access: &PeerAccess,
    peer: &Address,
    applicant: &Applicant,
    secrets: &[Secret],
) -> Result<JoinAnswer, JoinAttemptError> {
    let Applicant {
        local,
        client_url,
        succession,
        known,
    } = applicant;
    let link = dial(local, None, peer, Purpose::Join).await?;
    let no_cluster = || JoinAttemptError::Unreachable("it is not a member yet".to_owned());
    let (listener, binding) = (link.listener.clone(), link.binding);
    let transcript = Transcript {
        binding: &binding,
        cluster: listener.cluster.ok_or_else(no_cluster)?,
        joiner: (local.id, local.key.public()),
        member: (listener.id, listener.key),
    };
    let supported = ask_version(local, (listener.id, listener.key), peer).await?;

    let prove = |secret: &Secret| secret.prove(Prover::Joiner, &transcript);
    let proofs = JoinProofs {
        secrets: secrets.iter().map(prove).collect(),
        succession: *succession,
    };
    let mut request = Vec::new();
    if supported >= ClusterVersion::V11
        && let Some(memory) = access.memory
    {
        request = encode_memory(memory);
    }
    request.extend(access.port.tls_mode.map(encode_tls_mode));
    request.extend(encode_join(&proofs, client_url));
    let response = link.ask(&request, JOIN_TIMEOUT).await?;
    let not_valid = || JoinAttemptError::NotAMember("not a valid answer".to_owned());
    let (response, proof) = decode_response(&response).ok_or_else(not_valid)?;
    let is_proved = |secret: &Secret| secret.verifies(&proof, Prover::Member, &transcript);
    let mut known = known.iter();
    let is_known = known.any(|member| (member.id, member.key) == (listener.id, listener.key));
    // On one host, members that were given no secret need none.
    let needs_proof = !is_known
        && (!access.secrets.current().is_empty() || access.token.is_some() && !peer.is_loopback());
    if needs_proof && !secrets.iter().any(is_proved) {
        let unproved = "it does not have the secret or the discovery token of this host; set the same \
                        -peer-secret-file on all hosts";
        let what = match response {
            Err(refusal) if refusal.kind() == RefusalKind::Unproved => refusal.to_string(),
            Ok(_) | Err(_) => unproved.to_owned(),
        };
        return Err(JoinAttemptError::NotAMember(what));
    }
    let json = response.map_err(JoinAttemptError::Refused)?;
    // A host with a permit is listed under the permit's id.
    let is_own = |member: &Member| member.id == local.id || member.key == local.key.public();
    api::decode_admission(json, is_own)
        .map_err(|error| JoinAttemptError::NotAMember(format!("not a valid answer: {error}")))
}

/// Asks a member for the member list.
///
/// # Errors
///
/// [`MemberListError`], except for [`MemberListError::ForeignCluster`].
pub(crate) async fn request_member_list(
    tls: &Connector,
    member: &Address,
) -> Result<MemberList, MemberListError> {
    let mut request = Request::new(Full::default());
    *request.uri_mut() = Uri::from_static(api::member_list_path());
    let response = http::request(tls, member, request, MEMBER_LIST_TIMEOUT).await;
    let response = response.map_err(MemberListError::Request)?;
    if !response.status.is_success() {
        return Err(MemberListError::Status(response.status.as_u16()));
    }
    api::decode_member_list(&response.body).map_err(MemberListError::Malformed)
}

/// Asks `contacts` for the member list of `cluster`. A list with a leader is preferred: a member that knows no leader
/// may be cut off from the others.
///
/// # Errors
///
/// [`NoMemberList`]: none of them has one.
pub async fn find_member_list(
    tls: &Connector,
    contacts: &[Address],
    cluster: ClusterId,
) -> Result<MemberList, NoMemberList> {
    let found = ask_for_member_list(tls, contacts, cluster).await;
    if found.is_ok() {
        return found;
    }

    // Resolve names only now, because a standby asks twice a second.
    let hosts = names::resolve(contacts).await;
    if hosts == contacts {
        return found;
    }
    ask_for_member_list(tls, &hosts, cluster).await
}

async fn ask_for_member_list(
    tls: &Connector,
    contacts: &[Address],
    cluster: ClusterId,
) -> Result<MemberList, NoMemberList> {
    let responses = staggered_race(contacts, |member| {
        request_list_with_leader(tls.clone(), member, cluster)
    });
    let others = match responses.await {
        Ok(list) => return Ok(list),
        Err(others) => others,
    };
    let (mut leaderless, mut reasons) = (None, Vec::new());
    for (member, other) in others {
        match other {
            Ok(list) => leaderless = leaderless.or(Some(*list)),
            Err(error) => reasons.push((member, error)),
        }
    }
    leaderless.ok_or(NoMemberList(reasons))
}

/// A contact's list without a leader, or its error.
type Other = (Address, Result<Box<MemberList>, MemberListError>);

async fn request_list_with_leader(
    tls: Connector,
    member: Address,
    cluster: ClusterId,
) -> Result<MemberList, Other> {
    match request_member_list(&tls, &member).await {
        Ok(list) if list.cluster != cluster => {
            let foreign = MemberListError::ForeignCluster(list.cluster);
            Err((member, Err(foreign)))
        }
        Ok(list) if list.leader().is_some() => Ok(list),
        Ok(list) => Err((member, Ok(Box::new(list)))),
        Err(error) => Err((member, Err(error))),
    }
}

/// Sends an administrative request to the leader over a link; returns the JSON of its response.
///
/// # Errors
///
/// The leader's refusal; [`Refusal::Unavailable`] where it cannot be reached or its response cannot be read.
pub(super) async fn ask_leader(
    local: &Local,
    leader: &Member,
    request: &AdminRequest,
) -> Result<Bytes, Refusal> {
    send_to_leader(local, leader, &request.encode()).await
}

/// Sends an encoded request, as [`ask_leader`] does.
pub(super) async fn send_to_leader(
    local: &Local,
    leader: &Member,
    request: &[u8],
) -> Result<Bytes, Refusal> {
    let unavailable = |error: &dyn fmt::Display| {
        Refusal::Unavailable(format!("leader {} unavailable: {error}", leader.name))
    };
    let address = peer_address(&leader.peer_url).map_err(|error| unavailable(&error))?;
    let expected = Some((leader.id, leader.key));
    let link = dial(local, expected, &address, Purpose::Administration).await;
    let link = link.map_err(|error| unavailable(&error))?;
    let response = link.ask(request, FORWARD_TIMEOUT).await;
    let response = response.map_err(|error| unavailable(&error))?;
    let (json, _) = decode_response(&response).ok_or_else(|| unavailable(&"not a valid answer"))?;
    match json {
        Ok(json) => Ok(response.slice_ref(json)),
        Err(refusal) if refusal.kind() == RefusalKind::Unavailable => Err(unavailable(&refusal)),
        Err(refusal) => Err(refusal),
    }
}

#[cfg(test)]
#[path = "client_tests.rs"]
mod tests;
