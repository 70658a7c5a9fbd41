//! The hello: the first frame of a link in each direction. It says who sends, to whom and for what, and is signed with
//! the sender's key together with the [`Binding`] of the connection: recorded elsewhere, it is of no value.
//!
//! The version comes first in every version of the protocol. Numbers are little-endian; a text has a `u32` length in
//! front.
//!
//! ```text
//! version u8 · purpose u8 · cluster u64 · from u64 · to u64 · key 32
//! name text · peer URL text
//! admissions u32 · each: by u64 · key 32 · signature 64
//! signature 64   of: label, binding, and all bytes before the signature
//! ```

use bytes::{BufMut, Bytes, BytesMut};

use oxetcd_base::cluster::key::{SIGNATURE_BYTES, Signature};
use oxetcd_base::cluster::{
    AdmissionChain, ClusterId, MemberId, PublicKey, SignedAdmission, peer_address,
};
use oxetcd_system::net::links::Binding;

use super::refusal::Refusal;
use crate::transport::wire::cursor::{Cursor, Malformed};
use crate::transport::{Identity, Local, PROTOCOL_VERSION, Purpose};

/// The longest body of a hello, in bytes.
pub(in crate::transport) const HELLO_BYTES_MAX: usize = 16 << 10;

/// The longest name and the longest URL, in bytes.
const TEXT_BYTES_MAX: usize = 1024;

/// The bytes of an admission.
const ADMISSION_BYTES: usize = 8 + PublicKey::BYTES + SIGNATURE_BYTES;

/// The side that sends a hello. A signature of one side is not valid as that of the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::transport) enum Side {
    /// The side that opened the connection.
    Caller,
    /// The side that accepted it.
    Listener,
}

impl Side {
    fn label(self) -> &'static [u8] {
        match self {
            Self::Caller => b"oxetcd caller 1",
            Self::Listener => b"oxetcd listener 1",
        }
    }
}

/// The content of a hello frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::transport) struct Hello {
    pub(in crate::transport) purpose: Purpose,
    /// The sender.
    pub(in crate::transport) identity: Identity,
    /// The member that the sender expects; none for any.
    pub(in crate::transport) to: Option<MemberId>,
    /// The admissions that lead to the sender.
    pub(in crate::transport) admissions: AdmissionChain,
}

impl Hello {
    /// Appends the hello of `local`, signed for the connection of `binding`.
    pub(in crate::transport) fn put(
        local: &Local,
        purpose: Purpose,
        to: Option<MemberId>,
        (side, binding): (Side, &Binding),
        out: &mut BytesMut,
    ) {
        let start = out.len();
        let hello = Self {
            purpose,
            identity: Identity {
                cluster: local.cluster,
                id: local.id,
                key: local.key.public(),
                name: local.name.clone(),
                peer_url: local.peer_url.clone(),
            },
            to,
            admissions: local.admissions.clone(),
        };
        hello.put_content(out);
        let signature = local.key.sign(&signed(side, binding, &out[start..]));
        out.put_slice(&signature);
    }

    /// Appends what the signature covers.
    pub(in crate::transport) fn put_content(&self, out: &mut BytesMut) {
        let sender = &self.identity;
        out.put_u8(PROTOCOL_VERSION);
        out.put_u8(self.purpose.to_number());
        out.put_u64_le(sender.cluster.map_or(0, ClusterId::get));
        out.put_u64_le(sender.id.get());
        out.put_u64_le(self.to.map_or(0, MemberId::get));
        out.put_slice(sender.key.as_bytes());
        put_text(&sender.name, out);
        put_text(&sender.peer_url, out);
        let admissions = self.admissions.admissions();
        out.put_u32_le(u32::try_from(admissions.len()).unwrap_or(u32::MAX));
        for admission in admissions {
            out.put_u64_le(admission.by.get());
            out.put_slice(admission.key.as_bytes());
            out.put_slice(&admission.signature);
        }
    }

    /// Decodes a hello that `side` sent on the connection of `binding`, and verifies its signature.
    ///
    /// # Errors
    ///
    /// - [`Refusal::Version`]: it is of another version.
    /// - [`Refusal::Malformed`]: it is not valid.
    /// - [`Refusal::Signature`]: the sender does not hold the key, or signed for another connection.
    pub(in crate::transport) fn read(
        body: &Bytes,
        (side, binding): (Side, &Binding),
    ) -> Result<Self, Refusal> {
        let (hello, signature) = Self::read_unverified(body)?;
        let content = &body[..body.len() - SIGNATURE_BYTES];
        let message = signed(side, binding, content);
        if hello.identity.key.verifies(&message, &signature) {
            Ok(hello)
        } else {
            Err(Refusal::Signature)
        }
    }

    /// Decodes a hello and its signature.
    ///
    /// # Errors
    ///
    /// [`Refusal::Version`] and [`Refusal::Malformed`], as for [`Hello::read`].
    pub(in crate::transport) fn read_unverified(
        body: &Bytes,
    ) -> Result<(Self, Signature), Refusal> {
        match body.first() {
            None => return Err(Malformed::Short.into()),
            Some(&PROTOCOL_VERSION) => {}
            Some(&version) => return Err(Refusal::Version(version)),
        }
        let (content, signature) = body
            .split_last_chunk::<SIGNATURE_BYTES>()
            .ok_or(Malformed::Short)?;
        Ok((decode(body.slice(..content.len()))?, *signature))
    }
}

