//! Describes the order of a service's hosts: which change side by side, and which goes last.

use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::rollout::AtOnce;
use oxetcd_hookfile::schema::file::Hook;

use super::model::{Action, CommandKind, ServiceChange};
use super::order::Transition;
use super::version::ServiceVersion;

impl Transition<'_> {
    /// Describes the order of the hosts of the service, unless they change one at a time.
    pub(super) fn describe_batches(&self, service: &ServiceVersion) -> Option<String> {
        let name = &service.name;
        let hook = service.hooks.first()?;
        let site = hook.site.as_ref()?;

        let changes = Vec::from_iter(
            self.changes
                .iter()
                .filter(|change| change.service == *name && is_more_than_check(change)),
        );
        let hosts = Vec::from_iter(changes.iter().flat_map(|change| &change.hosts));
        let mut text = match site.at_once {
            Some(limit) => {
                // The canary goes alone, and only a running instance needs others to stay up.
                let mut count = to_usize(limit, service).min(hosts.len().saturating_sub(1));
                let mut actions = changes.iter().map(|change| change.effect.action);
                if actions.all(|action| action == Action::Change) {
                    count = count.min(count_spare(hook, service));
                }
                if count < 2 {
                    return None;
                }
                format!("{name} changes on one host first, and then on up to {count} at a time")
            }
            None => self.describe_first_run(hook, &changes, hosts.len())?,
        };

        if site.before_start.is_some() {
            text += "; one at a time runs before-start and starts its units";
        }
        Some(text)
    }

    /// Names the primary that goes last, or says that the change cannot know it.
    pub(super) fn describe_primary(&self, service: &ServiceVersion) -> Option<String> {
        let name = &service.name;
        let changes = self.changes.iter().filter(|change| {
            change.service == *name
                && change.effect.action == Action::Change
                && is_more_than_check(change)
        });
        let hosts = Vec::from_iter(changes.flat_map(|change| &change.hosts));
        if hosts.len() < 2 || !service.hooks.iter().any(has_primary) {
            return None;
        }

        // The announcers get the check only in their turns.
        if !self.old.services.get(name)?.hooks.iter().any(has_primary) {
            return Some(format!(
                "{name} learns its primary only with this change, which may take the hosts in any order; apply `primary` alone first"
            ));
        }

        let primary = hosts.into_iter().find(|host| {
            let status = self.input.status.hosts.get(*host);
            status.is_some_and(|status| status.primary_of.contains(name))
        })?;
        Some(format!(
            "{name} changes its primary last and alone, which is now {primary}"
        ))
    }

    /// Describes the hosts that get a service without `at-once`, if several may do so together.
    fn describe_first_run(
        &self,
        hook: &Hook,
        changes: &[&ServiceChange],
        total: usize,
    ) -> Option<String> {
        let name = &changes.first()?.service;
        let status = self.input.status;
        let is_adoption = |host: &str| {
            let host = status.hosts.get(host);
            host.is_some_and(|host| host.other_hooks.contains(name))
        };

        let added = changes
            .iter()
            .filter(|change| change.effect.action == Action::Add);
        let mut hosts = Vec::from_iter(added.flat_map(|change| &change.hosts).map(String::as_str));
        hosts.retain(|host| !is_adoption(host));
        if hosts.len() < 2 || total < 3 {
            return None;
        }

        let others = if hosts.len() == total {
            String::from("all others")
        } else {
            join_names(hosts)
        };
        let mut text = format!("{name} begins on one host, and then on {others} at once");
        let mut exceptions = Vec::new();
        if !hook.site_units().is_empty() {
            exceptions.push("where its unit already runs");
        }
        if !hook.packages().is_empty() {
            exceptions.push("where it installs packages beside a running service");
        }
        if !exceptions.is_empty() {
            text = format!("{text}, except {}", exceptions.join(" or "));
        }
        Some(text)
    }
}

fn has_primary(hook: &Hook) -> bool {
    let site = hook.site.as_ref();
    site.is_some_and(|site| site.primary.is_some())
}

/// Returns whether a host changes the service itself. A turn that only checks it is no canary.
fn is_more_than_check(change: &ServiceChange) -> bool {
    let effect = &change.effect;
    let has_file = !effect.files.is_empty();
    let mut commands = effect.commands.iter();
    effect.action != Action::Remove
        && (has_file || commands.any(|command| command.kind != CommandKind::Check))
}

fn to_usize(limit: AtOnce, service: &ServiceVersion) -> usize {
    usize::try_from(limit.to_count(service.hosts.len())).unwrap_or(usize::MAX)
}

/// Returns the number of hosts that may be in a turn while enough instances stay healthy.
fn count_spare(hook: &Hook, service: &ServiceVersion) -> usize {
    let hosts = service.hosts.len();
    if hook.site_units().is_empty() {
        return hosts;
    }
    hosts.saturating_sub(
        hook.min_healthy
            .map_or(1, |minimum| minimum.to_count(hosts)),
    )
}
