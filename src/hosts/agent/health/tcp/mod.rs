//! Checks a TCP port with as few connections as possible.
//!
//! A connection that ends before the protocol's handshake does harm: many servers log it, and MariaDB
//! blocks its address after 100 of them. It also shows little, because the kernel completes it without
//! the server. So once a connection has reached a socket of the service, a check only asks the kernel
//! about that socket. In any doubt it connects, so only a failed connection can fail the check.

mod own_sockets;
mod sock_diag;
#[cfg(test)]
mod tests;

use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use oxetcd_base::cluster::Address;
use oxetcd_base::util::mutex::lock;
use oxetcd_system::net::exposure::is_own_address;
use oxetcd_system::net::{ConnectError, ConnectOptions, connect_tcp};

pub(super) use self::own_sockets::OwnSockets;
use self::sock_diag::{find_listener, has_server_end};

/// The time within which a server must accept one of the waiting connections, or the check connects.
const ACCEPT_TIMEOUT: Duration = Duration::from_millis(200);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The time for which checks only connect, after a connection has not reached a socket of the service.
const TRACE_INTERVAL: Duration = Duration::from_secs(60);

/// The addresses of `localhost`, and the one that Debian gives to the host's own name.
const LOOPBACK: [IpAddr; 3] = [
    IpAddr::V4(Ipv4Addr::LOCALHOST),
    IpAddr::V6(Ipv6Addr::LOCALHOST),
    IpAddr::V4(Ipv4Addr::new(127, 0, 1, 1)),
];

/// The check of one service's port. Its clones share what it has learned.
#[derive(Clone, Default)]
pub(crate) struct TcpCheck {
    route: Arc<Mutex<Route>>,
}

/// The place to which the last traced connection has led.
#[derive(Clone, Default)]
enum Route {
    #[default]
    Unknown,
    Direct(Arc<DirectRoute>),
    /// Another program's socket, such as Docker's proxy, or the target of a NAT rule.
    Elsewhere {
        traced_at: Instant,
    },
}

/// An address at which connections reach the service's own sockets.
struct DirectRoute {
    address: Address,
    resolved: SocketAddr,
    own: OwnSockets,
}

impl TcpCheck {
    /// Makes the checks connect until one has succeeded.
    pub(crate) fn reset(&self) {
        *lock(&self.route) = Route::Unknown;
    }

    /// Checks `address` once. `own` is awaited only to trace a connection.
    pub(super) async fn run(
        &self,
        address: &Address,
        options: ConnectOptions,
        own: impl Future<Output = OwnSockets>,
    ) -> Result<(), ConnectError> {
        let route = lock(&self.route).clone();
        match route {
            Route::Direct(direct) if direct.address == *address && direct.is_accepting().await => {
                return Ok(());
            }
            Route::Elsewhere { traced_at } if traced_at.elapsed() < TRACE_INTERVAL => {
                return connect_tcp(address, options).await.map(drop);
            }
            Route::Unknown | Route::Direct(_) | Route::Elsewhere { .. } => self.reset(),
        }

        let stream = connect_tcp(address, options).await?;
        let traced_at = Instant::now();
        let direct = DirectRoute::trace(address, stream, own).await;
        *lock(&self.route) = match direct {
            Some(direct) => Route::Direct(Arc::new(direct)),
            None => Route::Elsewhere { traced_at },
        };
        Ok(())
    }
}

/// Returns the address of a socket that has the port of `refused` open on loopback, but not at `refused`.
pub(super) fn find_other_address(refused: &Address) -> Option<SocketAddr> {
    let listen_at = |ip: IpAddr| find_listener(SocketAddr::new(ip, refused.port), 0);
    let other = LOOPBACK.into_iter().find_map(listen_at)?.address;

    // A wildcard also covers loopback. It is at fault only if it is of the other IP version, and not if
    // a firewall has refused the connection.
    let is_elsewhere = match refused.host.parse() {
        Ok(ip) => listen_at(ip).is_none(),
        Err(_) => !other.ip().is_unspecified(),
    };
    is_elsewhere.then_some(other)
}

impl DirectRoute {
    /// Returns the route of `stream` if it has reached a socket of the service.
    async fn trace(
        address: &Address,
        stream: TcpStream,
        own: impl Future<Output = OwnSockets>,
    ) -> Option<Self> {
        // An own socket at the port is not enough. Podman holds one in the container's unit only to
        // reserve the port, and a NAT rule sends all connections past it.
        let (resolved, client) = (stream.peer_addr().ok()?, stream.local_addr().ok()?);
        if !has_server_end(resolved, client) {
            return None;
        }
        drop(stream);

        let listener = find_listener(resolved, client.port())?;
        let own = own.await;
        if !own.contains(&listener) {
            return None;
        }
        Some(Self {
            address: address.clone(),
            resolved,
            own,
        })
    }

    /// Returns whether an own socket listens, and has an empty or shrinking queue of connections.
    async fn is_accepting(&self) -> bool {
        // A wildcard socket matches any address, even one that this host has lost.
        if !is_own_address(self.resolved.ip()) {
            return false;
        }

        // Sample the sockets that share the port as connections do, by a random port of the client.
        let [low, high, ..] = RandomState::new().hash_one(0).to_le_bytes();
        let client_port = u16::from_le_bytes([low, high]);

        let deadline = Instant::now() + ACCEPT_TIMEOUT;
        let mut queued_before = 0;
        while let Some(listener) = find_listener(self.resolved, client_port)
            && self.own.contains(&listener)
        {
            if listener.queued == 0 || listener.queued < queued_before {
                return true;
            }

            let is_full = listener.queued > listener.backlog;
            if is_full || Instant::now() >= deadline {
                break;
            }
            queued_before = listener.queued;
            sleep(POLL_INTERVAL).await;
        }
        false
    }
}
