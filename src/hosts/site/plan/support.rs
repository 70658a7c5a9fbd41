//! Refuses a service that its hosts are too old for, before anything is written.

use oxetcd_hookfile::schema::support::describe_old_hosts;

use super::model::PlanInput;
use super::version::{Fault, SiteVersion};
use crate::Diagnostic;

/// Returns an error for each service whose hook one of its hosts does not understand.
pub(super) fn check_hosts(input: &PlanInput<'_>, new: &SiteVersion) -> Vec<Diagnostic> {
    let mut errors = Vec::new();
    for service in new.services.values() {
        let key = service.hook_key();
        let Some(hook) = service.keys.get(&key) else {
            continue;
        };

        // Leave out the hosts that have not reported, because they must not block the others.
        let schemas = service.hosts.keys().filter_map(|name| {
            let host = input.status.hosts.get(name)?;
            host.has_opted_in.then_some((name.as_str(), host.schema))
        });
        if let Some(need) = describe_old_hosts(&hook.to_text(), schemas) {
            let message = format!(
                "{} {need}, or take a host that is gone out of the site",
                service.name
            );
            errors.push(Fault::new(&key, &message).locate(input.compiled));
        }
    }
    errors
}
