//! The members and hosts that outlast a replacement of the secret.

use std::collections::BTreeSet;

use oxetcd_fleet::report::view::{FleetView, Presence, Role};
use oxetcd_lifecycle::membership::enrolment::{HostList, ListedHost};
use oxetcd_lifecycle::membership::replacement::SecretList;

use crate::Exit;
use crate::cluster::security::host_api;
use crate::frame::session::Session;
use crate::frame::terminal::diff::to_safe_line;
use crate::frame::terminal::table;

/// The cluster's members and hosts at one moment.
pub(super) struct Trusted {
    pub(super) secrets: SecretList,
    pub(super) hosts: HostList,
    view: FleetView,
}

impl Trusted {
    pub(super) async fn fetch(session: &Session) -> Result<Self, Exit> {
        let secrets = host_api::list_secrets(session).await?;
        let hosts = host_api::list(session).await?;
        let view = session.client.read_fleet().await;
        Ok(Self {
            secrets,
            hosts,
            view: view.map_err(|error| Exit::refused(error.to_string()))?,
        })
    }

    /// Returns the enrolled workers that members accept.
    pub(super) fn list_workers(&self) -> impl Iterator<Item = &ListedHost> {
        self.list_admitted().filter(|host| host.token.is_some())
    }

    /// Returns the other enrolled clients that members accept.
    pub(super) fn list_clients(&self) -> impl Iterator<Item = &ListedHost> {
        self.list_admitted().filter(|host| host.token.is_none())
    }

    /// Returns the names of the valid clients that have not connected with the CA `ca`, other than those in `except`.
    pub(super) fn list_clients_without(&self, ca: &String, except: &[String]) -> Vec<String> {
        let lacks_ca =
            |host: &ListedHost| !host.cas.contains(ca) || host.undelivered_cas.contains(ca);
        let clients = self.list_clients();
        clients
            .filter(|host| !host.expired && lacks_ca(host) && !except.contains(&host.name))
            .map(|host| host.name.clone())
            .collect()
    }

    fn list_admitted(&self) -> impl Iterator<Item = &ListedHost> {
        let members = &self.secrets.members;
        let is_in_use = move |ca: &String| members.iter().any(|member| member.cas.contains(ca));

        // Include expired clients, which a renewal would admit again.
        let hosts = self.hosts.hosts.iter();
        hosts.filter(move |host| !host.revoked && host.cas.iter().any(is_in_use))
    }

    /// Returns the names of the standbys. A standby has no key of its own, so it cannot be told from a thief of the secret.
    pub(super) fn list_standbys(&self) -> Vec<String> {
        let hosts = self.view.hosts.iter();
        let standbys = hosts.filter(|host| host.role == Role::Standby);
        standbys
            .map(|host| to_safe_line(host.name.as_bytes()))
            .collect()
    }

    pub(super) fn is_reporting(&self, name: &str) -> bool {
        let host = self.view.host(name);
        host.is_some_and(|host| host.state == Presence::Reporting)
    }

    /// Returns the names of the members and hosts whose keys `earlier` lacks.
    pub(super) fn list_new_since(&self, earlier: &Self) -> Vec<String> {
        let known = earlier.list_identities();
        let identities = self.list_identities();
        let new = identities.difference(&known);
        new.map(|(name, _)| to_safe_line(name.as_bytes())).collect()
    }

    fn list_identities(&self) -> BTreeSet<(String, String)> {
        let members = self.secrets.members.iter();
        let members = members.map(|member| (member.name.clone(), member.id.clone()));
        let hosts = self.list_admitted();
        let hosts = hosts.map(|host| (host.name.clone(), host.key_digest.clone()));
        members.chain(hosts).collect()
    }

    /// Formats the list to which the operator consents.
    pub(super) fn format(&self) -> String {
        let mut rows = Vec::new();
        for member in &self.secrets.members {
            let place = format!("at {}", member.peer_url);
            rows.push([member.name.clone(), String::from("member"), place]);
        }
        for worker in self.list_workers() {
            let mut details = describe(worker);
            if !self.is_reporting(&worker.name) {
                details += ", silent";
            }
            rows.push([worker.name.clone(), String::from("worker"), details]);
        }
        for client in self.list_clients() {
            rows.push([
                client.name.clone(),
                String::from("client"),
                describe(client),
            ]);
        }

        let rows = Vec::from_iter(
            rows.iter()
                .map(|row| row.each_ref().map(|cell| to_safe_line(cell.as_bytes()))),
        );
        let mut text = format!(
            "These stay trusted. First remove each member, and revoke each host, that you do not expect:\n\n{}\n",
            table::aligned(["NAME", "KIND", "DETAILS"], &rows)
        );

        let standbys = self.list_standbys();
        if !standbys.is_empty() {
            text += &format!(
                "These standbys are locked out until you give them the new secret: {}.\n",
                standbys.join(", ")
            );
        }
        text
    }
}

fn describe(host: &ListedHost) -> String {
    match host.enrolled {
        Some(time) => format!(
            "role {}, enrolled {}",
            host.role,
            time.strftime("%F %R UTC")
        ),
        None => format!("role {}", host.role),
    }
}
