//! Keeps secrets and protected keys out of a cluster in which other hosts could read them without credentials.

use std::fmt::Display;
use std::time::Duration;

use clap::Arg;
use serde_json::Value;

use oxetcd_base::cluster::Address;
use oxetcd_base::proto::AuthStatusRequest;
use oxetcd_client::{Answer, Client, Fault, Request};
use oxetcd_system::net::explain::TlsError;
use oxetcd_system::net::tls::Connector;

use super::args;
use super::session::Session;
use crate::Exit;

pub(crate) const ALLOW_OPEN: &str = "allow-open";

const STATUS_PATH: &str = "/v2/auth/enable";

/// The longest wait for the handshake that shows whether a port demands a client certificate.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn flag() -> Arg {
    args::switch(
        ALLOW_OPEN,
        "Write secret or protected keys although other hosts can read them without credentials.",
    )
}

/// Refuses a cluster of oxetcd that has no access control, if a member serves other hosts without a client certificate.
/// `subject` names what those hosts could read.
pub(crate) async fn refuse(session: &Session, subject: &str) -> Result<(), Exit> {
    let response = fetch_status(session).await?;
    if !response.is_oxetcd || parse_status(&response) != Some(false) {
        return Ok(());
    }

    for url in list_client_urls(session).await? {
        let is_protected = match Address::parse(&url) {
            Ok(address) => address.is_loopback() || Box::pin(demands_certificate(address)).await,
            Err(_) => false,
        };
        if !is_protected {
            return Err(Exit::refused(format!(
                "this cluster has no access control, so everyone who reaches {url} could read {subject}; \
                 nothing was changed (run etcdctl auth enable first, or add --{ALLOW_OPEN})"
            )));
        }
    }
    Ok(())
}

/// Returns whether the v2 API shows that access control is on. For oxetcd, that holds for both APIs.
pub(crate) async fn has_v2_access_control(session: &Session) -> Result<bool, Exit> {
    let response = fetch_status(session).await?;
    let is_denied = matches!(response.status, 401 | 403);
    Ok(is_denied || parse_status(&response) == Some(true))
}

/// Returns whether the v3 API shows that access control is on. etcd 3.4 lacks the call.
pub(crate) async fn has_v3_access_control(session: &Session) -> Result<bool, Exit> {
    match session.client.call(&AuthStatusRequest {}).await {
        Ok(status) => Ok(status.enabled),
        // etcd tells only root, if access control is on.
        Err(error) if error.is_unauthorized() => Ok(true),
        Err(error) if error.fault() == Fault::Unsupported => Ok(false),
        Err(error) => Err(refuse_unknown(error)),
    }
}

fn refuse_unknown(cause: impl Display) -> Exit {
    Exit::refused(format!(
        "cannot tell whether access control is on: {cause}; no key was written, so repeat the command"
    ))
}

async fn list_client_urls(session: &Session) -> Result<Vec<String>, Exit> {
    let response = session.fetch("/v2/members").await?;
    Exit::unless_success(&response)?;

    let list: Value = serde_json::from_slice(&response.body).map_err(refuse_unknown)?;
    let members = list["members"].as_array().into_iter().flatten();
    let urls = members.filter_map(|member| member["clientURLs"].as_array());
    let urls = urls.flatten().filter_map(Value::as_str);
    Ok(urls.map(str::to_owned).collect())
}

/// Returns whether `address` turns away a client that has no certificate.
async fn demands_certificate(address: Address) -> bool {
    // The request has no credentials, so it may go to a server that this host cannot verify.
    let tls = Connector::default();
    if !address.url().starts_with("https://") || tls.skip_verification().is_err() {
        return false;
    }

    let client = Client::new(vec![address.clone()])
        .with_tls(tls.clone())
        .with_timeout(PROBE_TIMEOUT);
    let response = client.peek(&Request::page(STATUS_PATH)).await;
    let failure = tls.failures.last(&address);
    response.is_err() && matches!(failure, Some(TlsError::CertificateRequired))
}

async fn fetch_status(session: &Session) -> Result<Answer, Exit> {
    let response = session.fetch(STATUS_PATH).await.map_err(refuse_unknown)?;
    if response.is_unavailable() {
        let Answer { member, status, .. } = response;
        return Err(refuse_unknown(format!(
            "{member} responds with status {status}"
        )));
    }
    Ok(response)
}

fn parse_status(response: &Answer) -> Option<bool> {
    let status: Value = serde_json::from_slice(&response.body).ok()?;
    status["enabled"].as_bool()
}
