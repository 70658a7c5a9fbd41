//! Finds the followers that may still send traffic to a drained host. A follower is a hook that
//! watches service keys, for example to configure a load balancer.

use oxetcd_agent::announce::{describe_follower, select_awaited};
use oxetcd_client::Client;
use oxetcd_client::fleet::FleetError;
use oxetcd_fleet::report::view::{FleetView, Host, Presence};
use oxetcd_fleet::report::{ANNOUNCED, DRAINED, Item, PendingFollower};
use oxetcd_fleet::rollout::{is_same_service, to_service_keys};

/// A service whose key has been removed, but which may still get traffic. Some hooks that watch the
/// key, such as a load balancer's, have not confirmed the removal yet.
pub(super) struct UnconfirmedWithdrawal {
    pub(super) label: String,
    /// A hook that watches the service's key and has not yet applied the key's removal. `None` if
    /// no particular hook is known to lag.
    pub(super) follower: Option<PendingFollower>,
    /// Whether the drain fails if the removal of the key stays unconfirmed.
    pub(super) is_required: bool,
}

impl UnconfirmedWithdrawal {
    /// Checks whether hooks, such as a load balancer's, have applied the removal of the drained
    /// service's key. Returns `None` if there is nothing left to wait for.
    ///
    /// `index` is a store index at which the key was already gone, or `None` if another host still
    /// announces the same key.
    pub(super) async fn find(
        client: &Client,
        view: &FleetView,
        host: &Host,
        service: &Item,
        index: Option<u64>,
    ) -> Result<Option<Self>, FleetError> {
        let is_current = host.state == Presence::Reporting && service.state == DRAINED;

        let follower = match (&service.announcer, index) {
            (Some(facts), _) if service.is_settling => facts.waits_for.clone(),
            (Some(_), _) if is_current => return Ok(None),
            (_, None) => return Ok(None),
            // Ask the cluster whether the hooks that watch the service's key have applied its
            // removal. The announcer's report cannot tell, because it is stale or lacks that result.
            (_, Some(index)) => {
                let api = service.api.unwrap_or_default();
                match client
                    .wait_for_followers(api, service.key_or_name(), index)
                    .await
                {
                    Ok(progress) if !progress.is_confirmed() => {
                        select_awaited(&progress, true).cloned()
                    }
                    Ok(_) | Err(FleetError::Unsupported | FleetError::Denied) => return Ok(None),
                    Err(error) => return Err(error),
                }
            }
        };

        // An unconfirmed removal fails the drain only if this instance is healthy and the service
        // has another instance. The last instance is exempt, because a load balancer might refuse
        // to drop its last backend.
        let is_healthy = is_current && service.is_failing != Some(true);
        Ok(Some(Self {
            label: service.label(),
            follower,
            is_required: is_healthy && has_other_instance(view, host, service),
        }))
    }

    /// Returns whether only failing hooks have yet to apply the removal of this service's key.
    pub(super) fn is_stuck(&self) -> bool {
        // Check only `follower`, because `select_awaited` picks a failing hook only when all
        // pending hooks are failing.
        self.follower
            .as_ref()
            .is_some_and(|follower| follower.is_failing)
    }

    pub(super) fn describe(&self) -> String {
        let follower = self
            .follower
            .as_ref()
            .map_or_else(|| String::from("a subscriber"), describe_follower);
        format!(
            "{follower} may still send traffic to {}",
            self.label.escape_debug()
        )
    }
}

fn has_other_instance(view: &FleetView, host: &Host, service: &Item) -> bool {
    let to_key = |item: &Item| {
        to_service_keys(&[&[item.label()]])
            .pop()
            .unwrap_or_default()
    };
    let key = to_key(service);

    view.hosts
        .iter()
        .filter(|other| other.name != host.name)
        .flat_map(|other| &other.items.services)
        .any(|item| item.state == ANNOUNCED && is_same_service(&key, &host.name, &to_key(item)))
}
