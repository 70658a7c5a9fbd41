//! Keeps `etcdctl import` from copying protected keys into a cluster in which other hosts could read them.

use std::fmt::Display;

use clap::{Arg, ArgMatches};
use serde_json::Value;

use oxetcd_base::cluster::Address;
use oxetcd_base::proto::AuthStatusRequest;
use oxetcd_client::{Answer, Fault};

use crate::Exit;
use crate::cluster::members;
use crate::frame::args;
use crate::frame::session::Session;

const ALLOW_OPEN: &str = "allow-open";

const V2_STATUS_PATH: &str = "/v2/auth/enable";

pub(super) fn flag() -> Arg {
    args::switch(
        ALLOW_OPEN,
        "Import keys that had access control into a cluster that serves other hosts without it.",
    )
}

/// Refuses a cluster of oxetcd that has no access control, and a member with an address other than loopback.
pub(super) async fn check_target(session: &Session, matches: &ArgMatches) -> Result<(), Exit> {
    if matches.get_flag(ALLOW_OPEN) {
        return Ok(());
    }

    let response = fetch_v2_status(session).await?;
    if !response.is_oxetcd || parse_v2_status(&response) != Some(false) {
        return Ok(());
    }

    let members = members::list(session).await?;
    let mut urls = members.iter().flat_map(|member| &member.client_urls);
    match urls.find(|url| !Address::parse(url).is_ok_and(|address| address.is_loopback())) {
        Some(url) => Err(Exit::refused(format!(
            "the source of these keys had access control, which an import does not copy, so everyone who reaches {url} could \
             read them; nothing was imported (run etcdctl auth enable first, or add --{ALLOW_OPEN})"
        ))),
        None => Ok(()),
    }
}

/// Returns whether the v2 API shows that access control is on. For oxetcd, that holds for both APIs.
pub(super) async fn has_v2_access_control(session: &Session) -> Result<bool, Exit> {
    let response = fetch_v2_status(session).await?;
    let is_denied = matches!(response.status, 401 | 403);
    Ok(is_denied || parse_v2_status(&response) == Some(true))
}

/// Returns whether the v3 API shows that access control is on. etcd 3.4 lacks the call.
pub(super) async fn has_v3_access_control(session: &Session) -> Result<bool, Exit> {
    match session.client.call(&AuthStatusRequest {}).await {
        Ok(status) => Ok(status.enabled),
        // etcd tells only root, if access control is on.
        Err(error) if error.is_unauthorized() => Ok(true),
        Err(error) if error.fault() == Fault::Unsupported => Ok(false),
        Err(error) => Err(refuse_unknown(error)),
    }
}

async fn fetch_v2_status(session: &Session) -> Result<Answer, Exit> {
    let response = session
        .fetch(V2_STATUS_PATH)
        .await
        .map_err(refuse_unknown)?;
    if response.is_unavailable() {
        let Answer { member, status, .. } = response;
        return Err(refuse_unknown(format!(
            "{member} responds with status {status}"
        )));
    }
    Ok(response)
}

fn refuse_unknown(cause: impl Display) -> Exit {
    Exit::refused(format!(
        "cannot tell whether access control is on: {cause}; no key was copied, so repeat the command"
    ))
}

fn parse_v2_status(response: &Answer) -> Option<bool> {
    let status: Value = serde_json::from_slice(&response.body).ok()?;
    status["enabled"].as_bool()
}
