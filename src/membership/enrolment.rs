//! The JSON of enrolment and of the list of hosts. Keys of CAs and clients are uncompressed P-256 points in hex.

use serde::{Deserialize, Serialize};

/// The path of enrolment, on both ports.
pub(crate) const ENROLMENT_PATH: &str = "/v2/enrolment";

/// The request of a worker, which it repeats for as long as it runs. It has no `Debug`, because of the token.
#[derive(Serialize, Deserialize)]
pub(crate) struct CheckIn {
    pub(crate) name: String,
    pub(crate) token: Option<String>,
    /// The ids of the CAs that the worker trusts.
    pub(crate) cas: Vec<String>,
}

/// The response to a [`CheckIn`].
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Verdict {
    /// The keys of the member's CAs; none if the worker is refused.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) cas: Vec<String>,
    /// The reason for refusing the worker, or only its new token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) message: Option<String>,
}

/// The request to add a client.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewClient {
    pub(crate) role: String,
    pub(crate) key: String,
}

/// The certificate of a client and those of the CAs, as PEM.
#[derive(Serialize, Deserialize)]
pub(crate) struct Issued {
    pub(crate) certificate: String,
    pub(crate) ca: String,
}

/// The enrolled hosts, and the ids of the revoked tokens.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct HostList {
    pub(crate) hosts: Vec<ListedHost>,
    pub(crate) revoked_tokens: Vec<String>,
}

/// An enrolled host.
#[derive(Serialize, Deserialize)]
pub(crate) struct ListedHost {
    pub(crate) name: String,
    pub(crate) role: String,
    /// The id of a worker's token; none for another client.
    pub(crate) token: Option<String>,
    /// The ids of the CAs that it has.
    pub(crate) cas: Vec<String>,
    pub(crate) revoked: bool,
}
