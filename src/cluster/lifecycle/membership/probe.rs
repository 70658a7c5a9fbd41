//! Probes of peer ports that change nothing: which cluster is at an address, and whether it would admit this host.

use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use oxetcd_base::cluster::{
    Address, AdmissionChain, ClusterId, MemberKey, MemberSpec, RefusalKind,
};
use oxetcd_replication::transport::{DialError, Link, Local, Purpose, dial};
use oxetcd_replication::wal::{draw_member, random_bytes};
use oxetcd_system::host::Failure;

use super::access::PeerAccess;
use super::client::{Applicant, JoinFailure, RetryPolicy, request_admission};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of the host at a peer address.
#[derive(Debug, PartialEq, Eq)]
pub enum PeerState {
    /// A member of this cluster.
    Member(ClusterId),
    /// A standby of some cluster.
    Standby,
    /// A host without data that waits for a cluster.
    Waiting,
    /// The probing host itself, possibly under another name.
    Own,
    /// No usable response, with the reason. A stopped member looks like this too.
    Unknown(String),
}

/// Returns the state of the host at `address`.
pub async fn probe(local: &Local, address: &Address) -> PeerState {
    probe_with_link(local, address).await.0
}

/// Returns the state of the host at `address`, and the link of the address check if the host has accepted it.
pub(crate) async fn probe_with_link(local: &Local, address: &Address) -> (PeerState, Option<Link>) {
    // A member refuses callers that name another cluster.
    let local = Local {
        cluster: None,
        ..local.clone()
    };
    let dialled = dial(&local, None, address, Purpose::AddressCheck).await;
    let state = match &dialled {
        Ok(link) if link.listener.key == local.key.public() => PeerState::Own,
        Ok(link) => link
            .listener
            .cluster
            .map_or(PeerState::Waiting, PeerState::Member),
        Err(DialError::Standby(_)) => PeerState::Standby,
        Err(error) => PeerState::Unknown(error.to_string()),
    };
    (state, dialled.ok())
}

/// Returns whether any program accepts a connection at `address`. Blocks for some seconds if the host is silent.
pub fn is_listening(address: &Address) -> bool {
    let connect = |to| TcpStream::connect_timeout(&to, CONNECT_TIMEOUT).is_ok();
    let resolved = (address.host.as_str(), address.port).to_socket_addrs();
    resolved.is_ok_and(|mut all| all.any(connect))
}

/// Creates an identity that no port serves, so that no leader can admit it.
pub fn throwaway_identity(access: &PeerAccess, spec: &MemberSpec) -> Result<Local, Failure> {
    Ok(Local {
        cluster: None,
        id: draw_member()?,
        key: MemberKey::from_seed(random_bytes()?).ok_or("cannot generate a key")?,
        admissions: AdmissionChain::default(),
        name: spec.name.clone(),
        peer_url: spec.peer_url.clone(),
        tls: access.port.tls().clone(),
    })
}

/// The predicted outcome of a request to join.
pub enum DryRun {
    /// Both sides accept each other's proof.
    Accepted,
    /// The request would fail, also when repeated.
    Refused(JoinFailure),
    /// No member responded.
    Unreachable,
}

/// Asks `peers` to admit a throwaway identity. The request passes the checks of proofs, name and address, and then fails
/// when the leader dials back.
pub async fn dry_run_join(
    access: &PeerAccess,
    spec: &MemberSpec,
    peers: &[Address],
) -> Result<DryRun, Failure> {
    let applicant = Applicant {
        local: throwaway_identity(access, spec)?,
        client_url: spec.client_url.clone(),
        succession: None,
        known: Vec::new(),
    };
    Ok(
        match request_admission(access, peers, &applicant, RetryPolicy::ONCE).await {
            Ok(_)
            | Err(JoinFailure::Unavailable {
                has_cluster: true, ..
            }) => DryRun::Accepted,
            Err(JoinFailure::Unavailable { .. }) => DryRun::Unreachable,
            Err(JoinFailure::Refused { refusal, .. }) if refusal.kind() == RefusalKind::Full => {
                DryRun::Accepted
            }
            Err(failure) => DryRun::Refused(failure),
        },
    )
}