/// Returns the signed bytes.
fn signed(side: Side, binding: &Binding, content: &[u8]) -> Vec<u8> {
    [side.label(), binding, content].concat()
}

/// Decodes what is before the signature; the version was checked.
fn decode(content: Bytes) -> Result<Hello, Malformed> {
    let mut cursor = Cursor::new(content);
    let (_, purpose) = (cursor.u8()?, cursor.u8()?);
    let purpose = Purpose::from_number(purpose)
        .ok_or(Malformed::Unknown("purpose of a link", purpose.into()))?;
    let (cluster, from, to) = (cursor.u64()?, cursor.u64()?, cursor.u64()?);
    let hello = Hello {
        purpose,
        identity: Identity {
            cluster: ClusterId::new(cluster),
            id: MemberId::new(from).ok_or(Malformed::Impossible("a sender without an id"))?,
            key: PublicKey::new(cursor.array()?),
            name: cursor.text(TEXT_BYTES_MAX)?,
            peer_url: cursor.text(TEXT_BYTES_MAX)?,
        },
        to: MemberId::new(to),
        admissions: admissions(&mut cursor)?,
    };
    cursor.end()?;
    let name = &hello.identity.name;
    if name.is_empty() || name.chars().any(char::is_control) {
        return Err(Malformed::Impossible("a sender without a valid name"));
    }
    if peer_address(&hello.identity.peer_url).is_err() {
        return Err(Malformed::Impossible("a sender without a valid peer URL"));
    }
    Ok(hello)
}

fn admissions(cursor: &mut Cursor) -> Result<AdmissionChain, Malformed> {
    let count = cursor.count(ADMISSION_BYTES)?;
    let mut admissions = Vec::with_capacity(count);
    for _ in 0..count {
        let by = MemberId::new(cursor.u64()?);
        admissions.push(SignedAdmission {
            by: by.ok_or(Malformed::Impossible("an admission without an id"))?,
            key: PublicKey::new(cursor.array()?),
            signature: cursor.array()?,
        });
    }
    AdmissionChain::new(admissions).ok_or(Malformed::Impossible("too many admissions"))
}

fn put_text(text: &str, out: &mut BytesMut) {
    out.put_u32_le(u32::try_from(text.len()).unwrap_or(u32::MAX));
    out.put_slice(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::transport::tests::endpoint::local;

    const HERE: (Side, &Binding) = (Side::Caller, &[7; 32]);

    fn hello_of(local: &Local) -> Bytes {
        let mut out = BytesMut::new();
        Hello::put(local, Purpose::Messages, MemberId::new(1), HERE, &mut out);
        out.freeze()
    }

    #[test]
    fn a_hello_is_valid_on_its_connection_and_in_its_direction_only() {
        let sender = local(7, 2);
        let body = hello_of(&sender);
        let hello = Hello::read(&body, HERE).expect("valid");
        assert_eq!(hello.identity.id, sender.id);
        assert_eq!(hello.identity.key, sender.key.public());
        assert_eq!(
            (hello.to, hello.purpose),
            (MemberId::new(1), Purpose::Messages)
        );
        for other in [(Side::Caller, &[8; 32]), (Side::Listener, &[7; 32])] {
            assert_eq!(Hello::read(&body, other), Err(Refusal::Signature));
        }
    }

    #[test]
    fn another_version_is_recognised_whatever_follows() {
        let body = Bytes::from_static(&[9, 1, 2, 3]);
        assert_eq!(Hello::read(&body, HERE), Err(Refusal::Version(9)));
    }

    #[test]
    fn names_and_urls_that_cannot_be_logged_or_dialled_are_refused() {
        let good = local(7, 2);
        for (name, peer_url) in [
            ("", "http://a:1"),
            ("a\nb", "http://a:1"),
            ("a", "nowhere at all"),
        ] {
            let sender = Local {
                name: name.to_owned(),
                peer_url: peer_url.to_owned(),
                ..good.clone()
            };
            let read = Hello::read(&hello_of(&sender), HERE);
            assert!(matches!(read, Err(Refusal::Malformed(_))), "{read:?}");
        }
    }

    proptest! {
        #[test]
        fn no_changed_byte_is_accepted(at: prop::sample::Index, change in 1..=u8::MAX) {
            let mut body = hello_of(&local(7, 2)).to_vec();
            let at = at.index(body.len());
            body[at] ^= change;
            prop_assert!(Hello::read(&body.into(), HERE).is_err());
        }

        #[test]
        fn noise(mut bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            prop_assert!(Hello::read(&bytes.clone().into(), HERE).is_err());
            if let Some(first) = bytes.first_mut() {
                *first = PROTOCOL_VERSION;
            }
            prop_assert!(Hello::read(&bytes.into(), HERE).is_err());
        }
    }
}
