//! Join tokens. A token pins the CA of its cluster and grants a role; it is made from the secret alone.
//!
//! Its text is `oxetcd1.ID.DATA`. `DATA` is base64url of the CA's public key, the expiry (8 bytes, big-endian, 0 for none),
//! the role, an HMAC-SHA-256 of the id and these fields, and a CRC-32C of the same and the HMAC. The checksum lets a worker,
//! which has no secret, tell a damaged token from a refused one.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use data_encoding::HEXLOWER;
use ring::{digest, hmac};

use super::hex;
use super::secret::Secret;
use rcgen::{PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm};

/// The start of a token, with the number of its format.
const PREFIX: &str = "oxetcd1.";

/// The first half of the id of an ephemeral token. The signature covers the id, and each enrolment records it, so
/// neither the token nor the replicated state needs another field.
const EPHEMERAL_MARK: [u8; 4] = [0xee; 4];

/// The purpose of the key that signs tokens.
const PURPOSE: &[u8] = b"join token";

/// A public name of a token or a CA, written as 16 hex digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShortId(pub [u8; 8]);

/// A P-256 public key, as an uncompressed point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct P256Key(pub [u8; 65]);

/// The signed fields of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claims {
    pub id: ShortId,
    /// The key of the CA that members must have.
    pub ca: P256Key,
    /// The end of its validity, in seconds since 1970.
    pub expiry: Option<u64>,
    pub role: String,
}

/// A token whose signature is not verified. It has no `Debug` and no `Display`, so that it cannot be logged by accident.
#[derive(Clone)]
pub struct JoinToken {
    pub claims: Claims,
    signature: [u8; 32],
}

/// A text that is no token. It is not quoted, since it may be a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidToken {
    #[error(
        "this is not a join token, which begins with \"{PREFIX}\" (etcdctl token new makes one)"
    )]
    Foreign,
    #[error(
        "the join token is truncated or damaged: copy the whole line that etcdctl token new printed"
    )]
    Damaged,
}

impl ShortId {
    /// Parses 16 hex digits.
    pub fn parse(text: &str) -> Option<Self> {
        hex::decode(text).map(Self)
    }

    /// Makes the id of a new token from random bytes.
    pub fn for_token(mut random: [u8; 8], is_ephemeral: bool) -> Self {
        if is_ephemeral {
            random[..EPHEMERAL_MARK.len()].copy_from_slice(&EPHEMERAL_MARK);
        } else if random.starts_with(&EPHEMERAL_MARK) {
            random[0] = 0;
        }
        Self(random)
    }

    /// Returns whether this is the id of a token whose workers are forgotten when they are gone.
    pub fn is_ephemeral(self) -> bool {
        self.0.starts_with(&EPHEMERAL_MARK)
    }
}

impl fmt::Display for ShortId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        HEXLOWER.encode_write(&self.0, f)
    }
}

impl P256Key {
    /// Parses 130 hex digits.
    pub fn parse(text: &str) -> Option<Self> {
        hex::decode(text).map(Self)
    }

    /// Returns the start of its SHA-256 digest.
    pub fn id(&self) -> ShortId {
        let mut id = [0; 8];
        id.copy_from_slice(&digest::digest(&digest::SHA256, &self.0).as_ref()[..8]);
        ShortId(id)
    }
}

impl fmt::Display for P256Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        HEXLOWER.encode_write(&self.0, f)
    }
}

impl Claims {
    /// Makes the token.
    pub fn sign(self, secret: &Secret) -> JoinToken {
        let mut signature = [0; 32];
        signature.copy_from_slice(hmac::sign(&signing_key(secret), &self.to_bytes()).as_ref());
        JoinToken {
            claims: self,
            signature,
        }
    }

    fn to_bytes(&self) -> Vec<u8> {
        let expiry = self.expiry.unwrap_or(0).to_be_bytes();
        [&self.id.0[..], &self.ca.0, &expiry, self.role.as_bytes()].concat()
    }
}

