//! Finds the firewalls that would stop a join halfway.
//!
//! A firewall that rejects or resets a connection looks like a port without a server. So a stand-in listens at the ports
//! of a new member during the check, and a refusal passes only where nothing could be made to listen.

use std::io::ErrorKind;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::net::lookup_host;
use tokio::time::timeout;

use oxetcd_base::cluster::Address;
use oxetcd_base::cluster::address::PEER_PORT;
use oxetcd_site::{Header, parse_member_address};
use oxetcd_system::net::{ConnectError, ConnectOptions, connect, connect_tcp};

use super::cluster::Cluster;
use super::inspection::InspectedHost;
use super::label_with_host;
use crate::frame::session::Session;

const OPTIONS: ConnectOptions = ConnectOptions {
    timeout: Duration::from_secs(10),
    keepalive: None,
};

/// The cause that a host reports for a refused connection.
const REFUSED: &str = "Connection refused";

pub(super) struct PortCheck<'a> {
    session: &'a Session,
    cluster: &'a Cluster,
    hosts: &'a [&'a InspectedHost],
    /// The members whose host is up. The others prove nothing about a firewall.
    members: Vec<Member<'a>>,
}

struct Member<'a> {
    name: &'a str,
    address: Address,
    /// Whether this run must bring the member into the cluster.
    is_absent: bool,
    /// The member's ports at which etcd or its stand-in is known to listen.
    served_ports: Vec<u16>,
}

