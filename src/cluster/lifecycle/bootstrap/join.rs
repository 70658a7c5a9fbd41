//! Joining a cluster: asking peers for a slot, and becoming a member or a standby.

use tracing::info;

use oxetcd_base::cluster::{Address, ClusterId, MemberSpec, Refusal};
use oxetcd_replication::transport::Local;
use oxetcd_replication::wal::{DataDir, Founding};
use oxetcd_store::HistoryLimits;
use oxetcd_system::host::Failure;

use super::local::{
    Contacts, PreparedMember, PreparedStandby, Started, get_or_create_id, keep_token,
};
use crate::membership::client::{Applicant, JoinFailure, RetryPolicy, join};
use crate::membership::known_members;

/// The outcome of a request to join a cluster.
pub enum SeatRequest {
    /// The member was admitted.
    Admitted(Box<PreparedMember>),
    /// It was not; its data directory comes back.
    Failed(Box<DataDir>, JoinFailure),
}

/// Ask peers for a slot in a cluster, which is `cluster` if that is known.
///
/// # Errors
///
/// [`Failure`]: the data directory cannot be read or written.
pub async fn request_seat(
    mut directory: DataDir,
    spec: MemberSpec,
    cluster: Option<ClusterId>,
    contacts: &Contacts,
    retry: RetryPolicy,
    limits: HistoryLimits,
) -> Result<SeatRequest, Failure> {
    get_or_create_id(&mut directory, &spec.name, Founding::Peers)?;
    keep_token(&mut directory, &contacts.access)?;
    let local = contacts.access.identify(&directory, &spec)?;
    let applicant = Applicant {
        local: Local {
            cluster: local.cluster.or(cluster),
            ..local
        },
        client_url: spec.client_url.clone(),
        succession: directory.sign_for_set_aside(),
        known: known_members(&directory)?.unwrap_or_default(),
    };
    Ok(
        match join(&contacts.access, &contacts.peers, &applicant, retry).await {
            Ok(answer) => {
                let member = PreparedMember::admitted(directory, spec, answer, limits)?;
                SeatRequest::Admitted(Box::new(member))
            }
            Err(failure) => SeatRequest::Failed(Box::new(directory), failure),
        },
    )
}

/// The outcome of an attempt to join.
pub(super) enum JoinAttempt {
    Started(Started),
    /// Neither a member nor a standby; its data directory comes back.
    Failed(Box<DataDir>, JoinFailure),
}

/// Ask peers for a slot in their cluster. Where the cluster is full, become a standby; where the id was removed, ask
/// again with a new one.
///
/// # Errors
///
/// [`Failure`]: the data directory cannot be read or written, or `-tls` does not suit the cluster.
pub(super) async fn try_to_join(
    mut directory: DataDir,
    spec: MemberSpec,
    contacts: Contacts,
    retry: RetryPolicy,
    limits: HistoryLimits,
) -> Result<JoinAttempt, Failure> {
    loop {
        let cluster = directory.identity().and_then(|identity| identity.cluster);
        let asked = request_seat(directory, spec.clone(), cluster, &contacts, retry, limits);
        let (back, failure) = match asked.await? {
            SeatRequest::Admitted(member) => {
                return Ok(JoinAttempt::Started(Started::Member(member)));
            }
            SeatRequest::Failed(directory, failure) => (*directory, failure),
        };
        directory = back;
        match failure.refusal() {
            Some(Refusal::Full(list)) => {
                let list = *list.clone();
                let standby = PreparedStandby::new(directory, spec, list, contacts, limits)?;
                return Ok(JoinAttempt::Started(Started::Standby(Box::new(standby))));
            }
            Some(Refusal::Removed) => {
                info!("removed from the cluster before; joining with a new id");
                directory.retire_member()?;
            }
            Some(refusal) if *refusal == Refusal::lacks_tls_mode() => {
                return Err(Failure::Options(refusal.to_string()));
            }
            Some(_) | None => return Ok(JoinAttempt::Failed(Box::new(directory), failure)),
        }
    }
}

/// The same, where it is an error that no peer admits the member.
///
/// # Errors
///
/// [`Failure::Other`] with the text of the [`JoinFailure`], or as for [`try_to_join`].
pub(super) async fn join_or_stand_by(
    directory: DataDir,
    spec: MemberSpec,
    contacts: Contacts,
    retry: RetryPolicy,
    limits: HistoryLimits,
) -> Result<Started, Failure> {
    let peers: Vec<String> = contacts.peers.iter().map(Address::to_string).collect();
    info!(name = %spec.name, peers = %peers.join(","), "joining a cluster");
    match try_to_join(directory, spec, contacts, retry, limits).await? {
        JoinAttempt::Started(started) => Ok(started),
        JoinAttempt::Failed(_, failure) => Err(failure.to_string().into()),
    }
}