impl JoinToken {
    /// Parses the text of a token.
    pub fn parse(text: &str) -> Result<Self, InvalidToken> {
        let rest = text.strip_prefix(PREFIX).ok_or(InvalidToken::Foreign)?;
        Self::decode(rest).ok_or(InvalidToken::Damaged)
    }

    /// Returns whether a text begins as a token does, even if the rest is damaged.
    pub fn resembles(text: &str) -> bool {
        Self::find_id(text).is_some()
    }

    /// Returns the id of a token, even if the rest is damaged.
    pub fn find_id(text: &str) -> Option<ShortId> {
        let (id, _) = text.trim_start().strip_prefix(PREFIX)?.split_once('.')?;
        ShortId::parse(id)
    }

    fn decode(text: &str) -> Option<Self> {
        let (id, data) = text.split_once('.')?;
        let data = URL_SAFE_NO_PAD.decode(data.as_bytes()).ok()?;
        let (rest, checksum) = data.split_last_chunk::<4>()?;
        let (rest, signature) = rest.split_last_chunk()?;
        let (ca, rest) = rest.split_first_chunk()?;
        let (expiry, role) = rest.split_first_chunk()?;
        let token = Self {
            claims: Claims {
                id: ShortId::parse(id)?,
                ca: P256Key(*ca),
                expiry: Some(u64::from_be_bytes(*expiry)).filter(|time| *time != 0),
                role: std::str::from_utf8(role).ok()?.to_owned(),
            },
            signature: *signature,
        };
        token.to_bytes().ends_with(checksum).then_some(token)
    }

    /// Returns its text. Do not log it.
    pub fn to_text(&self) -> String {
        let id = self.claims.id;
        let data = URL_SAFE_NO_PAD.encode(&self.to_bytes()[id.0.len()..]);
        format!("{PREFIX}{id}.{data}")
    }

    /// Returns whether it was made from `secret`. Takes the same time for every wrong signature.
    pub fn is_signed_by(&self, secret: &Secret) -> bool {
        hmac::verify(
            &signing_key(secret),
            &self.claims.to_bytes(),
            &self.signature,
        )
        .is_ok()
    }

    fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = self.claims.to_bytes();
        bytes.extend(self.signature);
        bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
        bytes
    }
}

fn signing_key(secret: &Secret) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &secret.derive(PURPOSE))
}

impl PublicKeyData for P256Key {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claims() -> Claims {
        Claims {
            id: ShortId([1; 8]),
            ca: P256Key([4; 65]),
            expiry: Some(7),
            role: "wörker".to_owned(),
        }
    }

    #[test]
    fn the_signature_covers_every_claim() {
        let secret = Secret::new([5; 32]);
        let token = JoinToken::parse(&claims().sign(&secret).to_text()).expect("valid");
        assert_eq!(token.claims, claims());
        assert!(token.is_signed_by(&secret) && !token.is_signed_by(&Secret::new([6; 32])));
        let changes: [fn(&mut Claims); 4] = [
            |claims| claims.id.0[0] = 2,
            |claims| claims.ca.0[9] = 0,
            |claims| claims.expiry = None,
            |claims| claims.role.push('s'),
        ];
        for change in changes {
            let mut altered = token.clone();
            change(&mut altered.claims);
            assert!(!altered.is_signed_by(&secret));
        }
    }

    #[test]
    fn only_the_id_of_an_ephemeral_token_is_ephemeral() {
        for random in [[0; 8], [0xee; 8]] {
            assert!(ShortId::for_token(random, true).is_ephemeral());
            assert!(!ShortId::for_token(random, false).is_ephemeral());
        }
    }

    #[test]
    fn every_truncation_and_typo_is_noticed_without_the_secret() {
        let text = claims().sign(&Secret::new([5; 32])).to_text();
        for at in PREFIX.len()..text.len() {
            let other = if &text[at..=at] == "2" { "3" } else { "2" };
            for damaged in [&text[..at], &[&text[..at], other, &text[at + 1..]].concat()] {
                assert_eq!(JoinToken::parse(damaged).err(), Some(InvalidToken::Damaged));
            }
        }
        assert_eq!(
            JoinToken::parse("hunter2").err(),
            Some(InvalidToken::Foreign)
        );
    }
}