impl<'a> PortCheck<'a> {
    /// Prepares the check for the `hosts` that this run may change.
    pub(super) fn new(
        session: &'a Session,
        header: &'a Header,
        cluster: &'a Cluster,
        hosts: &'a [&'a InspectedHost],
    ) -> Self {
        let mut members = Vec::new();
        for (name, written) in &header.members {
            let Ok(address) = parse_member_address(written) else {
                continue;
            };

            let host = hosts.iter().find(|host| host.name == *name);
            let is_up = match host {
                Some(host) => host.check_address(&address).is_ok(),
                None => cluster.find_reporting(name).is_some(),
            };
            if is_up {
                members.push(Member {
                    name,
                    served_ports: match host {
                        Some(_) => Vec::new(),
                        None => vec![address.port, PEER_PORT],
                    },
                    address,
                    is_absent: host.is_some_and(|host| !cluster.is_running(host)),
                });
            }
        }

        Self {
            session,
            cluster,
            hosts,
            members,
        }
    }

    /// Tries all connections at once, and describes those that are blocked.
    pub(super) async fn list_obstacles(mut self) -> Vec<String> {
        let is_needed = self.hosts.iter().any(|host| !self.cluster.is_running(host));
        let mut obstacles = Vec::new();
        if is_needed {
            obstacles = self.start_listeners().await;
        }

        let from_hosts = join_all(self.hosts.iter().map(|host| self.check_from_host(host)));
        let (from_here, from_hosts) = tokio::join!(self.check_from_here(), from_hosts);
        obstacles.extend(from_here);
        obstacles.extend(from_hosts.into_iter().flatten());

        if is_needed {
            // Ignore a failure, because the next step on the host ends the stand-ins too, and so does their time limit.
            let members = self.hosts.iter().filter(|host| host.is_member);
            join_all(members.map(|host| host.ssh.run("unlisten", &[], None))).await;
        }
        obstacles
    }

    /// Starts a stand-in at each free port of a member, and records the ports that have a server. Returns the failures.
    async fn start_listeners(&mut self) -> Vec<String> {
        let mut failures = Vec::new();
        for member in &mut self.members {
            let Some(host) = self.hosts.iter().find(|host| host.name == member.name) else {
                continue;
            };

            let ports = [member.address.port, PEER_PORT];
            let variables = [("ports", format!("{} {PEER_PORT}", member.address.port))];
            match host.ssh.run("listen", &variables, None).await {
                Ok(facts) => {
                    let is_served = |port: &u16| facts.has(&format!("served:{port}"));
                    member
                        .served_ports
                        .extend(ports.into_iter().filter(is_served));
                }
                Err(error) => failures.push(label_with_host(member.name, error)),
            }
        }
        failures
    }

    /// Returns whether a server is known to listen at `address`, so that only a firewall can refuse a connection.
    fn is_served(&self, address: &Address) -> bool {
        let mut members = self.members.iter();
        members.any(|member| {
            member.address.host == address.host && member.served_ports.contains(&address.port)
        })
    }

    /// Checks the endpoints of the login. One of them must be open, and so must that of each absent member.
    async fn check_from_here(&self) -> Vec<String> {
        let find_member = |endpoint: &Address| {
            let mut members = self.members.iter();
            members.find(|member| member.address.is_same_endpoint(endpoint))
        };
        let is_needed =
            |endpoint: &Address| find_member(endpoint).is_some_and(|member| member.is_absent);

        let mut endpoints = Vec::from_iter(self.session.endpoints());
        if self.cluster.has_responded() {
            endpoints.retain(|endpoint| is_needed(endpoint));
        }
        let causes = join_all(endpoints.iter().map(|endpoint| self.find_block(endpoint))).await;
        let are_all_blocked = causes.iter().all(Option::is_some);

        let mut obstacles = Vec::new();
        for (endpoint, cause) in endpoints.into_iter().zip(causes) {
            let Some(cause) = cause else { continue };
            if !are_all_blocked && !is_needed(endpoint) {
                continue;
            }

            let remedy = if endpoint.is_loopback() {
                String::from("open the member's client port for the other end of this tunnel")
            } else {
                format!(
                    "open TCP port {} there, or forward it, and name the tunnel in ETCDCTL_PEERS",
                    endpoint.port
                )
            };
            let text = format!("the login cannot reach {endpoint} from here ({cause}); {remedy}");
            obstacles.push(match find_member(endpoint) {
                Some(member) => label_with_host(member.name, text),
                None => text,
            });
        }
        obstacles
    }

    /// Returns the reason why no connection from here reaches `endpoint`.
    async fn find_block(&self, endpoint: &Address) -> Option<String> {
        if endpoint.is_socket() {
            return None;
        }

        // A tunnel accepts every connection, so a block behind it shows only in the handshake. A member that has joined
        // may delay the handshake too, while it waits for its peers.
        let has_joined_host = self.hosts.iter().any(|host| host.document.is_some());
        if endpoint.is_loopback() && !has_joined_host {
            let connecting = connect(endpoint, self.session.tls(), OPTIONS);
            let outcome = timeout(OPTIONS.timeout, connecting).await;
            let is_silent = matches!(
                outcome,
                Err(_) | Ok(Err(ConnectError::Tls(ErrorKind::TimedOut, _)))
            );
            return is_silent.then(|| String::from("no response"));
        }
        find_tcp_block(endpoint, self.is_served(endpoint)).await
    }

    /// Checks the connections of `host` that do not exist yet: a worker uses the client port, and a member the peer port.
    async fn check_from_host(&self, host: &InspectedHost) -> Vec<String> {
        let is_absent = !self.cluster.is_running(host);
        let mut targets = Vec::new();
        for member in &self.members {
            if member.name == host.name {
                continue;
            }

            if host.is_member && (is_absent || member.is_absent) {
                targets.push((member.name, member.address.with_port(PEER_PORT)));
            } else if is_absent {
                targets.push((member.name, member.address.clone()));
            }
        }
        if targets.is_empty() {
            return Vec::new();
        }

        let lines = targets
            .iter()
            .map(|(_, address)| format!("{} {}", address.host, address.port));
        let variables = [
            ("targets", Vec::from_iter(lines).join("\n")),
            ("seconds", OPTIONS.timeout.as_secs().to_string()),
        ];
        let facts = match host.ssh.run("reach", &variables, None).await {
            Ok(facts) => facts,
            Err(error) => return vec![label_with_host(&host.name, error)],
        };

        let mut obstacles = Vec::new();
        for (member, address) in targets {
            let Address { host: ip, port, .. } = &address;
            if let Some(cause) = facts.get(&format!("blocked:{ip}:{port}"))
                && (cause != REFUSED || self.is_served(&address))
            {
                let name = &host.name;
                obstacles.push(label_with_host(
                    name,
                    format!("it cannot reach {member} at {address} ({cause}); open TCP port {port} from {name} to {member}"),
                ));
            }
        }
        obstacles
    }
}

/// Returns the reason why none of the addresses of `endpoint` accepts a connection. Unless the endpoint
/// `is_served`, a refusal passes too.
async fn find_tcp_block(endpoint: &Address, is_served: bool) -> Option<String> {
    let Ok(resolved) = lookup_host((endpoint.host.as_str(), endpoint.port)).await else {
        return Some(String::from("the name has no address"));
    };

    let mut cause = None;
    for socket in resolved {
        let address = Address {
            host: socket.ip().to_string(),
            ..endpoint.clone()
        };
        match connect_tcp(&address, OPTIONS).await {
            Ok(_) => return None,
            Err(ConnectError::Refused) if !is_served => return None,
            Err(error) => cause = Some(error.to_string()),
        }
    }
    cause
}
