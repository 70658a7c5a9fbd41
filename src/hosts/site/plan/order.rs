//! Finds what a change has to wait for, and which balancers follow it.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::util::plural::join_names;

use super::model::{Action, PlanInput, ServiceChange};
use super::version::{Fault, ServiceVersion, SiteVersion};

/// The two versions of a site, and the changes between them.
pub(super) struct Transition<'a> {
    pub(super) input: &'a PlanInput<'a>,
    pub(super) old: &'a SiteVersion,
    pub(super) new: &'a SiteVersion,
    pub(super) changes: &'a [ServiceChange],
}

/// A service that needs the port of a service that leaves the same host.
struct PortWait<'a> {
    host: &'a str,
    port: u16,
    arriving: &'a str,
    leaving: &'a str,
}

/// A service that stays on a host and changes its port.
struct PortEdit<'a> {
    host: &'a str,
    service: &'a str,
    old_port: u16,
    new_port: u16,
    old_unit: Option<&'a str>,
    new_unit: Option<&'a str>,
}

impl<'a> Transition<'a> {
    /// Lists the balancers whose instances come or go, each with its hosts.
    pub(super) fn list_follows(&self) -> Vec<(String, Vec<String>)> {
        let disruptive = self.changes.iter().filter(|change| {
            let effect = &change.effect;
            !effect.announcers.is_empty() || effect.has_restart() || effect.unknown.is_some()
        });
        let disrupted = BTreeSet::from_iter(disruptive.map(|change| &change.service));

        let mut follows: BTreeMap<&String, BTreeSet<String>> = BTreeMap::new();
        for (name, service) in self.old.services.iter().chain(&self.new.services) {
            if !service.hosts.is_empty() && !service.list_followed().is_disjoint(&disrupted) {
                follows
                    .entry(name)
                    .or_default()
                    .extend(service.hosts.keys().cloned());
            }
        }

        let follows = follows.into_iter();
        follows
            .map(|(name, hosts)| (name.clone(), Vec::from_iter(hosts)))
            .collect()
    }

    /// Returns a note for each service with several instances that restarts without leaving a balancer.
    pub(super) fn note_unbalanced_restarts(&self) -> Vec<String> {
        let followed = BTreeSet::from_iter(
            self.new
                .services
                .values()
                .flat_map(|service| service.list_followed()),
        );
        let mut notes = Vec::new();

        for (name, service) in &self.new.services {
            let has_port = service
                .hooks
                .iter()
                .filter_map(|hook| hook.site.as_ref())
                .any(|settings| settings.port.is_some());

            if self.restarts(name)
                && has_port
                && service.hosts.len() > 1
                && !followed.contains(name)
            {
                notes.push(format!(
                    "no template uses backends('{name}'), so its hosts may get requests while they restart or fail"
                ));
            }
        }
        notes
    }

    pub(super) fn list_waits(&self) -> Vec<String> {
        let mut waits = Vec::new();

        for name in BTreeSet::from_iter(self.changes.iter().flat_map(|change| &change.hosts)) {
            let host = self.input.status.hosts.get(name);
            if host.is_none_or(|host| host.is_silent) {
                waits.push(format!("{name} is silent, and catches up when it is back"));
            } else if host.is_some_and(|host| host.is_drained) {
                waits.push(format!("{name} is drained, so apply does not wait for it"));
            }
        }

        for service in self.new.services.values() {
            self.add_waits_of(service, &mut waits);
            waits.extend(self.describe_primary(service));
        }
        for PortWait {
            host,
            port,
            arriving,
            leaving,
        } in [Action::Add, Action::Change]
            .into_iter()
            .flat_map(|action| self.list_port_waits(action))
        {
            waits.push(format!(
                "{arriving} on {host} waits until {leaving} has released port {port}"
            ));
        }
        waits
    }

