//! The JSON of enrolment and of the list of hosts. Keys of CAs and clients are uncompressed P-256 points in hex.

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::access::hosts::Host;
use crate::cluster::join_token::ShortId;

/// The path of enrolment, on both ports.
pub(crate) const ENROLMENT_PATH: &str = "/v2/enrolment";

/// The request of a worker, which it repeats for as long as it runs. It has no `Debug`, because of the token.
#[derive(Serialize, Deserialize)]
pub(crate) struct CheckIn {
    pub(crate) name: String,
    pub(crate) token: Option<String>,
    /// The ids of the CAs that the worker trusts.
    pub(crate) cas: Vec<String>,
    /// The endorsements of the last [`Verdict`] that had any.
    #[serde(default)]
    pub(crate) endorsements: Vec<String>,
}

/// The response to a [`CheckIn`].
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Verdict {
    /// The keys of the member's CAs; none if the worker is refused.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) cas: Vec<String>,
    /// The proofs that the worker was given these CAs; none from a member of 0.2.0.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) endorsements: BTreeSet<String>,
    /// The reason for refusing the worker, or only its new token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) message: Option<String>,
}

/// The request to add a client.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewClient {
    pub(crate) role: String,
    /// None to renew a client with the key that it has.
    pub(crate) key: Option<String>,
    /// The lifetime in seconds: 0 for no limit, none to keep the expiry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ttl: Option<u64>,
}

/// The certificate of a client and those of the CAs, as PEM.
#[derive(Serialize, Deserialize)]
pub(crate) struct Issued {
    /// None if the cluster has only the digest of the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) certificate: Option<String>,
    pub(crate) ca: String,
}

/// The enrolled hosts, and the tokens.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct HostList {
    pub(crate) hosts: Vec<ListedHost>,
    pub(crate) revoked_tokens: Vec<String>,
    /// None from a member of 0.2.0.
    pub(crate) tokens: Option<Vec<ListedToken>>,
    /// The ids of the CAs whose secrets were dropped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) dropped_cas: Vec<String>,
}

/// An enrolled host.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ListedHost {
    pub(crate) name: String,
    pub(crate) role: String,
    /// The id of a worker's token; none for another client.
    pub(crate) token: Option<String>,
    /// The ids of the CAs that it has.
    pub(crate) cas: Vec<String>,
    pub(crate) revoked: bool,
    /// The digest of its key, in hex. A member of 0.2.0 sends neither this field nor the following ones.
    pub(crate) key_digest: Option<String>,
    pub(crate) enrolled: Option<Timestamp>,
    pub(crate) last_used: Option<Timestamp>,
    pub(crate) expiry: Option<Timestamp>,
    #[serde(default)]
    pub(crate) expired: bool,
    /// The CAs with which a renewed client has not connected yet.
    #[serde(default)]
    pub(crate) undelivered_cas: Vec<String>,
    /// The ids of the other tokens that a worker has shown.
    #[serde(default)]
    pub(crate) later_tokens: Vec<String>,
}

/// A token that was used or revoked.
#[derive(Serialize, Deserialize)]
pub(crate) struct ListedToken {
    pub(crate) id: String,
    /// None if no use of it is recorded.
    pub(crate) role: Option<String>,
    pub(crate) state: TokenState,
    pub(crate) expiry: Option<Timestamp>,
    pub(crate) hosts: Vec<String>,
}

/// The validity of a token.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum TokenState {
    Valid,
    Revoked,
    Expired,
    /// Its secret was dropped.
    Superseded,
    /// It may be valid: its expiry and its secret are not recorded.
    #[serde(other)]
    Unknown,
}

impl HostList {
    /// Returns the host with this name.
    pub(crate) fn get(&self, name: &str) -> Option<&ListedHost> {
        self.hosts.iter().find(|host| host.name == name)
    }
}

impl ListedHost {
    /// Describes a record at the time `now`, in seconds since 1970.
    pub(crate) fn new(name: &str, host: &Host, now: u64) -> Self {
        let (enrolment, details) = (&host.enrolment, &host.details);
        Self {
            name: name.to_owned(),
            role: enrolment.identity.role.clone(),
            token: enrolment.token.map(|id| id.to_string()),
            cas: enrolment.cas.iter().map(ShortId::to_string).collect(),
            revoked: host.is_revoked,
            key_digest: Some(enrolment.identity.key.to_hex()),
            enrolled: details.enrolled.and_then(to_timestamp),
            last_used: details.last_used.and_then(to_timestamp),
            expiry: details.expiry.and_then(to_timestamp),
            expired: host.is_expired(now),
            undelivered_cas: details.undelivered.iter().map(ShortId::to_string).collect(),
            later_tokens: details
                .later_tokens
                .iter()
                .map(ShortId::to_string)
                .collect(),
        }
    }
}

/// Converts seconds since 1970; none after the year 9999.
pub(crate) fn to_timestamp(seconds: u64) -> Option<Timestamp> {
    Timestamp::from_second(seconds.try_into().ok()?).ok()
}
