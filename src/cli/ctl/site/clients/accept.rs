//! Enrols the clients that a site file declares, and that the administrator names with `--accept-client`.
//!
//! A deployer can edit the site file, so this only adds what is missing. It never changes a role or an enrolment.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use clap::{Arg, ArgAction, ArgMatches};
use hyper::Method;
use serde_json::json;

use oxetcd_base::access::{Permissions, site_layout as layout};
use oxetcd_base::cluster::join_token::P256Key;
use oxetcd_base::yaml::report::suggestion;
use oxetcd_lifecycle::membership::enrolment::{HostList, NewClient, TokenState};
use oxetcd_site::{Client, Header};

use super::certificate::Certificate;
use super::format_grants;
use crate::Exit;
use crate::cluster::security::replaced_keys::{is_key_of, is_revoked};
use crate::cluster::security::{host_api, role, role_ranges};
use crate::frame::args;
use crate::frame::session::Session;
use crate::wait::explain::to_line;

/// The clients that `--accept-client` names.
pub(in crate::site) struct AcceptedClients<'a>(Vec<AcceptedClient<'a>>);

struct AcceptedClient<'a> {
    name: &'a str,
    role: String,
    declared: &'a Client,
    certificate: Option<Certificate>,
}

/// The rights that a cluster has already given. The default stands for a cluster that does not exist yet.
#[derive(Default)]
pub(in crate::site) struct Rights {
    hosts: HostList,
    /// The existing roles of the accepted clients, by name.
    roles: BTreeMap<String, Grants>,
}

/// All grants of a role.
#[derive(Clone)]
struct Grants {
    patterns: Permissions,
    /// The descriptions of the v3 ranges that no pattern accounts for.
    ranges: Vec<String>,
}

pub(in crate::site) fn accept_option() -> Arg {
    let help = "Create the role of this client of the site file, and enrol its certificate. Can be repeated.";
    args::option("accept-client", "NAME", help)
        .action(ArgAction::Append)
        .value_delimiter(',')
}

impl<'a> AcceptedClients<'a> {
    pub(in crate::site) fn read(
        site_file: &Path,
        header: &'a Header,
        matches: &ArgMatches,
    ) -> Result<Self, Exit> {
        let names = matches.get_many::<String>("accept-client");
        let mut clients = Vec::new();

        for given in BTreeSet::from_iter(names.unwrap_or_default()) {
            let Some((name, declared)) = header.clients.get_key_value(given) else {
                let remedy = suggestion(given, header.clients.keys().map(String::as_str));
                return Err(Exit::usage(format!(
                    "--accept-client: the site {} has no client {given}, so add it to `clients` first{remedy}",
                    header.name
                )));
            };
            clients.push(AcceptedClient {
                name,
                role: layout::client_role(&header.name, name),
                declared,
                certificate: Certificate::read(site_file, declared)?,
            });
        }
        Ok(Self(clients))
    }

    /// Fetches the rights that concern these clients. Without a client, it sends no request.
    pub(in crate::site) async fn fetch_rights(&self, session: &Session) -> Result<Rights, Exit> {
        if self.0.is_empty() {
            return Ok(Rights::default());
        }

        let existing = role::list_names(session).await?;
        let mut roles = BTreeMap::new();
        for AcceptedClient { role, .. } in &self.0 {
            if existing.contains(role) {
                let patterns = role::fetch_permissions(session, role).await?;
                let ranges = role_ranges::describe_beyond(session, role, &patterns).await?;
                roles.insert(role.clone(), Grants { patterns, ranges });
            }
        }

        Ok(Rights {
            hosts: host_api::list(session).await?,
            roles,
        })
    }

    /// Returns one line for each client that cannot be accepted.
    pub(in crate::site) fn list_obstacles(&self, rights: &Rights) -> Vec<String> {
        let mut obstacles = Vec::new();
        for client in &self.0 {
            let obstacle = self
                .find_twin(client)
                .or_else(|| client.find_conflict(&rights.hosts))
                .or_else(|| client.find_other_holder(&rights.hosts))
                .or_else(|| client.find_wider_role(rights));
            if let Some(obstacle) = obstacle {
                obstacles.push(to_line(&format!("client {}: {obstacle}", client.name)));
            }
        }
        obstacles
    }

