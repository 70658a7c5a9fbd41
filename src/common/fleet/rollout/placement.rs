//! The hosts that a site's assignments give each service to.

use std::collections::{BTreeMap, BTreeSet};

/// The assignments of one site, resolved to hosts.
#[derive(Clone, Debug, Default)]
pub struct Placement {
    /// The hosts of each assigned service. A service has none while its targets match no host.
    pub services: BTreeMap<String, BTreeSet<String>>,
    /// Whether an apply or an undo has made the assignments. Only then do hosts retire services.
    pub is_deliberate: bool,
}

/// A service that a change has given to a host, or has taken from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    pub site: String,
    pub service: String,
    pub host: String,
    pub is_gain: bool,
}

impl Placement {
    pub fn has(&self, service: &str, host: &str) -> bool {
        self.services
            .get(service)
            .is_some_and(|hosts| hosts.contains(host))
    }

    /// Returns whether `host` must retire `service` if it runs that service.
    pub fn excludes(&self, service: &str, host: &str) -> bool {
        self.is_deliberate && !self.has(service, host)
    }

    /// Lists each service with each of its hosts.
    pub fn list(&self) -> impl Iterator<Item = (&String, &String)> {
        let services = self.services.iter();
        services.flat_map(|(service, hosts)| hosts.iter().map(move |host| (service, host)))
    }

    /// Lists the losses and the gains that lead from this placement of `site` to `next`.
    pub fn list_reassignments(&self, site: &str, next: &Self) -> Vec<Reassignment> {
        let pairs = self.list().chain(next.list());
        pairs
            .filter(|(service, host)| self.has(service, host) != next.has(service, host))
            .map(|(service, host)| Reassignment {
                site: site.to_owned(),
                service: service.clone(),
                host: host.clone(),
                is_gain: next.has(service, host),
            })
            .collect()
    }
}
