//! The server side of joining: requests of other hosts, and this member's own name and addresses. The rule that
//! decides is [`admit`](oxetcd_base::cluster::admit), which the leader's driver runs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{info, warn};

use oxetcd_base::cluster::{
    Address, ClusterId, JoinAnswer, JoinRequest, Member, MemberId, MemberList, Refusal,
    RefusalKind, Succession, peer_address,
};
use oxetcd_replication::consensus::{ClusterChange, Handle, Role};
use oxetcd_replication::transport::timeouts::scaled;
use oxetcd_replication::transport::{KnownMembers, Local};
use oxetcd_system::host::memory_limit;
use oxetcd_system::net::staggered_race;

use super::admission_policy::Conditions;
use super::client::ask_leader;
use super::requests::AdminRequest;
use super::version;

/// The time between two attempts to record this member's addresses.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(500);

/// The time that a request waits for a member of the same name to become unreachable: longer than the two election timeouts
/// which that takes with the usual settings, also on a busy host, and shorter than the host waits for the response.
const NAME_CONFLICT_TIMEOUT: Duration = Duration::from_secs(8);

/// The interval between two attempts during that time.
const NAME_CONFLICT_INTERVAL: Duration = Duration::from_millis(200);

/// The membership of this member's cluster.
#[derive(Clone)]
pub struct Membership {
    pub(super) cluster: ClusterId,
    pub(super) handle: Handle,
    pub(super) local: Arc<Local>,
    /// The members with the addresses at which they are now.
    known: Arc<KnownMembers>,
    /// The JSON of this host's state in the takeover from etcd, if it came from there.
    pub takeover: Option<watch::Receiver<Bytes>>,
}

impl Membership {
    /// Creates the membership of `cluster` for its member `local`, whose driver is `handle` and whose peers are `known`.
    pub fn new(cluster: ClusterId, handle: Handle, local: Local, known: Arc<KnownMembers>) -> Self {
        Self {
            cluster,
            handle,
            local: Arc::new(local),
            known,
            takeover: None,
        }
    }

    /// Admits a host that may join, if this member leads; returns once that is applied here. Before the host counts, it
    /// must respond at its peer URL with the same key.
    ///
    /// # Errors
    ///
    /// The errors of [`Handle::change_cluster`], and [`Refusal::NotReached`]. For the name of a reachable member only after it has had
    /// the time to become unreachable.
    pub async fn join(&self, member: Member) -> Result<JoinAnswer, Refusal> {
        let request = JoinRequest {
            member,
            cluster: Some(self.cluster),
        };
        // Checked first, so that the leader does not dial a host that it would refuse.
        self.decide(ClusterChange::MayJoin(request.clone())).await?;
        let join = self.decide(ClusterChange::Join(request.clone()));
        version::admit_if_supported(&self.handle, &self.local, &request.member, join).await?;
        Ok(self.answer(&request.member))
    }

    /// Checks that a new member with `memory` bytes can hold the store.
    ///
    /// # Errors
    ///
    /// A refusal of the kind [`RefusalKind::Conflict`], unless the host would get no seat for another reason either.
    pub(super) async fn check_memory(&self, member: &Member, memory: u64) -> Result<(), Refusal> {
        let (bytes, is_forming) = {
            let store = &self.handle.applied().store;
            // Count the old versions and the history of changes too, because the host's first snapshot has them.
            let overhead = store.count_index_bytes() + store.count_audit_bytes();
            (store.size().bytes + overhead, store.is_forming())
        };

        // Accept a host of about this member's size, so that a cluster with too large a store can replace its members.
        let is_alike = memory_limit::read().is_some_and(|own| memory >= own - own / 16);
        if is_forming || is_alike || bytes as u64 <= memory_limit::largest_store(memory) {
            return Ok(());
        }

        // Let the leader's other refusals come first, so that the host can stand by in a full cluster.
        let request = JoinRequest {
            member: member.clone(),
            cluster: Some(self.cluster),
        };
        self.decide(ClusterChange::MayJoin(request)).await?;
        Err(Refusal::conflict(format!(
            "the {} MiB of memory of {} cannot hold the store of {} MiB: add memory to the host or cgroup, or delete keys and compact",
            memory >> 20,
            member.name,
            bytes >> 20
        )))
    }

