//! The requests that a host sends on a link, and their responses.
//!
//! ```text
//! to join         130 and the memory u64, from version 11 on · 128 for -tls off, 129 for managed · count u8 · proofs 32 each ·
//!                 flag u8 (1: old id u64 · its signature 64) · client URL
//! administrative  kind u8 · name of a member, settings as JSON, client URL, or nothing
//! response        status u16 · proof 32 · JSON
//! ```

use bytes::Bytes;

use oxetcd_base::cluster::secret::{Proof, SECRETS_MAX};
use oxetcd_base::cluster::{Member, MemberId, Refusal, Succession};
use oxetcd_replication::transport::{Identity, TlsMode};

use super::api::{self, Malformed};

/// The most proofs in a request: one for each secret in a file, and one for a discovery token.
const PROOFS_MAX: usize = SECRETS_MAX + 1;

/// The bytes before the request to join of a host with `-tls`.
const TLS_OFF: u8 = 128;
const TLS_MANAGED: u8 = 129;

/// The byte before the size of the host's memory in a request to join.
const MEMORY: u8 = 130;

/// The status of a response that is not a refusal.
const DONE: u16 = 200;

/// The proof in a response without one.
pub(super) const NO_PROOF: Proof = [0; 32];

/// The proofs in a request to join. The host's identity is in the hello of its link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinProofs {
    /// Proofs of the cluster's secrets.
    pub secrets: Vec<Proof>,
    /// The signature by which a member with damaged data names the host as its successor.
    pub succession: Option<Succession>,
}

/// Encodes a request to join.
pub fn encode_join(proofs: &JoinProofs, client_url: &str) -> Vec<u8> {
    let JoinProofs {
        secrets,
        succession,
    } = proofs;
    let secrets = secrets.get(..PROOFS_MAX).unwrap_or(secrets);
    // At most `PROOFS_MAX`.
    let mut out = vec![u8::try_from(secrets.len()).unwrap_or(0)];
    out.extend(secrets.iter().flatten());
    out.push(u8::from(succession.is_some()));
    if let Some(Succession { old, signature }) = succession {
        out.extend(old.get().to_le_bytes());
        out.extend(signature);
    }
    out.extend_from_slice(client_url.as_bytes());
    out
}

/// Decodes a request of `caller` to join.
///
/// # Errors
///
/// [`Refusal::Invalid`].
pub fn decode_join(caller: &Identity, body: &[u8]) -> Result<(JoinProofs, Member), Refusal> {
    let invalid = |why: &str| Refusal::Invalid(format!("not a valid request to join: {why}"));
    let (count, rest) = body.split_first().ok_or_else(|| invalid("it is empty"))?;
    let bytes = usize::from(*count) * NO_PROOF.len();
    let (secrets, rest) = match rest.split_at_checked(bytes) {
        Some(parts) if usize::from(*count) <= PROOFS_MAX => parts,
        Some(_) | None => return Err(invalid("its proofs are cut off or too many")),
    };
    let (succession, client_url) =
        decode_succession(rest).ok_or_else(|| invalid("its signature is cut off"))?;
    let (secrets, _) = secrets.as_chunks();
    let member = member_at(caller, client_url).map_err(|error| invalid(&error.to_string()))?;
    let proofs = JoinProofs {
        secrets: secrets.to_vec(),
        succession,
    };
    Ok((proofs, member))
}

/// Returns the bytes that begin the request to join of a host with this much memory.
pub(super) fn encode_memory(bytes: u64) -> Vec<u8> {
    [&[MEMORY][..], &bytes.to_le_bytes()].concat()
}

/// Decodes the memory at the start of a request to join, if it is there; returns the rest as well.
pub(super) fn decode_memory(body: &[u8]) -> (Option<u64>, &[u8]) {
    if let [MEMORY, rest @ ..] = body
        && let Some((bytes, rest)) = rest.split_first_chunk()
    {
        return (Some(u64::from_le_bytes(*bytes)), rest);
    }
    (None, body)
}

/// Returns the byte that precedes the request to join of a host with this mode.
pub(super) fn encode_tls_mode(mode: TlsMode) -> u8 {
    match mode {
        TlsMode::Off => TLS_OFF,
        TlsMode::Managed => TLS_MANAGED,
    }
}

/// Decodes the mode at the start of a request to join, if there is one; returns the rest as well.
pub(super) fn decode_tls_mode(body: &[u8]) -> (Option<TlsMode>, &[u8]) {
    match body {
        [TLS_OFF, rest @ ..] => (Some(TlsMode::Off), rest),
        [TLS_MANAGED, rest @ ..] => (Some(TlsMode::Managed), rest),
        _ => (None, body),
    }
}

/// Decodes the succession at the start of `bytes`, if there is one; returns the rest as well.
fn decode_succession(bytes: &[u8]) -> Option<(Option<Succession>, &[u8])> {
    match bytes.split_first()? {
        (0, rest) => Some((None, rest)),
        (1, rest) => {
            let (old, rest) = rest.split_first_chunk()?;
            let (signature, rest) = rest.split_first_chunk()?;
            let succession = Succession {
                old: MemberId::new(u64::from_le_bytes(*old))?,
                signature: *signature,
            };
            Some((Some(succession), rest))
        }
        _ => None,
    }
}

