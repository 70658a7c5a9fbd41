//! Warns of a check `primary` that passes nowhere, as with a mistyped path.

use super::facts::{Condition, HostFacts, ServiceFacts};
use super::view::Finding;
use crate::report::Level;

pub(super) fn explain_missing_primary(service: &ServiceFacts) -> Option<Finding> {
    // Any fault or turn may explain the lack of a primary, and has its own finding.
    let is_healthy_replica = |host: &HostFacts| {
        let mut instances = host.instances.iter();
        host.rate() == Condition::Healthy
            && instances.any(|instance| instance.is_primary.is_some())
            && !host.is_primary()
    };
    if service.hosts.is_empty() || !service.hosts.values().all(is_healthy_replica) {
        return None;
    }

    let text = "the check `primary` passes on no host, so a change may restart the hosts in any order; \
                each announcer's journal has the reason";
    Some(Finding::new(Level::Warning, text.to_owned()))
}