    /// Returns the present rights, and fails if any client has an obstacle.
    pub(in crate::site) async fn check(&self, session: &Session) -> Result<Rights, Exit> {
        let rights = self.fetch_rights(session).await?;
        let obstacles = self.list_obstacles(&rights);
        if obstacles.is_empty() {
            return Ok(rights);
        }
        Err(Exit::refused(format!(
            "no client was accepted:\n{}",
            obstacles.join("\n")
        )))
    }

    /// Returns the lines of a dry run.
    pub(in crate::site) fn preview(&self, rights: &Rights) -> Vec<String> {
        let mut lines = Vec::new();
        for client in &self.0 {
            let AcceptedClient { name, role, .. } = client;
            let grants = client.predict_grants(rights).format();
            let key = match &client.certificate {
                Some(certificate) if rights.hosts.get(name).is_none() => {
                    format!("{} and ", certificate.describe())
                }
                Some(_) | None => String::new(),
            };
            lines.push(to_line(&format!(
                "The client {name} would have {key}the role {role}: {grants}"
            )));
        }
        lines
    }

    /// Creates the missing roles and enrolments, unless a client has an obstacle. Returns the lines to print.
    pub(in crate::site) async fn enrol(&self, session: &Session) -> Result<Vec<String>, Exit> {
        let rights = self.check(session).await?;

        let mut lines = Vec::<String>::new();
        for client in &self.0 {
            if let Err(exit) = client.enrol(session, &rights).await {
                // Print the grants of the earlier clients, because those stay enrolled.
                let exit = exit.with_note(&format!("The client {} was not enrolled", client.name));
                return Err(lines.iter().fold(exit, |exit, line| exit.with_note(line)));
            }
            lines.extend(client.describe(&rights).iter().map(|line| to_line(line)));
        }
        Ok(lines)
    }

    fn find_twin(&self, client: &AcceptedClient<'_>) -> Option<String> {
        let key = client.key()?;
        let mut others = self.0.iter().filter(|other| other.name != client.name);
        let twin = others.find(|other| other.key() == Some(key))?;
        Some(format!(
            "it has the same key as {}; give each its own certificate",
            twin.name
        ))
    }
}