    /// Returns the response to a member that was admitted.
    pub(super) fn answer(&self, member: &Member) -> JoinAnswer {
        let admitted = (member.id, member.key);
        let Local {
            id,
            key,
            admissions,
            ..
        } = &*self.local;
        let mut members = self.member_list().members;
        // The record may still have the address that this member had before its last start.
        for member in &mut members {
            if member.id == self.local.id {
                member.peer_url.clone_from(&self.local.peer_url);
            }
        }
        JoinAnswer {
            cluster: self.cluster,
            members,
            admissions: admissions.admit(self.cluster, (*id, key), admitted),
        }
    }

    /// Returns whether a host needs no other proof to join: it is a member already, or the member of that name has signed
    /// for it as its successor.
    pub(super) fn is_authorized(&self, asking: &Member, succession: Option<&Succession>) -> bool {
        let successor = (asking.id, asking.key);
        let is_successor = |old: &Member, succession: &Succession| {
            succession.old == old.id
                && old.name == asking.name
                && succession.verifies(self.cluster, &old.key, successor)
        };
        let applied = self.handle.applied();
        applied.store.members().any(|member| {
            (member.id, member.key) == successor
                || succession.is_some_and(|succession| is_successor(member, succession))
        })
    }

    /// Checks that the others keep the quorum while a member stops to be replaced, if this member leads.
    ///
    /// # Errors
    ///
    /// [`Refusal::CannotRemove`], and those of [`Handle::change`].
    pub(super) async fn check_absence(&self, id: MemberId) -> Result<(), Refusal> {
        self.handle.change_cluster(ClusterChange::MayStop(id)).await
    }

    pub(super) async fn decide(&self, change: ClusterChange) -> Result<(), Refusal> {
        let started = Instant::now();
        loop {
            let Err(refusal) = self.handle.change_cluster(change.clone()).await else {
                return Ok(());
            };
            // The member of that name may have failed too recently for the leader to detect it.
            let may_be_over = matches!(refusal, Refusal::NameTaken { .. });
            if !may_be_over || started.elapsed() >= scaled(NAME_CONFLICT_TIMEOUT) {
                return Err(refusal);
            }
            sleep(NAME_CONFLICT_INTERVAL).await;
        }
    }

