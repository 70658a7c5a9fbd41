//! Keeps a join from closing a member's v3 port while clients depend on it.

use oxetcd_base::cluster::Address;
use oxetcd_base::util::plural::join_names;
use oxetcd_site::{Header, V3Port};

use crate::Exit;
use crate::frame::session::Session;
use crate::site::user_data::find_v3_address;

/// The port at which a member without `v3-addr` may serve the programs of its own host.
const DEFAULT_V3_PORT: u16 = 2379;

/// A v3 port that the site's `v3-port` takes from a member.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ClosingPort {
    pub(super) port: u16,
    /// Whether other hosts can reach the port.
    is_remote: bool,
}

impl ClosingPort {
    /// Returns the port that a member with the `kept` cloud-config may lose when it gets the `wanted` one.
    pub(super) fn find(wanted: V3Port, kept: Option<&str>) -> Option<Self> {
        let present = match kept.and_then(find_v3_address) {
            Some(written) => Self {
                port: Address::parse(&written).ok()?.port,
                is_remote: true,
            },
            None => Self {
                port: DEFAULT_V3_PORT,
                is_remote: false,
            },
        };
        (wanted != V3Port::Open(present.port)).then_some(present)
    }

    /// Returns the obstacle if the port has `callers`, which are connected now, or if enrolled `clients` may need it.
    pub(super) fn find_obstacle(&self, clients: &[String], callers: &str) -> Option<String> {
        let users = if !callers.is_empty() {
            format!(
                "which has connections from {}",
                join_names(callers.split(' '))
            )
        } else if self.is_remote && !clients.is_empty() {
            let names = join_names(clients.iter().map(String::as_str));
            format!("which the site's enrolled clients may use: {names}")
        } else {
            return None;
        };

        Some(format!(
            "`v3-port` would close port {}, {users}; correct the site file, or pass --close-v3-port once no client needs that port",
            self.port
        ))
    }
}

/// Lists the clients of the site that the cluster admits. Without a running cluster, those are the declared ones.
pub(super) async fn list_clients(
    session: Option<&Session>,
    header: &Header,
) -> Result<Vec<String>, Exit> {
    let Some(session) = session.filter(|_| header.v3.is_some()) else {
        return Ok(header.clients.keys().cloned().collect());
    };

    let status = session.client.fetch_site_status(&header.name).await?;
    let mut clients = status.clients;
    clients.retain(|_, client| !client.is_revoked && !client.is_expired);
    Ok(clients.into_keys().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_stays_open_for_its_clients() {
        let open = "coreos: {etcd: {v3-addr: '10.0.0.1:2379'}}";
        let closed = "coreos: {etcd: {v3-addr: 'off'}}";
        let default = "coreos: {etcd: {name: h1}}";
        let db = [String::from("db")];

        for (kept, wanted, clients, callers, is_refused) in [
            (open, V3Port::Off, &db[..], "", true),
            (open, V3Port::Open(3379), &db, "", true),
            (open, V3Port::Off, &[], "10.0.0.9", true),
            (open, V3Port::Off, &[], "", false),
            (open, V3Port::Open(2379), &db, "10.0.0.9", false),
            (closed, V3Port::Open(2379), &db, "", false),
            (default, V3Port::Open(3379), &db, "", false),
            (default, V3Port::Off, &[], "127.0.0.1", true),
        ] {
            let closing = ClosingPort::find(wanted, Some(kept));
            let obstacle = closing.and_then(|port| port.find_obstacle(clients, callers));
            assert_eq!(obstacle.is_some(), is_refused, "{kept} {wanted:?}");
        }
    }
}
