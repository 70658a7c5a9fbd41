//! Joining by a permit: finding the permit of a host, and admitting the host under the permit's id.

use oxetcd_base::cluster::{
    Address, JoinAnswer, JoinRequest, Member, MemberId, Refusal, RefusalKind,
};
use oxetcd_replication::consensus::ClusterChange;

use super::Membership;
use super::static_list::dial_back;
use super::version::admit_if_supported;

impl Membership {
    /// Returns the permit at one of whose addresses `joiner` responds with its key.
    ///
    /// # Errors
    ///
    /// [`Refusal::NotReached`]: it names the address of a permit, and is not found there.
    pub(super) async fn find_permit(&self, joiner: &Member) -> Result<Option<MemberId>, Refusal> {
        let (ids, addresses): (Vec<MemberId>, Vec<Address>) = {
            let store = &self.handle.applied().store;
            let permits = store.join_permits();
            permits
                .flat_map(|permit| permit.addresses().map(|address| (permit.id, address)))
                .unzip()
        };
        let found = match dial_back(&self.local, &addresses, joiner).await {
            Err(Refusal::Unproved { .. }) => return Ok(None),
            found => found?,
        };
        let mut all = ids.into_iter().zip(&addresses);
        Ok(all.find(|(_, address)| *address == found).map(|(id, _)| id))
    }

    /// Returns the permit of a host that has no other proof.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`Membership::find_permit`], and one of the kind [`RefusalKind::Unproved`] if the host has no permit.
    pub(super) async fn require_permit(&self, joiner: &Member) -> Result<MemberId, Refusal> {
        // Without a barrier, which may need this very host.
        if let Ok(Some(permit)) = self.find_permit(joiner).await {
            return Ok(permit);
        }
        // The refusal is final, so it must not come from a member that lags.
        let is_current = self.handle.barrier().await;
        is_current.map_err(|_| Refusal::NotLeader { leader: None })?;
        let Member { name, peer_url, .. } = joiner;
        self.find_permit(joiner).await?.ok_or_else(|| Refusal::Reported {
            kind: RefusalKind::Unproved,
            message: format!(
                "no member with the peer URL {peer_url} is expected: run etcdctl member add {name} --peer-urls \
                 {peer_url} on a member's host. If the cluster still lists this host, remove that member first"
            ),
        })
    }

    /// Admits the host that was found at an address of `permit`, if this member leads. The host gets the permit's id, unless a
    /// host with another key has it: that one lost its data before it had caught up, and is replaced.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`Membership::join`] and [`check_permit`](oxetcd_base::cluster::check_permit).
    pub(super) async fn join_by_permit(
        &self,
        joiner: Member,
        permit: MemberId,
    ) -> Result<JoinAnswer, Refusal> {
        let id = {
            let store = &self.handle.applied().store;
            let is_taken = (store.member(permit)).is_some_and(|holder| holder.key != joiner.key);
            // A removed member is refused under its own id.
            if is_taken || store.is_removed(joiner.id) {
                joiner.id
            } else {
                permit
            }
        };
        let member = Member {
            id,
            ..joiner.clone()
        };
        let request = JoinRequest {
            member: member.clone(),
            cluster: Some(self.cluster),
        };
        let join = self.decide(ClusterChange::JoinByPermit(request, permit));
        admit_if_supported(&self.handle, &self.local, &joiner, join).await?;
        Ok(self.answer(&member))
    }
}
