//! Runs a standby, a host for which the cluster has no free slot. A standby holds no data and
//! redirects clients to the leader. It polls the member list, and joins the cluster once a slot is
//! free.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{info, warn};

use oxetcd_base::cluster::{Address, Member, MemberList, Refusal};
use oxetcd_lifecycle::bootstrap::{
    Contacts, PreparedMember, PreparedStandby, SeatRequest, request_seat,
};
use oxetcd_lifecycle::membership::api;
use oxetcd_lifecycle::membership::client::{NoMemberList, RetryPolicy, find_member_list};
use oxetcd_replication::transport::PeerPort;
use oxetcd_replication::wal::Note;
use oxetcd_system::host::Failure;

use crate::http::{ConnectionPolicy, Endpoint, PeerPages, Port, StandbyPages};

/// The maximum interval between member list requests while no leader is known. It is short, so that clients are redirected
/// soon after an election ends.
const LEADERLESS_INTERVAL: Duration = Duration::from_millis(250);

/// The maximum interval between member list requests while a leader is known. It bounds how long clients are redirected
/// to a dead leader.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A host that redirects clients to the leader while it waits for a free slot in the cluster.
pub(crate) struct Standby {
    /// The state needed to join the cluster. `None` once the standby has been admitted.
    prepared: Option<Box<PreparedStandby>>,
    leader: watch::Sender<Option<Member>>,
    pub(super) pages: Arc<StandbyPages>,
    stop: watch::Sender<bool>,
}

/// A failure to refresh the member list.
#[derive(Debug, thiserror::Error)]
enum SyncError {
    #[error("{0}")]
    NoMemberList(NoMemberList),
    /// The member list cannot be written to the data directory.
    #[error("{0}")]
    Disk(Failure),
}

impl Standby {
    /// Creates a running standby. `stop` must be the sending half of the channel `policy.stop`.
    pub(crate) fn new(
        prepared: Box<PreparedStandby>,
        policy: ConnectionPolicy,
        stop: watch::Sender<bool>,
    ) -> Self {
        let list = &prepared.members;
        let name = prepared.spec.name.clone();
        let members = list.members.len();
        info!(name, cluster = %list.cluster, members, "standing by");

        let leader = watch::Sender::new(list.leader().cloned());
        prepared.contacts.access.port.stand_by(leader.subscribe());
        let pages = StandbyPages::new(name, list.cluster, leader.subscribe(), policy);
        Self {
            prepared: Some(prepared),
            leader,
            pages,
            stop,
        }
    }

    /// Creates a temporary standby for a host whose data is damaged. The standby redirects clients
    /// to the leader while the host rejoins as a new member. The standby itself never tries to
    /// join.
    ///
    /// `stop` must be the sending half of the channel `policy.stop`.
    pub(crate) fn of_damaged(
        name: String,
        members: &MemberList,
        port: &PeerPort,
        policy: ConnectionPolicy,
        stop: watch::Sender<bool>,
    ) -> Self {
        let leader = watch::Sender::new(members.leader().cloned());
        port.stand_by(leader.subscribe());
        let pages = StandbyPages::new(name, members.cluster, leader.subscribe(), policy);
        Self {
            prepared: None,
            leader,
            pages,
            stop,
        }
    }

    /// Subscribes to the standby's view of the current leader.
    pub(crate) fn leader(&self) -> watch::Receiver<Option<Member>> {
        self.leader.subscribe()
    }

    /// Returns the handler for the client port, which redirects most requests to the leader.
    pub(crate) fn client_endpoint(&self) -> Endpoint {
        Endpoint::Standby(Port::Client, self.pages.clone())
    }

    /// Returns the request handler for the monitoring port (`-metrics-addr`).
    pub(crate) fn monitoring_endpoint(&self) -> Endpoint {
        Endpoint::Standby(Port::Monitoring, self.pages.clone())
    }

    /// Returns the handler for the peer port. A standby has no peer endpoints, so the handler
    /// responds with 404.
    pub(crate) fn peer_endpoint(&self) -> Endpoint {
        Endpoint::Standby(Port::Peer(PeerPages::Standby), self.pages.clone())
    }

