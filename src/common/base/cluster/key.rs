//! The key of a member. It is the member's identity towards the others: an id, a name or an address proves nothing.

use std::fmt;
use std::sync::Arc;

use data_encoding::HEXLOWER;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};

use super::{ClusterId, MemberId, hex};

/// The number of bytes of a signature.
pub const SIGNATURE_BYTES: usize = 64;

/// A signature by a [`MemberKey`].
pub type Signature = [u8; SIGNATURE_BYTES];

/// The public half of a member's key (Ed25519).
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PublicKey([u8; PublicKey::BYTES]);

impl PublicKey {
    /// Its number of bytes.
    pub const BYTES: usize = 32;

    /// The key with these bytes.
    pub const fn new(bytes: [u8; Self::BYTES]) -> Self {
        Self(bytes)
    }

    /// Its bytes.
    pub const fn as_bytes(&self) -> &[u8; Self::BYTES] {
        &self.0
    }

    /// Parse 64 hex digits.
    pub fn parse(text: &str) -> Option<Self> {
        hex::decode(text).map(Self)
    }

    /// Whether the holder of the key signed `message`.
    pub fn verifies(&self, message: &[u8], signature: &Signature) -> bool {
        UnparsedPublicKey::new(&ED25519, &self.0)
            .verify(message, signature)
            .is_ok()
    }
}

/// 64 hex digits.
impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        HEXLOWER.encode_write(&self.0, f)
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Returns the bytes signed to vouch for a `key` in its cluster: the label of the purpose, the cluster, the members that it
/// concerns, and the key.
pub(super) fn statement(
    label: &[u8],
    cluster: ClusterId,
    members: &[MemberId],
    key: &PublicKey,
) -> Vec<u8> {
    let mut message = label.to_vec();
    message.extend_from_slice(&cluster.get().to_le_bytes());
    for member in members {
        message.extend_from_slice(&member.get().to_le_bytes());
    }
    message.extend_from_slice(key.as_bytes());
    message
}

/// The key of a member, with its private half. It is made with the data directory and never leaves it.
#[derive(Clone)]
pub struct MemberKey {
    seed: [u8; MemberKey::SEED_BYTES],
    pair: Arc<Ed25519KeyPair>,
}

impl MemberKey {
    /// The number of random bytes that a key is made from.
    pub const SEED_BYTES: usize = 32;

    /// The key that belongs to these random bytes; none only if the cryptographic library refuses them.
    pub fn from_seed(seed: [u8; Self::SEED_BYTES]) -> Option<Self> {
        let pair = Ed25519KeyPair::from_seed_unchecked(&seed).ok()?;
        Some(Self {
            seed,
            pair: Arc::new(pair),
        })
    }

    /// The random bytes, in hex, for the data directory.
    pub fn to_seed_hex(&self) -> String {
        HEXLOWER.encode(&self.seed)
    }

    /// The key that belongs to random bytes in hex.
    pub fn from_seed_hex(text: &str) -> Option<Self> {
        Self::from_seed(hex::decode(text)?)
    }

    /// The public half.
    pub fn public(&self) -> PublicKey {
        let mut bytes = [0; PublicKey::BYTES];
        bytes.copy_from_slice(self.pair.public_key().as_ref());
        PublicKey(bytes)
    }

    /// Sign a message.
    pub fn sign(&self, message: &[u8]) -> Signature {
        let mut signature = [0; SIGNATURE_BYTES];
        signature.copy_from_slice(self.pair.sign(message).as_ref());
        signature
    }
}

impl PartialEq for MemberKey {
    fn eq(&self, other: &Self) -> bool {
        self.public() == other.public()
    }
}

impl Eq for MemberKey {}

/// The public half only.
impl fmt::Debug for MemberKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MemberKey({})", self.public())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_belongs_to_one_key_and_one_message() {
        let [one, other] = [1, 2].map(|byte| MemberKey::from_seed([byte; 32]).expect("a key"));
        let signature = one.sign(b"message");
        assert!(one.public().verifies(b"message", &signature));
        assert!(!one.public().verifies(b"Message", &signature));
        assert!(!other.public().verifies(b"message", &signature));
    }

    #[test]
    fn keys_are_written_in_hex() {
        let key = MemberKey::from_seed([7; 32]).expect("a key");
        assert_eq!(
            MemberKey::from_seed_hex(&key.to_seed_hex()),
            Some(key.clone())
        );
        let public = key.public();
        assert_eq!(PublicKey::parse(&public.to_string()), Some(public));
        for text in ["", "00", &"g".repeat(64), &"0".repeat(66), &"é".repeat(32)] {
            assert_eq!(PublicKey::parse(text), None, "{text}");
        }
        let shown = format!("{key:?}");
        assert!(
            !shown.contains(&key.to_seed_hex()),
            "the private half is not shown"
        );
    }
}
