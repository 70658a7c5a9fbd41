//! Administration of the cluster: removing members and changing the settings, at any member. A member that is not
//! the leader forwards the request to the leader on a link.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use oxetcd_base::cluster::reconfiguration::MemberChange;
use oxetcd_base::cluster::{Member, MemberId, Refusal, RefusalKind, Settings};
use oxetcd_replication::consensus::{ClusterChange, Handle, Refused, Role};
use oxetcd_replication::transport::Local;
use oxetcd_replication::transport::timeouts::scaled;
use oxetcd_store::codec::encode_authored;

use super::AdmissionPolicy;
use super::client::send_to_leader;
use super::coordinator_access::CoordinatorAccess;
use super::keyring::MemberKeyring;
use super::reports::Reports;
use super::requests::AdminRequest;

/// The time that a request waits for a leader that can carry it out; a leader that is to be removed first transfers
/// leadership.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// The time between two attempts.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(50);

/// Administration of one cluster through one of its members.
#[derive(Clone)]
pub struct Administration {
    pub(crate) handle: Handle,
    pub(crate) local: Arc<Local>,
    /// Held while the settings are read, changed and written.
    settings: Arc<Mutex<()>>,
    /// Whether this member is configured with etcd 3's options.
    pub(super) is_etcd3: bool,
    /// Whether this member accepts a proof for joining that also counts with access control.
    accepts_proof: bool,
    pub reports: Arc<Reports>,
    pub(super) coordinator: Arc<CoordinatorAccess>,
    /// None without `-tls managed`.
    pub keyring: Option<MemberKeyring>,
}

/// The member that carries out a request.
pub(super) enum Leader {
    ThisMember,
    Other(Member),
}

impl Administration {
    /// Creates the administration for the member `local`, whose driver is `handle`.
    pub fn new(handle: Handle, local: Local) -> Self {
        Self {
            reports: Reports::new(handle.clone(), local.clone(), None),
            handle,
            local: Arc::new(local),
            settings: Arc::default(),
            is_etcd3: false,
            accepts_proof: true,
            coordinator: Arc::default(),
            keyring: None,
        }
    }

    /// Sets whether this member is configured with etcd 3's options.
    pub fn with_etcd3(self, is_etcd3: bool) -> Self {
        Self { is_etcd3, ..self }
    }

    /// Sets the reports that this member serves.
    pub fn with_reports(self, reports: Arc<Reports>) -> Self {
        Self { reports, ..self }
    }

    /// Sets the secrets that this member has with `-tls managed`.
    pub fn with_keyring(self, keyring: Option<MemberKeyring>) -> Self {
        Self { keyring, ..self }
    }

    /// Sets the policy by which this member admits hosts.
    pub fn with_policy(self, policy: &AdmissionPolicy) -> Self {
        Self {
            accepts_proof: policy.is_open || policy.has_proofs(),
            ..self
        }
    }

    /// Returns whether access control leaves a new host no way to join through this member.
    pub fn is_joining_blocked(&self) -> bool {
        let store = &self.handle.applied().store;
        // A cluster of etcd 3 admits the hosts of `member add`.
        store.access().enabled && !store.is_etcd3() && !self.accepts_proof
    }

    /// Removes the member called `name`; returns once that is applied here. `is_forwarded` says that another member
    /// forwarded the request.
    ///
    /// # Errors
    ///
    /// - [`Refusal::UnknownMember`]: there is no such member.
    /// - A refusal of the kind `Conflict`: the quorum would be lost, or the leader has no successor.
    /// - [`Refusal::Unavailable`]: there was no leader that could do it in time; it may still happen.
    pub async fn remove(&self, name: &str, is_forwarded: bool) -> Result<(), Refusal> {
        self.catch_up().await?;
        let id = {
            let store = &self.handle.applied().store;
            let member = store.members().find(|member| member.name == name);
            member.map(|member| member.id)
        };
        let id = id.ok_or(Refusal::UnknownMember)?;
        self.remove_member(id, is_forwarded).await
    }

    /// Removes the member with this id.
    ///
    /// # Errors
    ///
    /// The errors of [`Administration::remove`].
    pub async fn remove_id(&self, id: MemberId) -> Result<(), Refusal> {
        self.catch_up().await?;
        let member = self.find_member(id);
        if member.is_none() && self.handle.applied().store.permit(id).is_some() {
            return self.change_member(&MemberChange::Remove(id)).await;
        }
        member.ok_or(Refusal::UnknownMember)?;
        self.remove_member(id, false).await
    }

    /// Changes the settings as a JSON object says; returns all settings after the change.
    ///
    /// # Errors
    ///
    /// - [`Refusal::Invalid`]: the JSON does not change the settings, see [`Settings::with_changes`].
    /// - [`Refusal::Unavailable`]: there was no leader that could do it in time; it may still happen.
    pub async fn configure(&self, json: Bytes, is_forwarded: bool) -> Result<Settings, Refusal> {
        let attempt = || async {
            match self.find_leader(is_forwarded)? {
                Leader::ThisMember => {
                    let _alone = self.settings.lock().await;
                    if let Err(refusal) = self.catch_up().await {
                        // The barrier has waited for a leader as long as a request may.
                        return Ok(Err(refusal));
                    }
                    let settings = self.handle.applied().settings();
                    let settings = settings
                        .with_changes(&json)
                        .map_err(|error| Refusal::Invalid(error.to_string()))?;
                    self.handle
                        .change_cluster(ClusterChange::Configure(settings))
                        .await?;
                    Ok(Ok(settings))
                }
                Leader::Other(leader) => {
                    let request = AdminRequest::Configure(json.clone());
                    let response = self.forward(&leader, &request.encode()).await?;
                    Ok(Ok(Settings::parse(&response)))
                }
            }
        };
        let settings = self.retry(is_forwarded, attempt).await??;
        self.wait_until_applied().await;
        Ok(settings)
    }

