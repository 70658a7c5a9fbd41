//! Succession of a damaged member by a new identity: it signs the new id and key with its old key,
//! which is all that the new one needs to be admitted.

use data_encoding::HEXLOWER;

use super::key::{self, MemberKey, PublicKey, Signature};
use super::{ClusterId, MemberId};

/// The domain separation label of these signatures.
const LABEL: &[u8] = b"oxetcd succession 1";

/// The signature by which a member hands its place to another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Succession {
    /// The member that leaves.
    pub old: MemberId,
    /// Its signature of the cluster, its own id, and the id and the key of its successor.
    pub signature: Signature,
}

impl Succession {
    /// Sign for the member `old`, which has `key`.
    pub fn sign(
        cluster: ClusterId,
        (old, key): (MemberId, &MemberKey),
        successor: (MemberId, PublicKey),
    ) -> Self {
        let signature = key.sign(&statement(cluster, old, successor));
        Self { old, signature }
    }

    /// The signature in hex.
    pub fn signature_hex(&self) -> String {
        HEXLOWER.encode(&self.signature)
    }

    /// Whether the holder of `key`, which is that of the member that leaves, signed for `successor`.
    pub fn verifies(
        &self,
        cluster: ClusterId,
        key: &PublicKey,
        successor: (MemberId, PublicKey),
    ) -> bool {
        key.verifies(&statement(cluster, self.old, successor), &self.signature)
    }
}

fn statement(cluster: ClusterId, old: MemberId, (id, key): (MemberId, PublicKey)) -> Vec<u8> {
    key::statement(LABEL, cluster, &[old, id], &key)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(number: u8) -> (MemberId, MemberKey) {
        let id = MemberId::new(number.into()).expect("not zero");
        (id, MemberKey::from_seed([number; 32]).expect("a key"))
    }

    #[test]
    fn a_succession_is_valid_for_one_cluster_and_one_successor() {
        let ((old, key), (new, new_key), (other, other_key)) = (member(1), member(2), member(3));
        let [here, elsewhere] = [7, 8].map(|id| ClusterId::new(id).expect("not zero"));
        let successor = (new, new_key.public());
        let signed = Succession::sign(here, (old, &key), successor);
        assert!(signed.verifies(here, &key.public(), successor));
        assert!(!signed.verifies(elsewhere, &key.public(), successor));
        assert!(!signed.verifies(here, &other_key.public(), successor));
        assert!(!signed.verifies(here, &key.public(), (new, other_key.public())));
        assert!(!signed.verifies(here, &key.public(), (other, new_key.public())));
        let of_another = Succession {
            old: other,
            ..signed
        };
        assert!(!of_another.verifies(here, &key.public(), successor));
    }
}
