//! The rule for the instances of a site. The outcome of a change covers only the services that the
//! change has touched.

use std::collections::BTreeSet;
use std::time::Duration;

use oxetcd_fleet::services::view::{ListedService, ServiceHost, ServiceView};

/// The time that an instance gets to return, as after a boot or in a rebuilt cluster.
pub const INSTANCE_GRACE: Duration = Duration::from_secs(30);

/// The time that an unconfirmed instance gets to turn out healthy or down. It covers two checks.
const DOUBT_GRACE: Duration = Duration::from_secs(10);

/// The time that a host's report may lag behind its turn. It applies even if the job's time is over.
pub const REPORT_DELAY: Duration = Duration::from_secs(2);

/// The instances that must not be down at the end of a job.
#[derive(Clone, Debug)]
pub struct AwaitedInstances {
    pub site: String,
    /// The service and the host of each instance, or `None` for all instances of the site.
    pub only: Option<BTreeSet<(String, String)>>,
}

impl AwaitedInstances {
    /// Removes the other instances from `view`.
    pub(super) fn select(&self, view: &mut ServiceView) {
        let Some(only) = &self.only else {
            return;
        };
        for ListedService { name, hosts, .. } in &mut view.services {
            hosts.retain(|host| only.contains(&(name.clone(), host.name.clone())));
        }
    }
}

/// Lists the service and the host of each instance that is down.
pub fn list_down(view: &ServiceView) -> Vec<(&str, &str)> {
    let mut down = Vec::new();
    for service in &view.services {
        let hosts = service
            .hosts
            .iter()
            .filter(|host| host.state == ServiceHost::DOWN);
        down.extend(hosts.map(|host| (service.name.as_str(), host.name.as_str())));
    }
    down
}

/// Returns how long the instances in `view` get to become healthy.
pub(super) fn choose_grace(view: &ServiceView, is_overdue: bool) -> Duration {
    let mut hosts = view.services.iter().flat_map(|service| &service.hosts);

    let grace = if !list_down(view).is_empty() {
        INSTANCE_GRACE
    } else if hosts.any(|host| host.state == ServiceHost::UNCONFIRMED) {
        DOUBT_GRACE
    } else {
        return Duration::ZERO;
    };
    if is_overdue { REPORT_DELAY } else { grace }
}