    async fn remove_member(&self, id: MemberId, is_forwarded: bool) -> Result<(), Refusal> {
        let attempt = || async {
            // An earlier attempt may have removed it without a response.
            let Some(member) = self.find_member(id) else {
                return Ok(());
            };
            match self.find_leader(is_forwarded)? {
                Leader::ThisMember => self.handle.change_cluster(ClusterChange::Remove(id)).await,
                Leader::Other(leader) => {
                    let request = AdminRequest::Remove(member.name);
                    match self.forward(&leader, &request.encode()).await {
                        Err(refusal) if refusal.kind() != RefusalKind::UnknownMember => {
                            Err(refusal)
                        }
                        Ok(_) | Err(_) => Ok(()),
                    }
                }
            }
        };
        self.retry(is_forwarded, attempt).await?;
        self.wait_until_applied().await;
        Ok(())
    }

    /// Sends an operator's request to the leader, with its author.
    pub(super) async fn forward(&self, leader: &Member, request: &[u8]) -> Result<Bytes, Refusal> {
        let author = self.handle.find_recordable_author();
        let authored = author.map(|author| encode_authored(&author, request));
        send_to_leader(&self.local, leader, authored.as_deref().unwrap_or(request)).await
    }

    /// Repeats an attempt while its refusal is temporary and the time is not over. A forwarded request gets one
    /// attempt: the member that forwarded it repeats it.
    pub(super) async fn retry<T, F>(
        &self,
        is_forwarded: bool,
        attempt: impl Fn() -> F,
    ) -> Result<T, Refusal>
    where
        F: Future<Output = Result<T, Refusal>>,
    {
        let end = Instant::now() + scaled(LEADER_TIMEOUT);
        let mut may_be_proposed = false;
        loop {
            // Boxed: a link takes kilobytes, which would enlarge the future of every HTTP request.
            let refusal = match Box::pin(attempt()).await {
                Err(refusal) if refusal.is_temporary() => refusal,
                decided => return decided,
            };
            may_be_proposed |= !matches!(refusal, Refusal::NotLeader { .. } | Refusal::Busy);
            if is_forwarded || Instant::now() >= end {
                // The member that has the client adds the warning, also for the leader's refusal.
                return Err(to_unavailable(&refusal, may_be_proposed && !is_forwarded));
            }
            sleep(ATTEMPT_INTERVAL).await;
        }
    }

    pub(super) fn find_leader(&self, is_forwarded: bool) -> Result<Leader, Refusal> {
        let (role, leader) = {
            let applied = self.handle.applied();
            (applied.raft_status.role, applied.raft_status.leader)
        };
        match leader.and_then(|id| self.find_member(id)) {
            _ if role == Role::Leader => Ok(Leader::ThisMember),
            Some(leader) if is_forwarded => Err(Refusal::NotLeader {
                leader: Some(leader.peer_url),
            }),
            Some(leader) => Ok(Leader::Other(leader)),
            None => Err(Refusal::NotLeader { leader: None }),
        }
    }

    fn find_member(&self, id: MemberId) -> Option<Member> {
        self.handle.applied().store.member(id).cloned()
    }

    /// Waits until everything committed before now is applied here.
    pub(super) async fn catch_up(&self) -> Result<(), Refusal> {
        self.handle.barrier().await.map_err(|refused| {
            Refusal::Unavailable(if refused == Refused::NoLeader {
                Refusal::NotLeader { leader: None }.to_string()
            } else {
                "this member did not catch up with the leader in time".to_owned()
            })
        })
    }

    /// Waits until a change is applied here. A member that removed itself does not wait any longer.
    pub(super) async fn wait_until_applied(&self) {
        let _ = tokio::time::timeout(scaled(LEADER_TIMEOUT), self.handle.barrier()).await;
    }
}

/// Converts the last temporary refusal of a request, and warns if an attempt may have been proposed.
fn to_unavailable(refusal: &Refusal, may_be_proposed: bool) -> Refusal {
    // `LeadershipLost` has the warning in its own text.
    Refusal::Unavailable(if may_be_proposed && *refusal != Refusal::LeadershipLost {
        format!("{refusal}; the change may still happen")
    } else {
        refusal.to_string()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_depends_on_the_attempts_and_not_on_the_text() {
        let text = |refusal, may_be_proposed| to_unavailable(&refusal, may_be_proposed).to_string();
        let named = || Refusal::Unavailable("leader may still unavailable".to_owned());
        assert_eq!(
            text(named(), true),
            format!("{}; the change may still happen", named())
        );
        assert_eq!(text(named(), false), named().to_string());
        assert_eq!(
            text(Refusal::LeadershipLost, true),
            Refusal::LeadershipLost.to_string()
        );
    }
}
