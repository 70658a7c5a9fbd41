//! Reading hooks from keys, over verified connections only.
//!
//! The client checks its own connection. A worker or a standby checks its connections to the members, and refuses the request
//! otherwise. No other intermediary makes that check, so none is accepted.

use hyper::header::SERVER;
use serde::de::DeserializeOwned;

use oxetcd_base::cluster::Address;
use oxetcd_base::util::mutex::lock;
use oxetcd_fleet::history::{ChangeRefusal, RefusedChange};
use oxetcd_fleet::hook_keys::{
    HOOK_GROUPS_PATH, HOOK_KEYS_PATH, HookGroup, HookKeys, HookPrefixes, HostRight,
};
use oxetcd_fleet::release::is_too_old;

use super::answer::parse_release;
use super::response::Response;
use super::{Answer, Client, Error, Fault, RecordError, Request, records};

/// The reason why a host has not got its hooks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HookKeysError {
    #[error(
        "hooks from keys need a verified connection, but {0}; use the unix socket on a host, and -tls managed or a CA between hosts"
    )]
    Unverified(String),
    /// A release or the cluster version is too old.
    #[error("{0}")]
    Unsupported(String),
    #[error("{0}")]
    Refused(String),
    /// A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
}

#[doc(hidden)]
impl Client {
    /// Fetches the keys below some prefixes, each with the verdict on its author. Linearizable.
    pub async fn fetch_hook_keys(
        &self,
        prefixes: &HookPrefixes,
    ) -> Result<HookKeys, HookKeysError> {
        self.fetch_verified(&prefixes.encode()).await
    }

    /// Sends a query for hooks to the first verified endpoint that responds to it.
    pub(super) async fn fetch_verified<T: DeserializeOwned>(
        &self,
        query: &str,
    ) -> Result<T, HookKeysError> {
        let request = Request::page(&format!("{HOOK_KEYS_PATH}?{query}"));
        self.replace_expired_certificate();

        let mut errors = Vec::new();
        for endpoint in self.list_verified_endpoints() {
            match Box::pin(self.fetch_hook_keys_at(&endpoint, &request)).await {
                Ok(keys) => return Ok(keys),
                Err(error) => errors.push(error),
            }
        }

        // Prefer an error that tells the operator what to correct.
        errors.sort_by_key(|error| matches!(error, HookKeysError::Unavailable(_)));
        Err(errors.into_iter().next().unwrap_or_else(|| {
            let endpoints = Vec::from_iter(self.configured.iter().map(Address::to_string));
            HookKeysError::Unverified(format!(
                "nothing proves who responds at {}",
                endpoints.join(", ")
            ))
        }))
    }

    /// Lists the configured endpoints that prove who responds. Learned ones may have come from any other endpoint.
    pub fn list_verified_endpoints(&self) -> Vec<Address> {
        let tls = lock(&self.transport.tls);
        let endpoints = self.configured.iter();
        endpoints
            .filter(|endpoint| tls.is_verifying(endpoint))
            .cloned()
            .collect()
    }

    /// Fetches the readable prefixes from which hosts take hooks; none from a server that does not know them.
    pub async fn fetch_hook_groups(&self) -> Result<Vec<HookGroup>, RecordError> {
        self.fetch_optional_list(HOOK_GROUPS_PATH).await
    }

    /// Fetches the groups of hosts, with those of `rights` that each host lacks.
    pub async fn fetch_host_rights(
        &self,
        rights: &[HostRight],
    ) -> Result<Vec<HookGroup>, RecordError> {
        let path = format!("{HOOK_GROUPS_PATH}?{}", HostRight::encode_all(rights));
        self.fetch_optional_list(&path).await
    }

    async fn fetch_hook_keys_at<T: DeserializeOwned>(
        &self,
        endpoint: &Address,
        request: &Request,
    ) -> Result<T, HookKeysError> {
        self.observe(endpoint, request);
        let sent = self.follow_redirects(endpoint, request).await;
        let (responder, response) = sent.map_err(|failure| {
            let error = Error::NoMember(vec![(endpoint.clone(), failure.cause)]);
            HookKeysError::Unavailable(error.to_string())
        })?;

        // Only a chain of redirects that begins with TLS has TLS throughout.
        if responder != *endpoint && !endpoint.tls {
            return Err(HookKeysError::Unverified(format!(
                "{endpoint} redirects to {responder}"
            )));
        }
        if response.status.is_success() && !is_from_checking_server(&response) {
            return Err(HookKeysError::Unverified(format!(
                "{responder} is a reverse proxy or a daemon that is too old, whose own connections are unknown"
            )));
        }

        self.note_cluster_id(&response);
        parse(&Answer::new(responder, response))
    }
}

/// Returns whether the nearest server checks its connections. Every release replaces `Server` in what it forwards.
fn is_from_checking_server(response: &Response) -> bool {
    // `Answer` describes the member behind a reverse proxy, and not that proxy.
    let release = response.headers.get(SERVER).and_then(parse_release);
    release.is_some_and(|release| !is_too_old(release))
}

fn parse<T: DeserializeOwned>(answer: &Answer) -> Result<T, HookKeysError> {
    if !answer.is_success()
        && let Ok(RefusedChange { message, refusal }) = serde_json::from_slice(&answer.body)
    {
        return Err(if let ChangeRefusal::Unverified(leg) = refusal {
            HookKeysError::Unverified(leg)
        } else if let ChangeRefusal::Denied(prefix) = refusal {
            HookKeysError::Refused(format!(
                "permission denied: this host's role must read all keys below {prefix}"
            ))
        } else if refusal == ChangeRefusal::NoProofs {
            HookKeysError::Unsupported(message)
        } else {
            HookKeysError::Refused(message)
        });
    }

    records::parse(answer).map_err(|error| match error.fault() {
        Fault::Unavailable => HookKeysError::Unavailable(error.to_string()),
        Fault::Refused => HookKeysError::Refused(error.to_string()),
        Fault::Unsupported => HookKeysError::Unsupported(format!(
            "the member behind {} is not oxetcd, or is too old for hooks from keys",
            answer.member
        )),
    })
}
