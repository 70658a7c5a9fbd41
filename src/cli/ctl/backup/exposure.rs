//! Keeps `etcdctl import` from copying protected keys into a cluster in which other hosts could read them.

use clap::{Arg, ArgMatches};
use serde_json::Value;

use oxetcd_base::cluster::Address;

use crate::session::Session;
use crate::{Exit, args, members};

const ALLOW_OPEN: &str = "allow-open";

pub(super) fn flag() -> Arg {
    args::switch(
        ALLOW_OPEN,
        "Import a backup that had access control into a cluster that serves other hosts without it.",
    )
}

/// Refuses a cluster of oxetcd that has no access control, and a member with an address other than loopback.
pub(super) async fn check_target(session: &Session, matches: &ArgMatches) -> Result<(), Exit> {
    if matches.get_flag(ALLOW_OPEN) {
        return Ok(());
    }

    let response = session.fetch("/v2/auth/enable").await?;
    let status: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    if !response.is_oxetcd || status["enabled"] != false {
        return Ok(());
    }

    let members = members::list(session).await?;
    let mut urls = members.iter().flat_map(|member| &member.client_urls);
    match urls.find(|url| !Address::parse(url).is_ok_and(|address| address.is_loopback())) {
        Some(url) => Err(Exit::refused(format!(
            "the backup had access control, which an import does not copy, so everyone who reaches {url} could read its \
             keys; nothing was imported (run etcdctl auth enable first, or add --{ALLOW_OPEN})"
        ))),
        None => Ok(()),
    }
}
