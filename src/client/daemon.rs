//! Finding the daemon of this host, which knows its name, its drains and its report.

use std::path::Path;

use nix::unistd::geteuid;

use super::sync::lock;
use super::{Client, Request};
use crate::cluster::Address;

/// The variable with the path of the daemon's unix socket, for a client that does not use it as an endpoint.
pub(super) const SOCKET_VARIABLE: &str = "ETCDCTL_STATUS_SOCKET";

/// The unix socket of the packaged daemon.
const PACKAGED_SOCKET: &str = "/run/etcd/client.sock";

/// The ways to the daemon that may run on this host.
pub(crate) struct LocalDaemon {
    /// The socket that the variable or an endpoint names.
    named: Option<Address>,
}

impl LocalDaemon {
    /// Finds the daemon for a client with these endpoints.
    pub(crate) fn find(endpoints: &[Address]) -> Self {
        let path = std::env::var(SOCKET_VARIABLE).ok();
        let named = path.filter(|path| !path.is_empty()).map(to_socket);
        let named = named.or_else(|| endpoints.iter().find(|one| one.is_socket()).cloned());
        Self {
            named: named.filter(Address::is_socket),
        }
    }

    /// Returns the socket of the packaged daemon, which may not exist.
    pub(crate) fn packaged_socket() -> Address {
        to_socket(PACKAGED_SOCKET.to_owned())
    }

    /// Returns its socket, for any user, if it responds there as a part of the same cluster as `cluster`.
    pub(crate) async fn find_socket_in(&self, cluster: &Client) -> Option<Address> {
        let socket = self.named.clone().unwrap_or_else(Self::packaged_socket);
        let socket = Some(socket).filter(exists)?;
        let own = Client::new(vec![socket.clone()]).fetch_cluster_id().await?;
        (own == cluster.fetch_cluster_id().await?).then_some(socket)
    }
}

impl Client {
    /// Finds the daemon by the configured endpoints.
    pub(crate) fn local_daemon(&self) -> LocalDaemon {
        LocalDaemon::find(&self.configured)
    }

    /// Creates a client of a socket in the same cluster. It has the same user, except for root, who needs none there.
    pub(crate) fn at_socket(&self, socket: Address) -> Self {
        let client = Self::new(vec![socket]).with_tls(lock(&self.transport.tls).clone());
        client.set_user(self.transport.login.user().filter(|_| !geteuid().is_root()));
        client
    }

    /// Returns the cluster's id, and asks for it if no response had it so far.
    pub(crate) async fn fetch_cluster_id(&self) -> Option<String> {
        if self.cluster_id().is_none() {
            let _ = self.send(&Request::page("/v2/machines")).await;
        }
        self.cluster_id()
    }
}

fn to_socket(path: String) -> Address {
    Address {
        host: path,
        port: 0,
        tls: false,
    }
}

fn exists(socket: &Address) -> bool {
    Path::new(&socket.host).exists()
}
