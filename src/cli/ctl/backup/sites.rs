//! Keeps `etcdctl import` from taking a running site back to the state of a file by accident.

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::util::lossy::lossy;
use oxetcd_system::host::stderr;

use super::dump::Saved;
use crate::Exit;
use crate::session::Session;

/// Lists the sites whose definitions are among `nodes`.
pub(super) fn list_sites(nodes: &[Saved]) -> Vec<String> {
    let sites = nodes
        .iter()
        .filter_map(|saved| layout::parse_assignments_key(&saved.key));
    sites.map(String::from).collect()
}

/// Fails if `nodes` would change one of `sites` in the cluster. Only warns if the operator `has_prefix`.
pub(super) async fn check(
    session: &Session,
    sites: &[String],
    nodes: &[Saved],
    has_prefix: bool,
) -> Result<(), Exit> {
    for site in sites {
        if !would_change(session, site, nodes).await {
            continue;
        }

        let effect = format!(
            "the file has another version of the site {site}, to which its hosts would go back"
        );
        if !has_prefix {
            return Err(Exit::refused(format!(
                "nothing was imported, because {effect}; select your own keys with --prefix, and change the site with \
                 etcdctl apply. To import the site too, pass --prefix /"
            )));
        }
        stderr::line(format_args!(
            "warning: {effect}; to return to your current one, run etcdctl apply"
        ));
    }
    Ok(())
}

/// Returns whether the cluster has a key of `site` with another value. A missing key does not count, so that an
/// interrupted import can be repeated.
async fn would_change(session: &Session, site: &str, nodes: &[Saved]) -> bool {
    // A server without sites fails this request.
    let client = session.with_secrecy(true).client;
    let Ok(stored) = client.fetch_site_keys(site).await else {
        return false;
    };

    nodes.iter().any(|saved| {
        let both = stored.keys.get(&saved.key).zip(saved.value.as_ref());
        both.is_some_and(|(current, imported)| lossy(current) != **imported)
    })
}
