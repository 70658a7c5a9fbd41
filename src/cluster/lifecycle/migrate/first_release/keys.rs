//! Keys for migrated members. The store lists every member's public key, so all members derive them from one secret.

use ring::hmac;
use tracing::warn;

use oxetcd_base::cluster::{AdmissionChain, ClusterId, Member, MemberId, MemberKey, peer_address};
use oxetcd_replication::wal::{Identity, random_bytes};
use oxetcd_system::host::Failure;

use super::Migration;

/// The source of all member keys of a cluster.
pub(super) struct Keys(hmac::Key);

impl Keys {
    /// Returns keys that no other host can derive.
    pub(super) fn random() -> Result<Self, Failure> {
        Ok(Self(hmac::Key::new(
            hmac::HMAC_SHA256,
            &random_bytes::<32>()?,
        )))
    }

    /// Derives the keys of a cluster. This must never change: its members may be migrated by different releases.
    fn derive(cluster: ClusterId, secret: &str) -> Self {
        let material = format!("oxetcd migrated keys 1 {:016x} {secret}", cluster.get());
        Self(hmac::Key::new(hmac::HMAC_SHA256, material.as_bytes()))
    }

    /// Returns the key of a member.
    pub(super) fn of(&self, id: MemberId) -> MemberKey {
        let mut seed = [0; MemberKey::SEED_BYTES];
        seed.copy_from_slice(hmac::sign(&self.0, &id.get().to_le_bytes()).as_ref());
        MemberKey::from_seed(seed).expect("any 32 bytes are an Ed25519 seed")
    }

    /// Returns a chain through all other members, so that one whose log ends before this member joined accepts it.
    pub(super) fn admissions(&self, own: &Identity, members: &[Member]) -> AdmissionChain {
        let mut chain = AdmissionChain::default();
        let Some(cluster) = own.cluster else {
            return chain;
        };
        let others = members
            .iter()
            .map(|member| member.id)
            .filter(|id| *id != own.id);
        for (by, admitted) in others.clone().zip(others.skip(1).chain([own.id])) {
            chain = chain.admit(
                cluster,
                (by, &self.of(by)),
                (admitted, self.of(admitted).public()),
            );
        }
        chain
    }
}

impl Migration<'_> {
    /// Returns the keys of a cluster of several members.
    pub(super) fn shared_keys(
        &self,
        cluster: ClusterId,
        members: &[Member],
    ) -> Result<Keys, Failure> {
        if let Some(secret) = self.access.secrets.current().first() {
            return Ok(Keys::derive(cluster, &secret.to_hex()));
        }
        if self.config.force || self.config.force_new_cluster {
            // This host leaves the others.
            return Keys::random();
        }
        let urls = members.iter().map(|member| member.peer_url.as_str());
        let is_loopback = |url| peer_address(url).is_ok_and(|address| address.is_loopback());
        if urls.chain([self.peer_url]).all(is_loopback) {
            warn!(
                "migrating without -peer-secret-file: local users can compute the member keys; replace each member \
                 before you rely on access control or leave loopback"
            );
            return Ok(Keys::derive(cluster, ""));
        }
        Err(Failure::Options(format!(
            "{} was written by an earlier release, and its migration needs the peer secret. Nothing was changed. Run \
             'etcdctl secret new' once, and give that same secret to every member and standby, as -peer-secret-file or \
             /etc/credstore/etcd.peer-secret",
            self.disk.root().display()
        )))
    }
}
