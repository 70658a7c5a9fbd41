//! Finds the removals that would take down a service that stays in the site.

use super::model::Action;
use super::order::Transition;
use super::version::ServiceVersion;

impl Transition<'_> {
    /// Describes each removal of a primary, and of a service's last healthy instances.
    pub(super) fn list_outages(&self) -> Vec<String> {
        let services = self.new.services.values();
        services
            .filter_map(|service| self.find_outage(service))
            .collect()
    }

    pub(super) fn find_outage(&self, service: &ServiceVersion) -> Option<String> {
        let name = &service.name;
        let losing = self.list_hosts(name, Action::Remove);
        let instances = service.list_instances(self.input.stored);
        let (leaving, staying): (Vec<&str>, Vec<&str>) = instances
            .iter()
            .map(|instance| instance.name.as_str())
            .partition(|host| losing.contains(host));
        if leaving.is_empty() || service.hosts.is_empty() {
            return None;
        }

        // If the change also starts or repairs an instance, the leaving hosts wait for that one.
        let mut changes = self.changes.iter();
        let may_gain_instance =
            changes.any(|change| change.service == *name && change.effect.action != Action::Remove);
        if staying.is_empty() && !may_gain_instance {
            let host = leaving[0];
            return Some(format!(
                "{host} has the last healthy instance of {name}; repair or add another one first"
            ));
        }

        // Ignore the last report of a silent host if another host has become the primary since.
        let hosts = self.input.status.hosts.iter();
        let (primary, _) = hosts
            .filter(|(_, status)| status.primary_of.contains(name))
            .min_by_key(|(host, status)| (status.is_silent, !leaving.contains(&host.as_str())))?;
        leaving
            .contains(&primary.as_str())
            .then(|| format!("{primary} has the primary of {name}; switch over first"))
    }
}
