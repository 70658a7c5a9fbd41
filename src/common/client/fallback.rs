//! Lets a client of the daemon's socket continue at the members when that daemon stops.
//!
//! With managed TLS, the members serve nobody without a certificate. So the client fetches the host's own
//! one while the daemon runs, and keeps it only in memory.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use oxetcd_base::cluster::Address;
use oxetcd_base::util::mutex::lock;
use oxetcd_fleet::fallback::{FALLBACK_PATH, Fallback};
use oxetcd_system::net::managed::import_credentials;
use oxetcd_system::net::tls::Connector;

use super::{Client, Request};

/// The time after which the members or the certificate may be outdated.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// The members that the daemon has named.
#[derive(Default)]
pub(super) struct FallbackRoute {
    pub(super) members: Vec<Address>,
    /// The connector with the host's certificate.
    tls: Option<Connector>,
    fetched_at: Option<Instant>,
}

impl FallbackRoute {
    /// Returns the connector with the host's certificate, if `member` is reached with that.
    pub(super) fn find_connector(&self, member: &Address) -> Option<&Connector> {
        self.tls.as_ref().filter(|_| self.members.contains(member))
    }
}

#[doc(hidden)]
impl Client {
    /// Asks the daemon for its fallback, unless that was done recently. If the daemon responds, the client
    /// also returns to it. Does nothing unless the daemon's socket is an endpoint.
    pub async fn refresh_fallback(&self) {
        let Some(socket) = self.configured.iter().find(|endpoint| endpoint.is_socket()) else {
            return;
        };
        {
            let mut route = lock(&self.transport.fallback);
            if route
                .fetched_at
                .is_some_and(|time| time.elapsed() < REFRESH_INTERVAL)
            {
                return;
            }
            route.fetched_at = Some(Instant::now());
        }

        // Follow no redirect, because only the daemon itself may name the members.
        let request = Request::page(FALLBACK_PATH);
        if let Ok(response) = self
            .transport
            .exchange(socket, FALLBACK_PATH, &request)
            .await
            && response.status.is_success()
            && let Ok(fallback) = serde_json::from_slice(&response.body)
        {
            self.use_fallback(socket, &fallback);
        }
    }

    fn use_fallback(&self, socket: &Address, fallback: &Fallback) {
        let tls = fallback.credentials.as_deref().and_then(import_credentials);
        let addresses = fallback.members.iter().flat_map(|url| Address::parse(url));
        let mut members = Vec::from_iter(addresses.map(|address| Address {
            tls: address.tls || tls.is_some(),
            ..address
        }));

        // The caller's own settings apply to the endpoints that it has configured.
        members.retain(|member| !self.configured.contains(member));
        for member in &members {
            self.transport.trust(member);
        }

        let mut route = lock(&self.transport.fallback);
        let mut known = lock(&self.members);
        known.retain(|member| {
            member != socket && !route.members.contains(member) && !members.contains(member)
        });
        known.insert(0, socket.clone());
        known.extend_from_slice(&members);
        self.preferred.store(0, Ordering::Relaxed);

        route.members = members;
        route.tls = tls;
    }
}
