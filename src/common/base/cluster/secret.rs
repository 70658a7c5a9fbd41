//! The secret of a cluster: a host that shows that it has the same one may join.
//!
//! The secret itself is never sent. Each side sends a code (HMAC-SHA-256) of values that belong to their connection,
//! which nobody can make without the secret, and which is of no value elsewhere.

use std::collections::BTreeSet;
use std::fmt;

use data_encoding::HEXLOWER;
use ring::{hkdf, hmac};

use super::{ClusterId, MemberId, PublicKey, hex};

/// The domain separation label of keys derived from discovery tokens.
const TOKEN_LABEL: &[u8] = b"oxetcd discovery token 1";

/// The domain separation label of the keys of managed TLS.
const MANAGED_LABEL: &[u8] = b"oxetcd managed tls 1";

/// The most secrets in a file: the current one, and those it replaced.
pub const SECRETS_MAX: usize = 16;

/// A secret of 256 random bits.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret([u8; Secret::BYTES]);

/// A code that proves the possession of a [`Secret`].
pub type Proof = [u8; 32];

/// The side that gives a proof. The proof of one side is not valid as that of the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Prover {
    /// The host that asks to join.
    Joiner,
    /// The member that it asks.
    Member,
}

/// The values that a proof belongs to: the connection, and who is at its ends.
#[derive(Clone, Copy, Debug)]
pub struct Transcript<'a> {
    /// The value that only the ends of the connection know.
    pub binding: &'a [u8; 32],
    /// The cluster of the member.
    pub cluster: ClusterId,
    /// The host that asks to join.
    pub joiner: (MemberId, PublicKey),
    /// The member that it asks.
    pub member: (MemberId, PublicKey),
}

/// An invalid list of secrets. The text itself is not shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSecrets {
    /// This line, counted from 1, is not a secret.
    #[error("line {0} is not a secret of 64 hex digits (etcdctl secret new makes one)")]
    Line(usize),
    /// There is none.
    #[error("it contains no secret (etcdctl secret new makes one)")]
    Empty,
    /// There are more than [`SECRETS_MAX`].
    #[error("it contains more than {SECRETS_MAX} secrets")]
    TooMany,
}

impl Secret {
    /// Its number of bytes.
    pub const BYTES: usize = 32;

    /// The secret with these random bytes.
    pub const fn new(bytes: [u8; Self::BYTES]) -> Self {
        Self(bytes)
    }

    /// Parse 64 hex digits.
    pub fn parse(text: &str) -> Option<Self> {
        hex::decode(text).map(Self)
    }

    /// Its 64 hex digits. Do not log them.
    pub fn to_hex(&self) -> String {
        HEXLOWER.encode(&self.0)
    }

    /// The secret that hosts with the same discovery token share.
    pub fn from_token(token: &str) -> Self {
        Self(derive(TOKEN_LABEL, token.as_bytes(), b"secret"))
    }

    /// Derives the key for one purpose. It reveals neither the secret nor the key of another purpose.
    pub fn derive(&self, purpose: &[u8]) -> [u8; Self::BYTES] {
        derive(MANAGED_LABEL, &self.0, purpose)
    }

    /// Returns its bytes. Do not log them.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns a MAC in hex, which shows that a holder of this secret has chosen `new` to replace it.
    pub fn approve(&self, new: &Self) -> String {
        HEXLOWER.encode(&self.derive(&[b"replacement", &new.0[..]].concat()))
    }

    /// Returns whether it may be random. A CA lets everyone test guesses, so a pattern that somebody typed is not enough.
    pub fn looks_random(&self) -> bool {
        BTreeSet::from(self.0).len() >= Self::BYTES / 2
    }

    /// Parse a file: one secret per line, the current one first. Empty lines and lines that begin with `#` are skipped.
    ///
    /// # Errors
    ///
    /// [`InvalidSecrets`].
    pub fn parse_list(text: &str) -> Result<Vec<Self>, InvalidSecrets> {
        let lines = text.lines().map(str::trim).zip(1..);
        let lines = lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
        let secrets = lines
            .map(|(line, number)| Self::parse(line).ok_or(InvalidSecrets::Line(number)))
            .collect::<Result<Vec<_>, _>>()?;
        match secrets.len() {
            0 => Err(InvalidSecrets::Empty),
            count if count > SECRETS_MAX => Err(InvalidSecrets::TooMany),
            _ => Ok(secrets),
        }
    }

