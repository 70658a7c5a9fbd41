//! Asks the cluster whether the hosts that keep a hook can spare this host's instances.

use oxetcd_client::{Client, Fault};
use oxetcd_fleet::rollout::KeyScope;
use oxetcd_fleet::rollout::order::{OrderQuery, OrderWait, RetirementQuery};

use super::rules::Blocker;
use super::site::check_departure;
use crate::services::announces_any;

/// Fails while the retirement of the hook `name` would leave too few healthy instances. A
/// service of a `site` also waits for its new hosts and its balancers.
pub(super) async fn check_instances(
    client: &Client,
    name: &str,
    site: Option<&str>,
    retirement: &RetirementQuery,
) -> Result<(), Blocker> {
    let services = retirement.services.as_deref();
    if site.is_none() && services.is_some_and(<[String]>::is_empty) {
        return Ok(());
    }

    let query = OrderQuery {
        hook: name.to_owned(),
        scope: KeyScope {
            api: retirement.api,
            keys: vec![retirement.key.clone()],
            recursive: false,
        },
        has_removals: true,
        retirement: Some(retirement.clone()),
        ..OrderQuery::default()
    };
    let error = match Box::pin(client.fetch_clearance(&query)).await {
        Ok(clearance) => {
            return match (clearance.removal_wait, site) {
                (Some(wait), _) => Err(Blocker::Fleet(wait)),
                (None, Some(site)) => check_departure(client, site, name).await,
                (None, None) => Ok(()),
            };
        }
        Err(error) => error,
    };

    let is_refused = error.fault() != Fault::Unavailable;
    if is_refused && site.is_none() && !announces(client, services).await {
        return Ok(());
    }
    Err(Blocker::Fleet(OrderWait {
        reason: format!("no member confirms that its services can be spared: {error}"),
        is_stuck: is_refused,
        ..OrderWait::default()
    }))
}

async fn announces(client: &Client, services: Option<&[String]>) -> bool {
    let announced = announces_any(client, services).await;
    announced.unwrap_or_else(|_| client.local_daemon().existing_socket().is_some())
}
