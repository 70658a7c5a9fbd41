//! Warns if `etcdctl import` takes a running site back to the state of a file.

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::util::lossy::lossy;
use oxetcd_client::RecordError;
use oxetcd_system::host::stderr;

use super::dump::Saved;
use crate::session::Session;

/// Lists the sites whose definitions are among `nodes`.
pub(super) fn list_sites(nodes: &[Saved]) -> Vec<String> {
    let sites = nodes
        .iter()
        .filter_map(|saved| layout::parse_assignments_key(&saved.key));
    sites.map(String::from).collect()
}

/// Warns of each of `sites` that `nodes` change in the cluster.
pub(super) async fn warn_of_changes(session: &Session, sites: &[String], nodes: &[Saved]) {
    for site in sites {
        let problem = match would_change(session, site, nodes).await {
            Ok(false) | Err(RecordError::Unsupported(_)) => continue,
            Ok(true) => format!(
                "the file has another version of the site {site}, to which its hosts now go back"
            ),
            Err(error) => format!(
                "the file has the site {site}, whose hosts may go back to that version; cannot compare it: {error}"
            ),
        };
        stderr::line(format_args!(
            "warning: {problem}\nto return to your current version, run etcdctl apply in the site, with its secrets; \
             --prefix imports only your own keys"
        ));
    }
}

/// Returns whether the cluster has a key of `site` with another value. A missing key does not count, because an
/// interrupted import leaves such keys.
async fn would_change(session: &Session, site: &str, nodes: &[Saved]) -> Result<bool, RecordError> {
    let is_of_site =
        |saved: &Saved| layout::parse_key(&saved.key).is_some_and(|(name, _)| name == site);
    if !nodes.iter().any(is_of_site) {
        return Ok(false);
    }

    let client = session.with_secrecy(true).client;
    let stored = client.fetch_site_keys(site).await?;
    Ok(nodes.iter().any(|saved| {
        let both = stored.keys.get(&saved.key).zip(saved.value.as_ref());
        both.is_some_and(|(current, imported)| lossy(current) != **imported)
    }))
}