    /// Waits until the cluster has a free slot, joins it, and returns a member that is ready to
    /// start.
    ///
    /// The first attempt is delayed by the cluster's `syncInterval` setting, so that a removed
    /// member does not rejoin immediately.
    ///
    /// # Errors
    ///
    /// [`Failure`]: the data directory cannot be read or written.
    pub(crate) async fn wait_for_seat(&mut self) -> Result<PreparedMember, Failure> {
        let mut last_reason = String::new();
        let mut until_attempt = None;

        while let Some(mut standby) = self.prepared.take() {
            let mut reason = sync(&mut standby)
                .await
                .err()
                .map(|error| error.to_string());
            self.leader.send_replace(standby.members.leader().cloned());

            let interval = standby.members.settings.sync_interval();
            let mut remaining = *until_attempt.get_or_insert(interval);
            let may_join =
                remaining.is_zero() && reason.is_none() && standby.members.has_free_seat();
            if may_join {
                match try_to_join(*standby).await? {
                    Attempt::Admitted(member) => return Ok(*member),
                    Attempt::Failed(back, why) => {
                        standby = back;
                        reason = Some(why);
                        remaining = interval;
                    }
                }
            }

            // Log only when the reason changes, so that retries do not flood the log.
            let reason = reason.unwrap_or_default();
            if reason != last_reason && !reason.is_empty() {
                warn!(reason, "standby cannot reach or join the cluster");
            }
            if !reason.is_empty() || remaining.is_zero() {
                last_reason = reason;
            }

            let pause = match standby.members.leader() {
                Some(_) => interval.min(POLL_INTERVAL),
                None => interval.min(LEADERLESS_INTERVAL),
            };
            until_attempt = Some(remaining.saturating_sub(pause));
            self.prepared = Some(standby);
            sleep(pause).await;
        }
        Err("the standby was admitted to the cluster before".into())
    }

    /// Signals the standby's idle connections to close.
    pub(crate) fn end_requests(&self) {
        // Ignore a send error, which only means that there are no connections to close.
        let _ = self.stop.send(true);
    }
}

/// Fetches the current member list, and saves it in the data directory.
async fn sync(standby: &mut PreparedStandby) -> Result<(), SyncError> {
    let cluster = standby.members.cluster;

    // Try the members' URLs with this host's own scheme (HTTP or HTTPS) first, and then as they
    // were recorded. The cluster may have turned TLS on or off since the URLs were recorded.
    let tls = standby.spec.peer_url.starts_with("https://");
    let recorded = contacts(standby);
    let own_scheme = recorded.iter().map(|address| address.clone().with_tls(tls));
    let both: Vec<Address> = own_scheme.chain(recorded.iter().cloned()).collect();
    let contacts = standby.spec.list_others([], &both);

    match find_member_list(&standby.contacts.access.pages, &contacts, cluster).await {
        Ok(list) => save(standby, list),
        Err(error) => {
            // Forget the leader, because it may have changed while no member was reachable.
            standby.members.leader = None;
            Err(SyncError::NoMemberList(error))
        }
    }
}

fn save(standby: &mut PreparedStandby, list: MemberList) -> Result<(), SyncError> {
    if list != standby.members {
        // Redirect clients to the new leader even if the disk is full.
        standby.members.leader = list.leader;

        let json = api::encode_member_list(&list);
        let saved = Note::Standby.save(&standby.directory.disk(), &json);
        saved.map_err(|error| SyncError::Disk(error.into()))?;
        standby.members = list;
    }
    Ok(())
}

enum Attempt {
    Admitted(Box<PreparedMember>),
    /// The attempt to join failed. Holds the standby's state, which the next attempt reuses, and
    /// the error message.
    Failed(Box<PreparedStandby>, String),
}

async fn try_to_join(standby: PreparedStandby) -> Result<Attempt, Failure> {
    let peers = contacts(&standby);
    let PreparedStandby {
        directory,
        spec,
        mut members,
        contacts,
        limits,
    } = standby;

    let seat_contacts = Contacts {
        access: contacts.access.clone(),
        peers,
    };
    let cluster = Some(members.cluster);
    let request = request_seat(
        directory,
        spec.clone(),
        cluster,
        &seat_contacts,
        RetryPolicy::ONCE,
        limits,
    );
    let (mut directory, failure) = match request.await? {
        SeatRequest::Admitted(member) => return Ok(Attempt::Admitted(member)),
        SeatRequest::Failed(directory, failure) => (*directory, failure),
    };

    match failure.refusal() {
        Some(Refusal::Full(list)) => members = *list.clone(),
        // The cluster has removed the member id that this host used. Discard that identity, so that
        // the next attempt joins with a new id.
        Some(Refusal::Removed) => {
            directory.retire_member()?;
        }
        Some(_) | None => {}
    }

    let standby = PreparedStandby {
        directory,
        spec,
        members,
        contacts,
        limits,
    };
    Ok(Attempt::Failed(Box::new(standby), failure.to_string()))
}

/// Returns the addresses to contact: first the known members, then the configured peers.
fn contacts(standby: &PreparedStandby) -> Vec<Address> {
    let members = standby.members.contacts();
    standby.spec.list_others(members, &standby.contacts.peers)
}

#[cfg(test)]
#[path = "standby_tests.rs"]
mod tests;
