//! Keeps a host from announcing a service that its site has taken from it while it was away.
//!
//! Rights do not suffice for this, because root on a member may write any key.

use std::path::Path;

use tonic::Code;

use oxetcd_base::access::site_layout::{UNIT_DIRECTORY, announcer_unit, parse_instance_key};
use oxetcd_client::{Client, HookKeysError, v3};

use super::keyspace::{AnnounceFailure, Entry};

/// Refuses `entry` if an apply or an undo has taken its service from this host. A restored or
/// rebuilt cluster refuses nothing before its next apply.
pub(super) async fn check(client: &Client, entry: Entry<'_>) -> Result<(), AnnounceFailure> {
    let Some((site, service, _)) = parse_instance_key(entry.key) else {
        return Ok(());
    };
    // Require the site's unit, because a hand-written announcer may also have a key of this form.
    let unit_file = Path::new(UNIT_DIRECTORY).join(announcer_unit(site, service));
    if !unit_file.exists() {
        return Ok(());
    }

    let fetching = Box::pin(client.fetch_site_hooks(site));
    match entry.limit(client, fetching).await? {
        Ok(listed) if listed.is_deliberate && !listed.hooks.has_hook(service) => {
            Err(AnnounceFailure::Refused(v3::Error::Status {
                code: Code::FailedPrecondition,
                message: format!("the site {site} no longer assigns {service} to this host"),
            }))
        }
        Err(HookKeysError::Unavailable(why)) => Err(AnnounceFailure::Unavailable(why)),
        Ok(_) | Err(_) => Ok(()),
    }
}
