//! Signed admissions, which prove a new member to one that lags behind.
//!
//! The leader that admits a member signs the new member's id and key. The new member keeps that signature together
//! with the leader's own chain. A member that has not applied the admission yet accepts a chain that ends at a
//! member it knows; otherwise it could never be reached by the leader whose log would tell it.

use data_encoding::HEXLOWER;

use super::key::{self, MemberKey, PublicKey, Signature};
use super::{ClusterId, MemberId, hex};

/// The most admissions in a chain; the oldest are dropped. A member that lags further behind joins again.
pub(crate) const ADMISSIONS_MAX: usize = 32;

/// The domain separation label of these signatures.
const LABEL: &[u8] = b"oxetcd admission 1";

/// The signature of the member that admitted another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedAdmission {
    /// The member that signed.
    pub by: MemberId,
    /// Its key.
    pub key: PublicKey,
    /// Its signature of the cluster, and of the id and the key of the member that it admitted.
    pub signature: Signature,
}

impl SignedAdmission {
    /// The signature in hex.
    pub fn signature_hex(&self) -> String {
        HEXLOWER.encode(&self.signature)
    }

    /// Parse a signature in hex.
    pub fn parse_signature(text: &str) -> Option<Signature> {
        hex::decode(text)
    }
}

/// The admission of a member, then that of the member that signed it, and so on. A founder has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AdmissionChain(Vec<SignedAdmission>);

impl AdmissionChain {
    /// The chain with these admissions, the latest first; none if there are more than [`ADMISSIONS_MAX`].
    pub fn new(admissions: Vec<SignedAdmission>) -> Option<Self> {
        (admissions.len() <= ADMISSIONS_MAX).then_some(Self(admissions))
    }

    /// The admissions, the latest first.
    pub fn admissions(&self) -> &[SignedAdmission] {
        &self.0
    }

    /// The chain of the member `admitted`: `self` is that of the member `by`, which signs with `key`.
    #[must_use]
    pub fn admit(
        &self,
        cluster: ClusterId,
        (by, key): (MemberId, &MemberKey),
        admitted: (MemberId, PublicKey),
    ) -> Self {
        let latest = SignedAdmission {
            by,
            key: key.public(),
            signature: key.sign(&statement(cluster, admitted)),
        };
        let older = self.0.iter().take(ADMISSIONS_MAX - 1).cloned();
        Self(std::iter::once(latest).chain(older).collect())
    }

    /// Whether the chain proves that `member` was admitted to the cluster. `key_of` is the key of a member that is
    /// known, `is_removed` whether an id was removed: its signatures count no more, because the admissions that it
    /// signed came before its removal and are known by then.
    pub fn proves(
        &self,
        cluster: ClusterId,
        member: (MemberId, PublicKey),
        key_of: impl Fn(MemberId) -> Option<PublicKey>,
        is_removed: impl Fn(MemberId) -> bool,
    ) -> bool {
        let mut admitted = member;
        for admission in self.0.iter().take(ADMISSIONS_MAX) {
            let message = statement(cluster, admitted);
            if is_removed(admitted.0)
                || is_removed(admission.by)
                || !admission.key.verifies(&message, &admission.signature)
            {
                return false;
            }
            match key_of(admission.by) {
                Some(known) => return known == admission.key,
                None => admitted = (admission.by, admission.key),
            }
        }
        false
    }
}

/// Returns the bytes that the admitting member signs.
fn statement(cluster: ClusterId, (id, key): (MemberId, PublicKey)) -> Vec<u8> {
    key::statement(LABEL, cluster, &[id], &key)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(number: u8) -> (MemberId, MemberKey) {
        let id = MemberId::new(number.into()).expect("not zero");
        (id, MemberKey::from_seed([number; 32]).expect("a key"))
    }

    fn cluster(number: u64) -> ClusterId {
        ClusterId::new(number).expect("not zero")
    }

    /// Member 1 founded the cluster, and each member admitted the next one.
    fn chain_of(last: u8) -> AdmissionChain {
        (2..=last).fold(AdmissionChain::default(), |chain, number| {
            let ((by, key), (id, admitted)) = (member(number - 1), member(number));
            chain.admit(cluster(7), (by, &key), (id, admitted.public()))
        })
    }

    /// Whether member `number` is accepted by one that knows the members up to `known`.
    fn is_accepted(chain: &AdmissionChain, number: u8, known: u8, removed: u64) -> bool {
        let (id, key) = member(number);
        let key_of = |id: MemberId| {
            let number = u8::try_from(id.get()).expect("small");
            (number <= known).then(|| member(number).1.public())
        };
        chain.proves(cluster(7), (id, key.public()), key_of, |id| {
            id.get() == removed
        })
    }

    #[test]
    fn a_chain_must_end_at_a_known_member() {
        let chain = chain_of(5);
        for known in 1..5 {
            assert!(is_accepted(&chain, 5, known, 0), "{known}");
        }
        assert!(!is_accepted(&chain, 5, 0, 0), "nobody is known");
        assert!(!is_accepted(&chain, 4, 1, 0), "the chain of another member");
        assert!(!is_accepted(&AdmissionChain::default(), 5, 4, 0));
        for removed in [3, 4, 5] {
            assert!(!is_accepted(&chain, 5, 2, removed), "{removed} was removed");
        }
        let (id, key) = member(5);
        let key_of = |id: MemberId| (id.get() == 1).then(|| member(1).1.public());
        let foreign = chain.proves(cluster(8), (id, key.public()), key_of, |_| false);
        assert!(!foreign, "an admission to another cluster");
    }

    #[test]
    fn a_stranger_cannot_make_one() {
        // It signs for itself as member 1, with its own key.
        let ((id, key), (first, _)) = (member(9), member(1));
        let forged = AdmissionChain::default().admit(cluster(7), (first, &key), (id, key.public()));
        assert!(!is_accepted(&forged, 9, 1, 0));
        let mut changed = chain_of(3);
        changed.0[1].signature[5] ^= 1;
        assert!(!is_accepted(&changed, 3, 1, 0));
    }

    #[test]
    fn the_length_is_bounded() {
        let chain = chain_of(60);
        assert_eq!(chain.admissions().len(), ADMISSIONS_MAX);
        assert!(is_accepted(&chain, 60, 40, 0));
        assert!(!is_accepted(&chain, 60, 20, 0), "it lags too far behind");
        let longer = vec![chain.0[0].clone(); ADMISSIONS_MAX + 1];
        assert_eq!(AdmissionChain::new(longer), None);
    }
}
