//! Finds the restarts that cannot succeed while a service is renamed, merged or adopted.
//!
//! A renamed service cannot restart, because its host may no longer announce the former name, which
//! the balancers still list. A balancer that takes over follows only after its first turn.

use oxetcd_hookfile::steps::list_start_commands;

use super::effect::Comparer;
use super::model::{Action, CommandKind, ServiceChange};
use super::order::Transition;
use super::rendering::HostRendering;
use super::version::{Fault, ServiceVersion, SiteVersion};

/// Returns the service that leaves `host` while `service` arrives there with the same unit.
pub(super) fn find_former<'a>(
    old: &'a SiteVersion,
    new: &SiteVersion,
    service: &ServiceVersion,
    host: &str,
) -> Option<&'a ServiceVersion> {
    if runs(old, &service.name, host) {
        return None;
    }
    find_leaving(old, new, service, host)
}

/// Returns a service that leaves `host`, and has the same unit there as `service`.
fn find_leaving<'a>(
    old: &'a SiteVersion,
    new: &SiteVersion,
    service: &ServiceVersion,
    host: &str,
) -> Option<&'a ServiceVersion> {
    let unit = find_unit(service, host)?;
    old.services
        .values()
        .find(|former| find_unit(former, host) == Some(unit) && !runs(new, &former.name, host))
}

/// Names a path or a setting for which a renamed service would restart.
pub(super) fn find_edit(before: &HostRendering<'_>, after: &HostRendering<'_>) -> Option<String> {
    if after.hook.prepare.is_some() && after.hook.prepare != before.hook.prepare {
        return Some(String::from("`prepare`"));
    }

    if list_start_commands(after.hook) != list_start_commands(before.hook) {
        return Some(String::from("`before-start` or `after-start`"));
    }

    if !after.hook.list_added_packages(Some(before.hook)).is_empty() {
        return Some(String::from("`packages`"));
    }

    let effect = Comparer::default().compare(Some(before), after);
    let mut files = effect.files.iter();
    let edited = files.find(|file| file.unknown.is_none())?;
    Some(edited.path.display().to_string())
}

impl Transition<'_> {
    /// Finds a restart of an existing service that a merge, a rename or an adoption would block.
    pub(super) fn find_blocked_takeover(&self) -> Option<Fault> {
        let mut edits = self
            .changes
            .iter()
            .filter(|change| change.effect.action == Action::Change);
        edits.find_map(|change| {
            self.check_merge(change)
                .or_else(|| self.check_balancers(change))
        })
    }

    /// Refuses the restart of a unit that a leaving service also announces.
    fn check_merge(&self, change: &ServiceChange) -> Option<Fault> {
        if !change.effect.has_restart() {
            return None;
        }

        let service = self.new.services.get(&change.service)?;
        let leaving = change
            .hosts
            .iter()
            .find_map(|host| find_leaving(self.old, self.new, service, host))?;
        let message = format!(
            "{} cannot restart its unit while {}, which has the same unit, leaves a host; keep {1}, if only without files, and remove it in a later apply",
            service.name, leaving.name
        );
        Some(Fault::new(&service.hook_key(), &message))
    }

    /// Refuses the restart of a backend beside a balancer that takes over. The backend would hold
    /// the host's turn while it waits for the balancer.
    fn check_balancers(&self, change: &ServiceChange) -> Option<Fault> {
        let mut commands = change.effect.commands.iter();
        if !commands
            .any(|command| command.kind == CommandKind::Restart && command.unknown.is_none())
        {
            return None;
        }

        let backend = &change.service;
        for (name, balancer) in &self.new.services {
            if balancer.list_followed().contains(backend)
                && let Some(host) = change
                    .hosts
                    .iter()
                    .find(|host| self.takes_over(balancer, host))
            {
                let message = format!(
                    "{name} takes over a balancer on {host}, so {backend} cannot restart there in the same apply; apply the two changes separately"
                );
                return Some(Fault::new(&balancer.hook_key(), &message));
            }
        }
        None
    }

    /// Returns whether `service` replaces a hand-written hook or another service on `host`.
    fn takes_over(&self, service: &ServiceVersion, host: &str) -> bool {
        let status = self.input.status.hosts.get(host);
        let has_hook = status.is_some_and(|status| status.other_hooks.contains(&service.name));
        let arrives = service.hosts.contains_key(host) && !runs(self.old, &service.name, host);
        arrives && (has_hook || find_former(self.old, self.new, service, host).is_some())
    }
}

fn runs(site: &SiteVersion, name: &str, host: &str) -> bool {
    let service = site.services.get(name);
    service.is_some_and(|service| service.hosts.contains_key(host))
}

fn find_unit<'a>(service: &'a ServiceVersion, host: &str) -> Option<&'a str> {
    service.find_settings(service.hosts.get(host)?)?.unit()
}