    /// Finds services that would wait for each other forever, because each needs the port of a
    /// leaving service that another of them holds back.
    pub(super) fn find_deadlock(&self) -> Option<Fault> {
        let mut waits = self.list_port_waits(Action::Add);
        waits.extend(self.list_port_waits(Action::Change));
        loop {
            let count = waits.len();
            let blocked =
                BTreeSet::from_iter(waits.iter().flat_map(|wait| self.list_held_back(wait)));
            waits.retain(|wait| blocked.contains(wait.leaving));
            if waits.len() == count {
                break;
            }
        }

        let PortWait {
            host,
            port,
            arriving,
            leaving,
        } = waits.first()?;
        let message = format!(
            "{arriving} needs port {port} on {host}, but {leaving} cannot leave that host, because it waits \
             for a new instance or a balancer that needs a port; move the services in two applies"
        );
        let key = layout::hook_key(&self.input.compiled.header.name, arriving);
        Some(Fault::new(&key, &message))
    }

    /// Finds services that exchange their ports on one host. They restart one at a time, so the
    /// first would find its new port in use.
    pub(super) fn find_port_swap(&self) -> Option<Fault> {
        let mut edits = self.list_port_edits();
        loop {
            let count = edits.len();
            let mut holders = BTreeMap::new();
            for edit in &edits {
                holders.insert((edit.host, edit.old_port), edit.old_unit);
            }

            edits.retain(|edit| {
                let holder = holders.get(&(edit.host, edit.new_port));
                holder.is_some_and(|unit| *unit != edit.new_unit)
            });
            if edits.len() == count {
                break;
            }
        }

        let edit = edits.first()?;
        let message = format!(
            "{} needs port {} on {}, but the service with that port needs a port in use too; \
             first apply a free port for one of them",
            edit.service, edit.new_port, edit.host
        );
        let key = layout::hook_key(&self.input.compiled.header.name, edit.service);
        Some(Fault::new(&key, &message))
    }

    /// Finds a service that replaces another on its port and in a balancer. The old service would
    /// wait for the balancer, the balancer for the new service, and the new service for the port.
    pub(super) fn find_blocked_switch(&self) -> Option<Fault> {
        let waits = self.list_port_waits(Action::Add);

        for (name, balancer) in &self.new.services {
            let Some(old) = self.old.services.get(name) else {
                continue;
            };
            let before = old.list_followed();
            let is_dropped = |service: &str| {
                !self.new.services.contains_key(service)
                    && before.iter().any(|followed| followed.as_str() == service)
            };

            for &added in balancer.list_followed().difference(&before) {
                let hosts = self
                    .new
                    .services
                    .get(added)
                    .map_or(0, |service| service.hosts.len());
                let blocked = waits
                    .iter()
                    .filter(|wait| wait.arriving == added.as_str() && is_dropped(wait.leaving));

                if hosts > 0 && blocked.count() == hosts {
                    let message = format!(
                        "{added} needs the port of a service that must run until {name} has switched to {added}; give {added} another port"
                    );
                    return Some(Fault::new(
                        &layout::hook_key(&balancer.site, added),
                        &message,
                    ));
                }
            }
        }
        None
    }

