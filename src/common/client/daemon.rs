//! Finding the daemon of this host, which knows its name, its drains and its report.

use std::path::Path;

use nix::unistd::geteuid;

use oxetcd_base::cluster::Address;
use oxetcd_base::util::mutex::lock;

use super::{Client, Request};

/// The variable with the path of the daemon's unix socket, for a client that does not use it as an endpoint.
pub(super) const SOCKET_VARIABLE: &str = "ETCDCTL_STATUS_SOCKET";

/// The unix socket of the packaged daemon.
const PACKAGED_SOCKET: &str = "/run/etcd/client.sock";

/// The client ports of etcd 0.4 and of its later releases.
const DEFAULT_PORTS: [u16; 2] = [4001, 2379];

/// The ways to the daemon that may run on this host.
pub struct LocalDaemon {
    /// The socket that the variable or an endpoint names.
    named: Option<Address>,
    /// The endpoints that lead to it.
    endpoints: Vec<Address>,
}

impl LocalDaemon {
    /// Finds the daemon for a client with these endpoints.
    pub(crate) fn find(endpoints: &[Address]) -> Self {
        let path = std::env::var(SOCKET_VARIABLE).ok();
        let named = path.filter(|path| !path.is_empty()).map(to_socket);
        let named = named.or_else(|| endpoints.iter().find(|one| one.is_socket()).cloned());
        // A second daemon on this host would give the caller another name.
        let port = endpoints
            .iter()
            .find(|one| one.is_loopback() && !one.is_socket());
        let is_own =
            |one: &&Address| one.is_socket() || port.is_some_and(|port| is_same_daemon(port, one));
        Self {
            named: named.filter(Address::is_socket),
            endpoints: endpoints.iter().filter(is_own).cloned().collect(),
        }
    }

    /// Returns the socket of the packaged daemon, which may not exist.
    pub fn packaged_socket() -> Address {
        to_socket(PACKAGED_SOCKET.to_owned())
    }

    /// Returns the socket of the packaged daemon to root, if it exists or the caller `waits` for it.
    pub fn default_socket(waits: bool) -> Option<Address> {
        Some(Self::packaged_socket())
            .filter(|socket| geteuid().is_root() && (waits || exists(socket)))
    }

    /// Returns the endpoints of the client that lead to it.
    pub fn endpoints(&self) -> &[Address] {
        &self.endpoints
    }

    /// Returns its socket. Unless that is an endpoint, it may belong to another cluster.
    pub fn socket(&self) -> Option<Address> {
        self.named.clone().or_else(|| Self::default_socket(false))
    }

    /// Returns its socket, if that exists.
    pub fn existing_socket(&self) -> Option<Address> {
        self.socket().filter(exists)
    }

    /// Returns its socket, unless that is only the default, and not known to belong to `cluster`.
    pub(super) async fn find_report_socket(&self, cluster: &Client) -> Option<Address> {
        let socket = self.socket()?;
        match self.named {
            Some(_) => Some(socket),
            None => self.find_socket_in(cluster).await,
        }
    }

    /// Returns its socket, for any user, if it responds there as a part of the same cluster as `cluster`.
    pub async fn find_socket_in(&self, cluster: &Client) -> Option<Address> {
        let socket = self.named.clone().unwrap_or_else(Self::packaged_socket);
        let socket = Some(socket).filter(exists)?;
        let own = Client::new(vec![socket.clone()]).fetch_cluster_id().await?;
        (own == cluster.fetch_cluster_id().await?).then_some(socket)
    }
}

#[doc(hidden)]
impl Client {
    /// Finds the daemon by the configured endpoints.
    pub fn local_daemon(&self) -> LocalDaemon {
        LocalDaemon::find(&self.configured)
    }

    /// Creates a client of a socket in the same cluster. It has the same user, except for root, who needs none there.
    pub fn at_socket(&self, socket: Address) -> Self {
        let client = Self::new(vec![socket]).with_tls(lock(&self.transport.tls).clone());
        client.set_user(self.transport.login.user().filter(|_| !geteuid().is_root()));
        client
    }

    /// Returns the cluster's id, and asks for it if no response had it so far.
    pub async fn fetch_cluster_id(&self) -> Option<String> {
        if self.cluster_id().is_none() {
            // A worker forwards this request. It answers those for the members itself, without the id.
            let _ = self.send(&Request::page("/version")).await;
        }
        self.cluster_id()
    }
}

/// Returns whether two loopback addresses are the same, or the default ports of one daemon, which may have only one of them.
fn is_same_daemon(one: &Address, other: &Address) -> bool {
    let has_default_port = |address: &Address| DEFAULT_PORTS.contains(&address.port);
    one == other || (one.host == other.host && has_default_port(one) && has_default_port(other))
}

fn to_socket(path: String) -> Address {
    Address::new(path, 0, false)
}

fn exists(socket: &Address) -> bool {
    Path::new(&socket.host).exists()
}