/// Returns the member that `caller` is, with this client URL.
pub(super) fn member_at(caller: &Identity, client_url: &[u8]) -> Result<Member, Malformed> {
    api::check_member(Member {
        id: caller.id,
        key: caller.key,
        name: caller.name.clone(),
        client_url: String::from_utf8_lossy(client_url).into_owned(),
        peer_url: caller.peer_url.clone(),
    })
}

/// An administrative request of a member to the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminRequest {
    /// Remove the member with this name.
    Remove(String),
    /// Change the settings as this JSON object says.
    Configure(Bytes),
    /// Record the sender's name and addresses; this is its client URL.
    Announce(String),
    /// Only say whether the others keep the quorum while the sender stops to be replaced.
    MayStop,
}

impl AdminRequest {
    /// Encodes the request.
    pub fn encode(&self) -> Vec<u8> {
        let (kind, content) = match self {
            Self::Remove(name) => (1, name.as_bytes()),
            Self::Configure(json) => (2, &json[..]),
            Self::Announce(client_url) => (3, client_url.as_bytes()),
            Self::MayStop => (4, &[][..]),
        };
        [&[kind], content].concat()
    }

    /// Decodes a request.
    ///
    /// # Errors
    ///
    /// [`Refusal::Invalid`].
    pub fn decode(body: &Bytes) -> Result<Self, Refusal> {
        let invalid = || Refusal::Invalid("not an administrative request".to_owned());
        let text = |content: Bytes| String::from_utf8(content.to_vec()).map_err(|_| invalid());
        let kind = body.first().ok_or_else(invalid)?;
        let content = body.slice(1..);
        match kind {
            1 => text(content).map(Self::Remove),
            2 => Ok(Self::Configure(content)),
            3 => text(content).map(Self::Announce),
            4 if content.is_empty() => Ok(Self::MayStop),
            _ => Err(invalid()),
        }
    }
}

/// Encodes a response: JSON, or a refusal.
pub(super) fn encode_response(response: Result<Vec<u8>, Refusal>, proof: &Proof) -> Vec<u8> {
    let (status, json) = match response {
        Ok(json) => (DONE, json),
        Err(refusal) => (
            api::to_status(refusal.kind()),
            api::encode_refusal(&refusal),
        ),
    };
    [&status.to_le_bytes()[..], proof, &json].concat()
}

/// Decodes a response; none if it is not one.
pub(super) fn decode_response(body: &[u8]) -> Option<(Result<&[u8], Refusal>, Proof)> {
    let (status, rest) = body.split_first_chunk()?;
    let (proof, json) = rest.split_first_chunk()?;
    let status = u16::from_le_bytes(*status);
    let response = match status {
        DONE => Ok(json),
        status => Err(api::decode_refusal(status, json)?),
    };
    Some((response, *proof))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use oxetcd_base::cluster::PublicKey;

    use super::*;

    const NONE: JoinProofs = JoinProofs {
        secrets: Vec::new(),
        succession: None,
    };

    fn caller() -> Identity {
        Identity {
            cluster: None,
            id: MemberId::new(3).expect("not zero"),
            key: PublicKey::new([3; 32]),
            name: "three".to_owned(),
            peer_url: "http://10.0.0.3:7001".to_owned(),
        }
    }

    #[test]
    fn requests_round_trip() {
        for (count, old) in [(0, None), (1, MemberId::new(7)), (PROOFS_MAX, None)] {
            let proofs = JoinProofs {
                secrets: vec![[5; 32]; count],
                succession: old.map(|old| Succession {
                    old,
                    signature: [6; 64],
                }),
            };
            let body = encode_join(&proofs, "http://10.0.0.3:4001");
            let (read, member) = decode_join(&caller(), &body).expect("valid");
            assert_eq!(
                (read, member.id, member.key),
                (proofs, caller().id, caller().key)
            );
            assert_eq!(member.client_url, "http://10.0.0.3:4001");
        }
        for request in [
            AdminRequest::Remove("ein Döner".to_owned()),
            AdminRequest::Configure(Bytes::from_static(b"{}")),
            AdminRequest::Announce("http://a:1".to_owned()),
            AdminRequest::MayStop,
        ] {
            let body = Bytes::from(request.encode());
            assert_eq!(AdminRequest::decode(&body), Ok(request));
        }
    }

    #[test]
    fn responses_round_trip() {
        let body = encode_response(Ok(b"{}".to_vec()), &[7; 32]);
        assert_eq!(decode_response(&body), Some((Ok(&b"{}"[..]), [7; 32])));
        let body = encode_response(Err(Refusal::Removed), &NO_PROOF);
        assert_eq!(
            decode_response(&body),
            Some((Err(Refusal::Removed), NO_PROOF))
        );
    }

    #[test]
    fn invalid_members_are_refused() {
        for client_url in ["", "nowhere", "http://", "http://a:99999", "http://a b:1"] {
            let refused = decode_join(&caller(), &encode_join(&NONE, client_url));
            assert!(matches!(refused, Err(Refusal::Invalid(_))), "{client_url}");
        }
        let names = ["a/b", "", ".", "..", &"n".repeat(251)];
        for name in names {
            let caller = Identity {
                name: name.to_owned(),
                ..caller()
            };
            let refused = decode_join(&caller, &encode_join(&NONE, "http://a:1"));
            assert!(matches!(refused, Err(Refusal::Invalid(_))), "{name}");
        }
    }

    proptest! {
        #[test]
        fn no_bytes_panic(body in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = decode_join(&caller(), &body);
            let _ = decode_response(&body);
            let _ = AdminRequest::decode(&body.into());
        }
    }
}
