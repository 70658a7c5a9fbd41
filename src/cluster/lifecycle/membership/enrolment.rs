//! The JSON of enrolment and of the list of hosts. Keys of CAs and clients are uncompressed P-256 points in hex.

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use oxetcd_base::access::hosts::Host;
use oxetcd_base::cluster::join_token::ShortId;

/// The path of enrolment, on both ports.
pub const ENROLMENT_PATH: &str = "/v2/enrolment";

/// The request of a worker, which it repeats for as long as it runs. It has no `Debug`, because of the token.
#[derive(Serialize, Deserialize)]
pub struct CheckIn {
    pub name: String,
    pub token: Option<String>,
    /// The ids of the CAs that the worker trusts.
    pub cas: Vec<String>,
    /// The endorsements of the last [`Verdict`] that had any.
    #[serde(default)]
    pub endorsements: Vec<String>,
}

/// The response to a [`CheckIn`].
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Verdict {
    /// The keys of the member's CAs; none if the worker is refused.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cas: Vec<String>,
    /// The proofs that the worker was given these CAs.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub endorsements: BTreeSet<String>,
    /// The reason for refusing the worker, or only its new token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// The request to add a client.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewClient {
    pub role: String,
    /// None to renew a client with the key that it has.
    pub key: Option<String>,
    /// The lifetime in seconds: 0 for no limit, none to keep the expiry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl: Option<u64>,
}

/// The certificate of a client and those of the CAs, as PEM, and the URLs at which the client reaches the members.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Issued {
    /// None if the cluster has only the digest of the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<String>,
    pub ca: String,
    /// The client URLs of the members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<String>,
    /// The URLs that the members list for a v3 client on another host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub v3_endpoints: Vec<String>,
}

/// The enrolled hosts, and the tokens.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HostList {
    pub hosts: Vec<ListedHost>,
    pub revoked_tokens: Vec<String>,
    pub tokens: Vec<ListedToken>,
    /// The ids of the CAs whose secrets were dropped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dropped_cas: Vec<String>,
    /// The digests of the keys whose hosts were revoked and then forgotten, in hex.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revoked_keys: Vec<String>,
}

/// An enrolled host.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListedHost {
    pub name: String,
    pub role: String,
    /// The id of a worker's token; none for another client.
    pub token: Option<String>,
    /// The ids of the CAs that it has.
    pub cas: Vec<String>,
    pub revoked: bool,
    /// The digest of its key, in hex.
    pub key_digest: String,
    pub enrolled: Option<Timestamp>,
    pub last_used: Option<Timestamp>,
    pub expiry: Option<Timestamp>,
    #[serde(default)]
    pub expired: bool,
    /// The CAs with which a renewed client has not connected yet.
    #[serde(default)]
    pub undelivered_cas: Vec<String>,
    /// Whether it has none of the members' CAs, and so cannot connect.
    #[serde(default)]
    pub lacks_ca: bool,
    /// The ids of the other tokens that a worker has shown.
    #[serde(default)]
    pub later_tokens: Vec<String>,
}

/// A token that was used or revoked.
#[derive(Serialize, Deserialize)]
pub struct ListedToken {
    pub id: String,
    /// None if no use of it is recorded.
    pub role: Option<String>,
    pub state: TokenState,
    pub expiry: Option<Timestamp>,
    pub hosts: Vec<String>,
}

/// The validity of a token.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum TokenState {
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
    pub fn get(&self, name: &str) -> Option<&ListedHost> {
        self.hosts.iter().find(|host| host.name == name)
    }
}

impl ListedHost {
    /// Describes a record at the time `now`, in seconds since 1970.
    pub fn new(name: &str, host: &Host, now: u64) -> Self {
        let (enrolment, details) = (&host.enrolment, &host.details);
        Self {
            name: name.to_owned(),
            role: enrolment.identity.role.clone(),
            token: enrolment.token.map(|id| id.to_string()),
            cas: enrolment.cas.iter().map(ShortId::to_string).collect(),
            revoked: host.is_revoked,
            key_digest: enrolment.identity.key.to_hex(),
            enrolled: details.enrolled.and_then(to_timestamp),
            last_used: details.last_used.and_then(to_timestamp),
            expiry: details.expiry.and_then(to_timestamp),
            expired: host.is_expired(now),
            undelivered_cas: details.undelivered.iter().map(ShortId::to_string).collect(),
            lacks_ca: false,
            later_tokens: details
                .later_tokens
                .iter()
                .map(ShortId::to_string)
                .collect(),
        }
    }
}

/// Converts seconds since 1970; none after the year 9999.
pub fn to_timestamp(seconds: u64) -> Option<Timestamp> {
    Timestamp::from_second(seconds.try_into().ok()?).ok()
}
