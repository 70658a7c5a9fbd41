//! Idle HTTP/1.1 connections, kept for the next request.

use std::borrow::Borrow;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use oxetcd_base::cluster::Address;

use super::http::Connection;

/// A pool of connections to any servers. `C` is a connection with what its user knows about it.
pub struct Pool<C = Connection> {
    idle: Mutex<Vec<(C, Instant)>>,
    idle_max: usize,
    idle_time_max: Duration,
}

impl<C: Borrow<Connection>> Pool<C> {
    /// Creates a pool that reuses no connection after `idle_time_max`, and closes further ones once it has `idle_max`.
    pub fn new(idle_max: usize, idle_time_max: Duration) -> Self {
        Self {
            idle: Mutex::default(),
            idle_max,
            idle_time_max,
        }
    }

    /// Takes the most recently used connection to `server` that is ready for a request.
    pub fn take(&self, server: &Address) -> Option<C> {
        let mut idle = self.usable();
        let position = idle
            .iter()
            .rposition(|(one, _)| one.borrow().is_ready_for(server))?;
        Some(idle.remove(position).0)
    }

    /// Adds a connection whose response was read to the end.
    pub fn release(&self, connection: C) {
        let mut idle = self.usable();
        if idle.len() < self.idle_max {
            idle.push((connection, Instant::now()));
        }
    }

    /// Closes the connections that are too old to be reused.
    pub fn close_expired(&self) {
        drop(self.usable());
    }

    /// Closes all connections.
    pub fn clear(&self) {
        self.usable().clear();
    }

    pub fn is_empty(&self) -> bool {
        self.usable().is_empty()
    }

    /// Locks the list, and drops the connections that are closed or too old.
    fn usable(&self) -> MutexGuard<'_, Vec<(C, Instant)>> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        idle.retain(|(one, since)| !one.borrow().is_closed() && now - *since < self.idle_time_max);
        idle
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::net::tls::Connector;
    use crate::net::{ConnectOptions, ProxyRule};

    async fn open(server: &Address) -> Connection {
        let options = ConnectOptions {
            timeout: Duration::from_secs(30),
            keepalive: None,
        };
        let opened =
            Connection::open(server, &Connector::default(), &ProxyRule::Direct, options).await;
        let connection = opened.expect("connected");
        while !connection.is_ready_for(server) {
            tokio::task::yield_now().await;
        }
        connection
    }

    #[tokio::test]
    async fn connections_are_kept_by_server_and_within_the_limits() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let server = listener.local_addr().expect("bound").to_string();
        let server = Address::parse(&server).expect("an address");
        let mut encrypted = server.clone();
        encrypted.tls = true;

        let pool = Pool::new(1, Duration::MAX);
        pool.release(open(&server).await);
        pool.release(open(&server).await);
        assert!(pool.take(&encrypted).is_none());
        assert!(pool.take(&server).is_some());
        assert!(pool.is_empty());

        let expiring = Pool::new(1, Duration::ZERO);
        expiring.release(open(&server).await);
        assert!(expiring.take(&server).is_none());
    }
}
