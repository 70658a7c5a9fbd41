//! `/v2/secrets`: the replacement of the cluster's secret, with managed TLS.

use oxetcd_base::cluster::join_token::ShortId;
use oxetcd_base::cluster::secret::Secret;
use oxetcd_lifecycle::membership::replacement::{CurrentSecret, NextSecret};

use crate::http::ApiState;
use crate::http::reply::{self, Reply};
use crate::service::enrolment::hosts::HostError;

/// Lists the secrets of each member, by the ids of their CAs.
pub(super) async fn list(api: &ApiState) -> Result<Reply, HostError> {
    Ok(reply::json_line(&api.service.list_secrets().await?))
}

/// Gives all members a new secret.
pub(super) async fn add(api: &ApiState, body: &[u8]) -> Result<Reply, HostError> {
    // Do not report the parser's error, which may quote the secret.
    let next = serde_json::from_slice::<NextSecret>(body).ok();
    let next = next.and_then(|next| Some((Secret::parse(&next.secret)?, next.approval)));
    let Some((secret, approval)) = next else {
        return Ok(reply::invalid_message(
            "expected a JSON object with secret and approval, in hex",
        ));
    };

    api.service.add_secret(&secret, &approval).await?;
    Ok(reply::done())
}

/// Drops all secrets but one.
pub(super) async fn make_current(api: &ApiState, body: &[u8]) -> Result<Reply, HostError> {
    let current = serde_json::from_slice::<CurrentSecret>(body).ok();
    let Some(ca) = current.and_then(|current| ShortId::parse(&current.ca)) else {
        return Ok(reply::invalid_message(
            "expected a JSON object with the id of a CA as ca",
        ));
    };

    api.service.drop_other_secrets(ca).await?;
    Ok(reply::done())
}