    /// Returns the state that decides which proofs count, as far as this member has applied the log.
    pub(super) fn conditions(&self) -> Conditions<'_> {
        let store = &self.handle.applied().store;
        Conditions {
            own_url: &self.local.peer_url,
            has_access_control: store.access().enabled,
            is_etcd3: store.is_etcd3(),
        }
    }

    /// Returns the members of the cluster, as far as this member has applied the log.
    pub fn member_list(&self) -> MemberList {
        let applied = self.handle.applied();
        MemberList {
            cluster: self.cluster,
            members: applied.store.members().cloned().collect(),
            leader: applied.raft_status.leader,
            settings: applied.settings(),
            has_vacancy: applied.metrics.has_vacancy(),
        }
    }

    /// Records this member's name and addresses in the cluster, if they have changed.
    ///
    /// # Errors
    ///
    /// A refusal of the kind [`RefusalKind::Conflict`]: another member has the name or the peer address.
    pub async fn announce(self, member: Member) -> Result<(), Refusal> {
        // Checked as early as possible, so that a later `member update` is not undone.
        let is_unchanged = async {
            self.handle.barrier().await.is_ok()
                && self.handle.applied().store.member(member.id) == Some(&member)
        };
        tokio::select! {
            true = is_unchanged => Ok(()),
            recorded = self.record(&member) => recorded,
        }
    }

    async fn record(&self, member: &Member) -> Result<(), Refusal> {
        let mut last_reason = String::new();
        loop {
            sleep(ANNOUNCE_INTERVAL).await;
            let list = self.member_list();
            // Without a record, the leader's snapshot has not been applied yet.
            let Some(recorded) = list.members.iter().find(|other| other.id == member.id) else {
                continue;
            };
            if recorded == member {
                return Ok(());
            }
            let reason = match self.send_announcement(&list, member).await {
                Ok(()) => {
                    info!(
                        client_url = member.client_url,
                        peer_url = member.peer_url,
                        "new addresses recorded"
                    );
                    continue;
                }
                Err(refusal) => match refusal.kind() {
                    RefusalKind::Removed => return Ok(()),
                    RefusalKind::Invalid | RefusalKind::Conflict => return Err(refusal),
                    RefusalKind::Full
                    | RefusalKind::Unproved
                    | RefusalKind::UnknownMember
                    | RefusalKind::ForeignCluster
                    | RefusalKind::NotLeader
                    | RefusalKind::Unavailable => refusal.to_string(),
                },
            };
            if reason != last_reason {
                warn!(reason, "new addresses not recorded yet");
                last_reason = reason;
            }
        }
    }

    /// Asks the leader whether the others keep the quorum without this member, which does not lead.
    ///
    /// # Errors
    ///
    /// [`Refusal::CannotRemove`] as reported by the leader; [`Refusal::Unavailable`] without one.
    pub async fn may_stop(&self) -> Result<(), Refusal> {
        self.ask_any(&self.member_list(), self.local.id, AdminRequest::MayStop)
            .await
    }

    /// Sends the member's name and addresses to the leader, which may be this member.
    async fn send_announcement(&self, list: &MemberList, member: &Member) -> Result<(), Refusal> {
        if self.handle.applied().raft_status.role == Role::Leader {
            return self.join(member.clone()).await.map(|_| ());
        }
        let request = AdminRequest::Announce(member.client_url.clone());
        self.ask_any(list, member.id, request).await
    }

    /// Sends a request of the member `own` to the leader. A member that moved may not know the leader, which cannot reach
    /// it; so it asks all others.
    async fn ask_any(
        &self,
        list: &MemberList,
        own: MemberId,
        request: AdminRequest,
    ) -> Result<(), Refusal> {
        let current = self.known.members().borrow().clone();
        let locate = |other: &Member| {
            let moved = current.iter().find(|member| member.id == other.id);
            moved.unwrap_or(other).clone()
        };
        let others = list.contacts().into_iter();
        let others = others.filter(|other| other.id != own).map(locate);
        let others: Vec<(Address, Member)> = others
            .filter_map(|other| Some((peer_address(&other.peer_url).ok()?, other)))
            .collect();
        let addresses: Vec<Address> = others.iter().map(|(address, _)| address.clone()).collect();
        let responses = staggered_race(&addresses, |address| {
            let other = others.iter().find(|(known, _)| *known == address);
            let other = other.map(|(_, other)| other.clone());
            let (local, request) = (self.local.clone(), request.clone());
            let members: Vec<Member> = others.iter().map(|(_, other)| other.clone()).collect();
            async move {
                let nobody = || Refusal::NotLeader { leader: None };
                let response = ask_leader(&local, &other.ok_or_else(nobody)?, &request).await;
                let response = match response {
                    Err(Refusal::NotLeader { leader: Some(url) }) => {
                        ask_leader_at(&local, members, &url, &request).await
                    }
                    response => response,
                };
                match response {
                    Ok(_) => Ok(Ok(())),
                    Err(refusal) if refusal.is_temporary() => Err(refusal),
                    Err(refusal) => Ok(Err(refusal)),
                }
            }
        });
        responses.await.unwrap_or_else(|refusals| {
            let last = refusals.into_iter().next_back();
            Err(last.unwrap_or(Refusal::NotLeader { leader: None }))
        })
    }
}

/// Asks the leader at the peer URL that another member names. The leader may have moved too, so it may be any of
/// `members`; each accepts only what is meant for it.
async fn ask_leader_at(
    local: &Local,
    members: Vec<Member>,
    url: &str,
    request: &AdminRequest,
) -> Result<Bytes, Refusal> {
    let mut refused = Refusal::NotLeader { leader: None };
    for member in members {
        let moved = Member {
            peer_url: url.to_owned(),
            ..member
        };
        match ask_leader(local, &moved, request).await {
            Err(refusal) if refusal.is_temporary() => refused = refusal,
            response => return response,
        }
    }
    Err(refused)
}
