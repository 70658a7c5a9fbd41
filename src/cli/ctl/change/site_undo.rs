//! Keeps `etcdctl undo` from removing a site's services by accident.

use std::collections::BTreeSet;

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::history::{ByteString, HistoryEntry};
use oxetcd_fleet::site::Assignments;

use super::site_history::add_public_values;
use crate::Exit;
use crate::frame::session::Session;

/// Fails if the undo of `change` would retire a service on all its hosts.
///
/// After a rebuild or a restore, an apply adds services to the cluster that hosts have run all
/// along. Its undo would stop them, and the history cannot tell it from any other addition.
pub(super) async fn refuse_retirement(
    session: &Session,
    site: &str,
    mut change: HistoryEntry,
) -> Result<(), Exit> {
    add_public_values(session, site, &mut change).await?;
    let key = layout::assignments_key(site);
    let Some(diff) = change.keys.iter().find(|diff| *diff.key == *key.as_bytes()) else {
        return Ok(());
    };

    let kept = list_services(diff.before.as_ref());
    let mut retired = list_services(diff.after.as_ref());
    retired.retain(|service| !kept.contains(service));
    if retired.is_empty() {
        return Ok(());
    }

    Err(Exit::refused(format!(
        "the undo of change {} would stop and remove {} on all hosts, so nothing was changed\n\
         this includes hosts that ran a service before that change, as after a rebuild or a restore of the cluster\n\
         apply an earlier version of the site, or pass --force",
        change.id,
        join_names(retired.iter().map(String::as_str))
    )))
}

fn list_services(json: Option<&ByteString>) -> BTreeSet<String> {
    let assignments = json.and_then(|json| Assignments::parse(json));
    let targets = assignments.unwrap_or_default().targets.into_values();
    targets.flat_map(|target| target.services).collect()
}