impl AcceptedClient<'_> {
    fn key(&self) -> Option<P256Key> {
        self.certificate.as_ref().map(|certificate| certificate.key)
    }

    /// Describes why the cluster's enrolments or revocations forbid this client.
    fn find_conflict(&self, hosts: &HostList) -> Option<String> {
        let name = self.name;
        let known = hosts.get(name);
        let is_key_revoked = self.key().is_some_and(|key| is_revoked(hosts, &key));
        if is_key_revoked || known.is_some_and(|host| host.revoked) {
            return Some(String::from(
                "its name or its key was revoked; remove its entry from `clients`, or forget it and give it a new certificate",
            ));
        }

        let kept = format!(
            "an enrolment is never changed, so correct the site file, or first run etcdctl host forget {name}"
        );
        if let Some(host) = known.filter(|host| host.role != self.role || host.token.is_some()) {
            return Some(format!(
                "it is enrolled with the role {}; {kept}",
                host.role
            ));
        }

        let certificate = self.certificate.as_ref()?;
        let is_expired = certificate
            .count_seconds_left()
            .is_some_and(|left| left <= 0);
        let mut all = hosts.hosts.iter();
        match all.find(|host| is_key_of(host, &certificate.key)) {
            Some(holder) if holder.name != name => Some(format!(
                "its key is enrolled as {}; give {name} its own certificate",
                holder.name
            )),
            Some(holder) if holder.expired => Some(format!(
                "its enrolment has expired; renew it with etcdctl host add {name} --ttl DURATION"
            )),
            None if known.is_some() => Some(format!("it is enrolled with another key; {kept}")),
            None if is_expired => Some(String::from(
                "its certificate has expired; name a renewed one, or remove `certificate` and issue a new one",
            )),
            Some(_) | None => None,
        }
    }

    /// Refuses a role that others have too, because they would get the client's grants unseen.
    fn find_other_holder(&self, hosts: &HostList) -> Option<String> {
        let role = &self.role;
        for host in &hosts.hosts {
            if host.role == *role && host.name != self.name && !host.revoked {
                let other = &host.name;
                return Some(format!(
                    "{other} also has the role {role}; choose another name for the client, or first run etcdctl host revoke {other}"
                ));
            }
        }

        for token in &hosts.tokens {
            let is_usable = matches!(token.state, TokenState::Valid | TokenState::Unknown);
            if is_usable && token.role.as_ref() == Some(role) {
                return Some(format!(
                    "the join token {} also has the role {role}; choose another name for the client, or first revoke that token",
                    token.id
                ));
            }
        }
        None
    }

    /// Refuses to give a new key more than the entry shows, because the administrator has reviewed only that entry.
    fn find_wider_role(&self, rights: &Rights) -> Option<String> {
        let Self { name, role, .. } = self;
        let present = rights.roles.get(role)?;
        if rights.hosts.get(name).is_some() || present.is_within(&self.declared.permissions) {
            return None;
        }

        Some(format!(
            "the role {role} already exists with grants that its entry lacks ({}); \
             correct the entry, or first run etcdctl role remove {role}",
            present.format()
        ))
    }

    /// Returns the grants that the client's role has once the client is accepted.
    fn predict_grants(&self, rights: &Rights) -> Grants {
        let present = rights.roles.get(&self.role).cloned();
        present.unwrap_or_else(|| Grants {
            patterns: self.declared.permissions.clone(),
            ranges: Vec::new(),
        })
    }

    /// Creates the role and the enrolment, each unless `rights` has it.
    async fn enrol(&self, session: &Session, rights: &Rights) -> Result<(), Exit> {
        if !rights.roles.contains_key(&self.role) {
            role::create(session, &self.role, &self.declared.permissions).await?;
        }

        let (Some(certificate), None) = (&self.certificate, rights.hosts.get(self.name)) else {
            return Ok(());
        };

        // Keep the certificate's expiry, because members judge only the enrolment. A ttl of 0 would mean no limit.
        let seconds = certificate.count_seconds_left();
        let client = NewClient {
            role: self.role.clone(),
            key: Some(certificate.key.to_string()),
            ttl: seconds.map(|left| left.max(1).unsigned_abs()),
        };
        let path = format!("hosts/{}", self.name);
        host_api::send(session, Method::PUT, &path, Some(json!(client))).await?;
        Ok(())
    }

    /// Describes the accepted client. `before` has the rights from before its acceptance.
    fn describe(&self, before: &Rights) -> Vec<String> {
        let Self { name, role, .. } = self;
        let present = self.predict_grants(before);
        let grants = present.format();

        let mut lines = Vec::new();
        if before.hosts.get(name).is_some() {
            lines.push(format!(
                "The client {name} was already enrolled with the role {role}: {grants}"
            ));
        } else if let Some(certificate) = &self.certificate {
            lines.push(format!(
                "Enrolled the client {name} with {} and the role {role}: {grants}",
                certificate.describe()
            ));
        } else {
            lines.push(format!("The client {name} gets the role {role}: {grants}"));
            lines.push(format!(
                "To issue its certificate, run etcdctl host add {name} --role {role} --dir DIRECTORY, with a directory \
                 outside git. Then copy its etcd.cert into the site, and name that copy as `certificate`"
            ));
        }

        if present.patterns != self.declared.permissions || !present.ranges.is_empty() {
            lines.push(format!(
                "The site file has other grants ({}), but an existing role is never changed; use etcdctl role grant and role revoke",
                format_grants(&self.declared.permissions)
            ));
        }
        lines
    }
}

impl Grants {
    fn is_within(&self, declared: &Permissions) -> bool {
        self.ranges.is_empty()
            && self.patterns.read.is_subset(&declared.read)
            && self.patterns.write.is_subset(&declared.write)
    }

    fn format(&self) -> String {
        let mut parts = self.ranges.clone();
        if parts.is_empty() || !self.patterns.is_empty() {
            parts.insert(0, format_grants(&self.patterns));
        }
        parts.join("; ")
    }
}
