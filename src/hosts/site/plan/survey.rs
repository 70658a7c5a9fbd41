//! Renders services for their targets instead of their hosts, to learn what does not depend on a change.

use std::collections::BTreeMap;

use oxetcd_fleet::site::{SiteStatus, StoredSite};
use oxetcd_template::host::HostFacts;
use oxetcd_template::sandbox::Batch;

use super::delivery;
use super::rendering::{Backends, HostRendering, Renderer};
use super::version::{STAND_IN_ADDRESS, ServiceVersion, SiteVersion, to_host_name};
use crate::content::Readers;

/// The `EnvironmentFile` settings of all services, by target.
pub(super) type SiteReaders = BTreeMap<String, Readers>;

/// Finds the settings, if the site has a secret whose delivery they could affect.
pub(super) fn find_readers(site: &SiteVersion, batch: &Batch) -> SiteReaders {
    let mut readers = SiteReaders::new();
    if !site.services.values().any(ServiceVersion::has_secrets) {
        return readers;
    }

    for service in site.services.values() {
        let mut values = service.keys.values();
        if !values.any(|value| value.to_text().contains("EnvironmentFile")) {
            continue;
        }

        visit_targets(site, service, batch, |_, target, rendering| {
            let found = Readers::new(&delivery::list_files(rendering));
            readers
                .entry(target.to_owned())
                .or_default()
                .add_foreign(&found);
        });
    }
    readers
}

/// Calls `visit` for each target of `service`. It skips a target whose templates fail, which other checks report.
pub(super) fn visit_targets(
    site: &SiteVersion,
    service: &ServiceVersion,
    batch: &Batch,
    mut visit: impl FnMut(&Renderer<'_>, &str, &HostRendering<'_>),
) {
    let backends = list_stand_ins(site, service);
    let Ok(renderer) = Renderer::new(service, &backends, batch) else {
        return;
    };

    for target in service.targets.keys() {
        let host = HostFacts {
            name: Some(to_host_name(target)),
            address: Some(STAND_IN_ADDRESS.to_owned()),
            failure: String::new(),
        };
        if let Ok(rendering) = renderer.render(target, host) {
            visit(&renderer, target, &rendering);
        } else if renderer.has_runaway() {
            return;
        }
    }
}

/// Lists stand-ins for the instances of the services that `service` follows.
pub(super) fn list_stand_ins(site: &SiteVersion, service: &ServiceVersion) -> Backends {
    Backends::from_iter(service.list_followed().into_iter().map(|name| {
        let stand_ins = site.list_backends(name, &StoredSite::default(), &SiteStatus::default());
        (name.clone(), stand_ins)
    }))
}
