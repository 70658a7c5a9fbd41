//! `/v2/secrets`: the replacement of the cluster's secret, with managed TLS.

use oxetcd_base::cluster::join_token::ShortId;
use oxetcd_base::cluster::secret::Secret;
use oxetcd_lifecycle::membership::replacement::{CurrentSecret, NextSecret};

use crate::http::ApiState;
use crate::http::reply::{self, Reply};

/// Lists the secrets of each member, by the ids of their CAs.
pub(super) async fn list(api: &ApiState) -> Reply {
    match api.service.list_secrets().await {
        Ok(list) => reply::json_line(&list),
        Err(error) => reply::refused_host(&error),
    }
}

/// Gives all members a new secret.
pub(super) async fn add(api: &ApiState, body: &[u8]) -> Reply {
    // Do not report the parser's error, which may quote the secret.
    let next = serde_json::from_slice::<NextSecret>(body).ok();
    let next = next.and_then(|next| Some((Secret::parse(&next.secret)?, next.approval)));
    let Some((secret, approval)) = next else {
        return reply::invalid_message("expected a JSON object with secret and approval, in hex");
    };

    match api.service.add_secret(&secret, &approval).await {
        Ok(()) => reply::done(),
        Err(error) => reply::refused_host(&error),
    }
}

/// Drops all secrets but one.
pub(super) async fn make_current(api: &ApiState, body: &[u8]) -> Reply {
    let current = serde_json::from_slice::<CurrentSecret>(body).ok();
    let Some(ca) = current.and_then(|current| ShortId::parse(&current.ca)) else {
        return reply::invalid_message("expected a JSON object with the id of a CA as ca");
    };

    match api.service.drop_other_secrets(ca).await {
        Ok(()) => reply::done(),
        Err(error) => reply::refused_host(&error),
    }
}
