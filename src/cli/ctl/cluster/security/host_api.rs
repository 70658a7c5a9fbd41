//! Requests about enrolled hosts.

use hyper::Method;
use serde_json::Value;

use oxetcd_client::Answer;
use oxetcd_lifecycle::membership::enrolment::{HostList, Verdict};
use oxetcd_lifecycle::membership::replacement::SecretList;

use super::auth;
use crate::Exit;
use crate::frame::session::Session;

const UNAUTHORIZED: u16 = 401;

/// Fetches the enrolled hosts.
pub(crate) async fn list(session: &Session) -> Result<HostList, Exit> {
    auth::parse(&send(session, Method::GET, "hosts", None).await?)
}

/// Fetches the enrolled hosts; none if the caller may not list them.
pub(crate) async fn list_if_allowed(session: &Session) -> Result<Option<HostList>, Exit> {
    let answer = session.fetch("/v2/hosts").await?;
    (answer.status != UNAUTHORIZED)
        .then(|| auth::parse(&expect(answer)?))
        .transpose()
}

/// Fetches the secrets of all members, by the ids of their CAs.
pub(crate) async fn list_secrets(session: &Session) -> Result<SecretList, Exit> {
    auth::parse(&send(session, Method::GET, "secrets", None).await?)
}

/// Fetches whether access control is enabled.
pub(crate) async fn has_access_control(session: &Session) -> Result<bool, Exit> {
    let state: Value = auth::parse(&send(session, Method::GET, "auth/enable", None).await?)?;
    Ok(state["enabled"] == true)
}

/// Sends a request to `path` below `/v2`, and fails unless it succeeds.
pub(crate) async fn send(
    session: &Session,
    method: Method,
    path: &str,
    json: Option<Value>,
) -> Result<Answer, Exit> {
    let path = format!("/v2/{path}");
    expect(session.request(method, &path, json).await?)
}

/// Fails unless a request has succeeded.
pub(super) fn expect(answer: Answer) -> Result<Answer, Exit> {
    if answer.is_success() {
        return Ok(answer);
    }
    let verdict: Verdict = serde_json::from_slice(&answer.body).unwrap_or_default();
    if answer.status == 404 && verdict.message.is_none() {
        return Err(Exit::refused(format!(
            "{} lacks this command: it is not oxetcd, or its release is too old",
            answer.member
        )));
    }
    Err(verdict
        .message
        .map_or_else(|| Exit::from_answer(&answer), Exit::refused)
        .unauthorized_if(answer.status == UNAUTHORIZED))
}

/// Returns the error for a feature that the member lacks.
pub(super) fn outdated(feature: &str) -> Exit {
    Exit::refused(format!(
        "{feature} is missing from the member's response: its release is too old, so upgrade it"
    ))
}