    /// Lists the services that cannot leave their hosts during `wait`.
    fn list_held_back(&self, wait: &PortWait<'a>) -> Vec<&'a str> {
        let Some(old) = self.old.services.get(wait.arriving) else {
            return Vec::new();
        };

        // A service leaves its old hosts only after it has started on the new ones.
        let mut held = Vec::new();
        let is_new_host = !old.hosts.contains_key(wait.host);
        if is_new_host {
            held.push(wait.arriving);
        }

        // A service leaves the site only after the old version of each balancer has ended.
        let is_moving = !self.list_hosts(wait.arriving, Action::Remove).is_empty();
        if !is_new_host || is_moving {
            let followed = old.list_followed().into_iter().map(String::as_str);
            held.extend(followed.filter(|service| !self.new.services.contains_key(*service)));
        }
        held
    }

    fn add_waits_of(&self, service: &ServiceVersion, waits: &mut Vec<String>) {
        let name = &service.name;
        let changes = Vec::from_iter(self.changes.iter().filter(|change| change.service == *name));
        if changes.is_empty() {
            return;
        }

        for followed in service.list_followed() {
            let old = self.old.services.get(name);
            let is_new = old.is_none_or(|old| !old.list_followed().contains(followed));
            let backend = self.new.services.get(followed);
            if is_new
                && backend
                    .is_some_and(|backend| backend.list_instances(self.input.stored).is_empty())
            {
                waits.push(format!("{name} waits for the first instance of {followed}; its diff shows the expected ones"));
            } else if let (Some(old), Some(backend)) = (old, backend) {
                waits.extend(self.describe_sole_backend_wait(old, backend));
            }
        }

        let gaining = self.list_hosts(name, Action::Add);
        let losing = self.list_hosts(name, Action::Remove);
        if !gaining.is_empty() && !losing.is_empty() {
            waits.push(format!(
                "{name} leaves {} once it is healthy on {}",
                join_names(losing),
                join_names(gaining)
            ));
            return;
        }

        if let [only] = service.list_instances(self.input.stored).as_slice() {
            let host = &only.name;
            let restarts = changes
                .iter()
                .any(|change| change.hosts.contains(host) && change.effect.has_restart());
            let leaves = losing.contains(&host.as_str()) && self.find_outage(service).is_none();
            if leaves || (restarts && service.hosts.len() > 1) {
                waits.push(format!(
                    "{host} has the last healthy instance of {name}, and waits for another one"
                ));
            }
        }
    }

    /// Says whether a changing balancer waits for `backend`, if that restarts on its only host.
    fn describe_sole_backend_wait(
        &self,
        old_balancer: &ServiceVersion,
        backend: &ServiceVersion,
    ) -> Option<String> {
        let name = &old_balancer.name;
        let followed = &backend.name;
        if backend.hosts.len() != 1 || !self.restarts(followed) {
            return None;
        }

        let gains_host = !self.list_hosts(name, Action::Add).is_empty();
        if !gains_host && self.list_hosts(name, Action::Change).is_empty() {
            return None;
        }

        let backend_host_loses_service = self.changes.iter().any(|change| {
            change.effect.action == Action::Remove
                && backend.hosts.keys().any(|host| change.hosts.contains(host))
        });
        if gains_host || backend_host_loses_service || old_balancer.list_followed().is_empty() {
            return Some(format!(
                "{name} might not wait for the restart of {followed}, which has only one host; apply their changes separately if that restart takes longer than the `health-timeout` of {name}"
            ));
        }
        Some(format!(
            "{name} waits for the restart of {followed}, which has only one host"
        ))
    }

    fn restarts(&self, service: &str) -> bool {
        self.changes.iter().any(|change| {
            change.service == service
                && change.effect.action == Action::Change
                && change.effect.has_restart()
        })
    }

    pub(super) fn list_hosts(&self, service: &str, action: Action) -> Vec<&'a str> {
        let changes = self.changes.iter();
        let selected =
            changes.filter(|change| change.service == service && change.effect.action == action);
        selected
            .flat_map(|change| &change.hosts)
            .map(String::as_str)
            .collect()
    }

    fn list_port_edits(&self) -> Vec<PortEdit<'a>> {
        let mut edits = Vec::new();
        for (name, service) in &self.new.services {
            for (host, target) in &service.hosts {
                if let Some(old) = self.old.services.get(name)
                    && let Some(old_target) = old.hosts.get(host)
                    && let Some(before) = old.find_settings(old_target)
                    && let Some(after) = service.find_settings(target)
                    && let Some((old_port, new_port)) = before.port.zip(after.port)
                    && old_port != new_port
                {
                    edits.push(PortEdit {
                        host,
                        service: name,
                        old_port,
                        new_port,
                        old_unit: before.unit(),
                        new_unit: after.unit(),
                    });
                }
            }
        }
        edits
    }

    /// Lists the waits of the services that hosts add, or of those that they change.
    fn list_port_waits(&self, action: Action) -> Vec<PortWait<'a>> {
        let mut released = BTreeMap::new();
        for (name, service) in &self.old.services {
            for host in self.list_hosts(name, Action::Remove) {
                if let Some(settings) = service.find_settings(&service.hosts[host])
                    && let Some(port) = settings.port
                {
                    released.insert((host, port), (name, settings.unit()));
                }
            }
        }

        let mut waits = Vec::new();
        for (name, service) in &self.new.services {
            for host in self.list_hosts(name, action) {
                if let Some(settings) = service.find_settings(&service.hosts[host])
                    && let Some(port) = settings.port
                    && let Some(&(leaving, unit)) = released.get(&(host, port))
                    && unit != settings.unit()
                {
                    waits.push(PortWait {
                        host,
                        port,
                        arriving: name,
                        leaving,
                    });
                }
            }
        }
        waits
    }
}
