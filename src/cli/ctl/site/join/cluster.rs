//! The cluster's view of its hosts, which decides whether a join may go on.

use std::time::Duration;

use tokio::time::timeout;

use oxetcd_base::access::site_layout::{parse_hook_key, parse_instance_key};
use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::report::view::{Check, Host, Presence, Role};
use oxetcd_fleet::report::{Item, Level, NOT_RUNNING};
use oxetcd_fleet::services::view::{ListedService, ServiceHost};

use super::inspection::InspectedHost;
use crate::Exit;
use crate::frame::session::Session;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

/// The hosts at one moment. The default stands for a cluster that does not run yet.
#[derive(Default)]
pub(super) struct Cluster {
    hosts: Vec<Host>,
    /// The members that have not responded just now, although their last reports may still be recent.
    unreached: Vec<String>,
    /// The site's services. The list is empty until [`Self::read_services`] fills it.
    services: Vec<ListedService>,
}

/// The conditions under which a host counts as healthy.
pub(super) struct Expectation<'a> {
    /// The site that the host must have opted in to.
    pub(super) site: Option<&'a str>,
    /// The host's report before the change. The hooks and services that were healthy then must still be.
    pub(super) before: Option<&'a Host>,
    /// Whether the change replaces a cloud-config of the operator, and thereby removes its hooks and announcers.
    pub(super) replaces_own_document: bool,
}

impl Cluster {
    pub(super) async fn fetch(session: &Session) -> Result<Self, Exit> {
        let response = timeout(RESPONSE_TIMEOUT, session.client.read_fleet()).await;
        let view = response.map_err(|_| Exit::unreachable("no member responds"))??;
        Ok(Self {
            hosts: view.hosts,
            unreached: view.unreached,
            services: Vec::new(),
        })
    }

    /// Reads the services of `site`. A host's report omits a stopped service, because its announcer has stopped too.
    pub(super) async fn read_services(
        &mut self,
        session: &Session,
        site: &str,
    ) -> Result<(), Exit> {
        let response = timeout(RESPONSE_TIMEOUT, session.client.fetch_service_view(site)).await;
        let view = response.map_err(|_| Exit::unreachable("no member responds"))??;
        self.services = view.services;
        Ok(())
    }

    pub(super) fn role(&self, name: &str) -> Option<Role> {
        let host = self.hosts.iter().find(|host| host.name == name);
        host.map(|host| host.role)
    }

    pub(super) fn find_reporting(&self, name: &str) -> Option<&Host> {
        let mut hosts = self.hosts.iter();
        hosts.find(|host| {
            host.name == name
                && host.state == Presence::Reporting
                && !self.unreached.contains(&host.name)
        })
    }

    /// Returns the recent report of `host`, unless it comes from the predecessor of a reinstalled host.
    pub(super) fn find_own_report(&self, host: &InspectedHost) -> Option<&Host> {
        if !host.is_installed {
            return None;
        }
        self.find_reporting(&host.name)
    }

    /// Returns whether `host` takes part in the cluster. Either side's word counts, because one slow read must not make
    /// running members restart together.
    pub(super) fn is_running(&self, host: &InspectedHost) -> bool {
        host.has_quorum || (self.has_leader() && self.find_own_report(host).is_some())
    }

    pub(super) fn has_responded(&self) -> bool {
        !self.hosts.is_empty()
    }

    fn has_leader(&self) -> bool {
        self.hosts.iter().any(|host| host.role == Role::Leader)
    }

    /// Describes a hook or a service that is down on `name`.
    pub(super) fn find_fault(&self, name: &str) -> Option<String> {
        let mut faults = self.find_reporting(name)?.list_faults();
        let reported = faults.find(|fault| {
            fault.level == Level::Problem && matches!(fault.check, Check::Hook | Check::Service)
        });
        match reported {
            Some(fault) => Some(fault.text),
            None => self.describe_down_services(name).pop(),
        }
    }

    pub(super) fn describe_down_services(&self, name: &str) -> Vec<String> {
        let is_down = |host: &ServiceHost| host.name == name && host.state == ServiceHost::DOWN;
        self.services
            .iter()
            .filter(|service| service.hosts.iter().any(is_down))
            .map(|service| format!("the service {} is down; see etcdctl status", service.name))
            .collect()
    }

    pub(super) fn list_voters(&self) -> Vec<&str> {
        let voters = self
            .hosts
            .iter()
            .filter(|host| matches!(host.role, Role::Leader | Role::Follower));
        voters.map(|host| host.name.as_str()).collect()
    }

    /// Fails if a restart of `name` would cost the quorum because other members are down.
    pub(super) fn check_restart(&self, name: &str) -> Result<(), String> {
        let voters = self.list_voters();
        let (up, down): (Vec<&str>, Vec<&str>) = voters
            .iter()
            .partition(|voter| self.find_reporting(voter).is_some());

        // Accept any complete cluster, because one or two members can never restart without a pause.
        if down.is_empty() || !up.contains(&name) || up.len() - 1 > voters.len() / 2 {
            return Ok(());
        }
        Err(format!(
            "its restart would cost the cluster its quorum; first repair or remove {}",
            join_names(down)
        ))
    }

    /// Fails unless `name` reports, and is as `expected`.
    pub(super) fn check_health(
        &self,
        name: &str,
        expected: &Expectation<'_>,
    ) -> Result<(), String> {
        let Expectation {
            site,
            before,
            replaces_own_document,
        } = *expected;
        let host = self
            .find_reporting(name)
            .ok_or("it does not report to the cluster; see systemctl status etcd there")?;
        if host.role == Role::Learner {
            return Err(String::from("it is still copying the keys"));
        }
        if site.is_some() && host.items.find_site().map(|source| source.name.as_str()) != site {
            return Err(String::from(
                "it does not report the site; see systemctl status etcd-hooks there",
            ));
        }

        for (kind, earlier) in before.into_iter().flat_map(Host::list_items) {
            if earlier.level != Level::Ok || !matches!(kind, Check::Hook | Check::Service) {
                continue;
            }

            let mut items = host.list_items();
            let state =
                match items.find(|(other, item)| *other == kind && item.name == earlier.name) {
                    Some((_, item)) if item.level == Level::Ok => continue,
                    Some((_, item)) => item.state.as_str(),
                    None => "missing",
                };

            // The last report of a removed hook or announcer stays for some time.
            let has_ended = matches!(state, "missing" | NOT_RUNNING);
            if has_ended && replaces_own_document && !is_from_site(earlier) {
                continue;
            }
            return Err(format!(
                "the {} {} was healthy, and is now {state}; see etcdctl host show {name}",
                kind.name(),
                earlier.name
            ));
        }
        Ok(())
    }
}

/// Returns whether `item` is the hook or the announcer of a site's service.
fn is_from_site(item: &Item) -> bool {
    item.source.as_deref().and_then(parse_hook_key).is_some()
        || item.key.as_deref().and_then(parse_instance_key).is_some()
}
