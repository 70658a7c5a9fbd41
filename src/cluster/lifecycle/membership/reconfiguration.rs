//! `member add`, `update`, `promote` and `remove` at any member, and their form on the link to the leader.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tracing::info;

use oxetcd_base::cluster::reconfiguration::{ChangeError, MemberChange, parse_peer_urls};
use oxetcd_base::cluster::{MemberId, Permit, Refusal};
use oxetcd_replication::consensus::ClusterChange;
use oxetcd_replication::wal::draw_member;

use super::Administration;
use super::admin::Leader;

/// The kind of the administrative request, after those of [`AdminRequest`](super::requests::AdminRequest).
pub(super) const CHANGE_MEMBER: u8 = 5;

#[derive(Serialize, Deserialize)]
#[serde(tag = "change", rename_all = "lowercase")]
enum ChangeJson {
    Add {
        id: u64,
        peer_urls: Vec<String>,
        is_learner: bool,
        learners_max: u64,
    },
    Update {
        id: u64,
        peer_urls: Vec<String>,
    },
    Promote {
        id: u64,
    },
    Remove {
        id: u64,
    },
}

impl Administration {
    /// Adds a member that has not started, and returns its permit.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`Administration::change_member`].
    pub async fn add_member(
        &self,
        peer_urls: &[String],
        is_learner: bool,
        learners_max: u64,
    ) -> Result<Permit, Refusal> {
        let permit = Permit {
            id: draw_member().map_err(|error| Refusal::Unavailable(error.to_string()))?,
            name: String::new(),
            peer_urls: parse_peer_urls(peer_urls)?,
            is_learner,
        };
        self.change_member(&MemberChange::Add {
            permit: permit.clone(),
            learners_max,
        })
        .await?;
        // A single member may have been started by the package, or restored, before it got its options.
        if self.is_etcd3 && self.handle.applied().store.members().count() == 1 {
            self.handle
                .change_cluster(ClusterChange::MarkAsEtcd3)
                .await?;
        }
        Ok(permit)
    }

    /// Carries out a change; returns once it is applied here. The caller has waited for a barrier.
    ///
    /// # Errors
    ///
    /// - A refusal that has a [`ChangeError`].
    /// - One of the kind `Conflict`: the cluster is full.
    /// - [`Refusal::Unavailable`]: there was no leader that could do it in time; it may still happen.
    pub async fn change_member(&self, change: &MemberChange) -> Result<(), Refusal> {
        // A member that removes itself responds before it stops.
        let _delay = self.handle.delay_stop();
        let is_removal = if let MemberChange::Remove(id) = change {
            let members = self.handle.applied().store.listed_members();
            let member = members.iter().find(|member| member.id == *id);
            member.ok_or(ChangeError::NotFound)?;
            true
        } else {
            false
        };
        let attempt = || async {
            let changed = match self.find_leader(false)? {
                Leader::ThisMember => self.change_as_leader(change.clone()).await,
                Leader::Other(leader) => self.forward(&leader, &encode(change)).await.map(drop),
            };
            match changed {
                // An earlier attempt has removed it without a response.
                Err(refusal)
                    if is_removal && ChangeError::of(&refusal) == Some(ChangeError::NotFound) =>
                {
                    Ok(())
                }
                changed => changed,
            }
        };
        self.retry(false, attempt).await?;
        self.wait_until_applied().await;
        Ok(())
    }

    /// Carries out a change that another member has forwarded.
    pub(super) async fn handle_member_change(&self, json: &[u8]) -> Result<Bytes, Refusal> {
        let change = decode(json)?;
        let attempt = || self.change_as_leader(change.clone());
        self.retry(true, attempt).await.map(|()| Bytes::new())
    }

    async fn change_as_leader(&self, change: MemberChange) -> Result<(), Refusal> {
        let changed = self
            .handle
            .change_cluster(ClusterChange::Requested(change.clone()));
        changed.await.map_err(|refusal| {
            if !refusal.is_temporary() {
                // etcd's text may say less.
                info!(?change, reason = %refusal, "change of the members refused");
            }
            ChangeError::of(&refusal).map_or(refusal, Refusal::from)
        })?;
        info!(?change, "members changed");
        Ok(())
    }
}

fn encode(change: &MemberChange) -> Vec<u8> {
    let json = match change.clone() {
        MemberChange::Add {
            permit,
            learners_max,
        } => ChangeJson::Add {
            id: permit.id.get(),
            peer_urls: permit.peer_urls,
            is_learner: permit.is_learner,
            learners_max,
        },
        MemberChange::Update(id, peer_urls) => ChangeJson::Update {
            id: id.get(),
            peer_urls,
        },
        MemberChange::Promote(id) => ChangeJson::Promote { id: id.get() },
        MemberChange::Remove(id) => ChangeJson::Remove { id: id.get() },
    };
    // Strings and numbers always make JSON.
    [
        vec![CHANGE_MEMBER],
        serde_json::to_vec(&json).unwrap_or_default(),
    ]
    .concat()
}

fn decode(json: &[u8]) -> Result<MemberChange, Refusal> {
    let json = serde_json::from_slice(json).map_err(|error| Refusal::Invalid(error.to_string()))?;
    let to_id = |number| MemberId::new(number).ok_or(ChangeError::NotFound);
    Ok(match json {
        ChangeJson::Add {
            id,
            peer_urls,
            is_learner,
            learners_max,
        } => MemberChange::Add {
            permit: Permit {
                id: to_id(id)?,
                name: String::new(),
                peer_urls: parse_peer_urls(&peer_urls)?,
                is_learner,
            },
            learners_max,
        },
        ChangeJson::Update { id, peer_urls } => {
            MemberChange::Update(to_id(id)?, parse_peer_urls(&peer_urls)?)
        }
        ChangeJson::Promote { id } => MemberChange::Promote(to_id(id)?),
        ChangeJson::Remove { id } => MemberChange::Remove(to_id(id)?),
    })
}