    /// Prove its possession.
    pub fn prove(&self, prover: Prover, transcript: &Transcript<'_>) -> Proof {
        let code = hmac::sign(&self.key(), &transcript.message(prover));
        let mut proof = [0; 32];
        proof.copy_from_slice(code.as_ref());
        proof
    }

    /// Whether the other side has the same secret. Takes the same time for every wrong proof.
    pub fn verifies(&self, proof: &Proof, prover: Prover, transcript: &Transcript<'_>) -> bool {
        hmac::verify(&self.key(), &transcript.message(prover), proof).is_ok()
    }

    fn key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, &self.0)
    }
}

/// Derives 32 bytes by HKDF-SHA-256.
fn derive(salt: &[u8], input: &[u8], info: &[u8]) -> [u8; Secret::BYTES] {
    let mut bytes = [0; Secret::BYTES];
    let key = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(input);
    key.expand(&[info], hkdf::HKDF_SHA256)
        .and_then(|output| output.fill(&mut bytes))
        .expect("32 bytes are within the limit of HKDF");
    bytes
}

/// Without the secret.
impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

impl Transcript<'_> {
    fn message(&self, prover: Prover) -> Vec<u8> {
        let label: &[u8] = match prover {
            Prover::Joiner => b"oxetcd joiner 1",
            Prover::Member => b"oxetcd member 1",
        };
        let ((joiner, joiner_key), (member, member_key)) = (self.joiner, self.member);
        [
            label,
            self.binding,
            &self.cluster.get().to_le_bytes(),
            &joiner.get().to_le_bytes(),
            joiner_key.as_bytes(),
            &member.get().to_le_bytes(),
            member_key.as_bytes(),
        ]
        .concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn transcript(binding: &[u8; 32]) -> Transcript<'_> {
        let id = |number| MemberId::new(number).expect("not zero");
        Transcript {
            binding,
            cluster: ClusterId::new(7).expect("not zero"),
            joiner: (id(2), PublicKey::new([2; 32])),
            member: (id(1), PublicKey::new([1; 32])),
        }
    }

    #[test]
    fn a_proof_is_valid_for_one_secret_side_and_connection() {
        let (secret, here) = (Secret::new([5; 32]), transcript(&[7; 32]));
        let proof = secret.prove(Prover::Joiner, &here);
        assert!(secret.verifies(&proof, Prover::Joiner, &here));
        assert!(!secret.verifies(&proof, Prover::Member, &here), "reflected");
        assert!(!Secret::new([6; 32]).verifies(&proof, Prover::Joiner, &here));
        let elsewhere = transcript(&[8; 32]);
        assert!(
            !secret.verifies(&proof, Prover::Joiner, &elsewhere),
            "relayed"
        );
        for changed in [
            Transcript {
                cluster: ClusterId::new(8).expect("not zero"),
                ..here
            },
            Transcript {
                joiner: here.member,
                ..here
            },
            Transcript {
                member: here.joiner,
                ..here
            },
        ] {
            assert!(!secret.verifies(&proof, Prover::Joiner, &changed));
        }
    }

    #[test]
    fn a_token_gives_the_same_secret_everywhere() {
        let secret = Secret::from_token("3e86b59982e49066c5d813af1c2e2579cbf573de");
        assert_eq!(
            secret,
            Secret::from_token("3e86b59982e49066c5d813af1c2e2579cbf573de")
        );
        assert_ne!(secret, Secret::from_token("other"));
        assert_ne!(secret, Secret::new([0; 32]));
        assert_eq!(format!("{secret:?}"), "Secret(..)");
    }

    #[test]
    fn a_file_lists_the_current_secret_first() {
        let [new, old] = [1, 2].map(|byte| Secret::new([byte; 32]));
        let text = format!("# rotated\n\n{}\n  {}\r\n", new.to_hex(), old.to_hex());
        assert_eq!(Secret::parse_list(&text), Ok(vec![new.clone(), old]));
        for (text, error) in [
            ("", InvalidSecrets::Empty),
            ("# nothing\n", InvalidSecrets::Empty),
            ("\nhunter2\n", InvalidSecrets::Line(2)),
        ] {
            assert_eq!(Secret::parse_list(text), Err(error), "{text:?}");
        }
        let many = format!("{}\n", new.to_hex()).repeat(SECRETS_MAX + 1);
        assert_eq!(Secret::parse_list(&many), Err(InvalidSecrets::TooMany));
    }
}
