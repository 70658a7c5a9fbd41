//! Renewing the leases that an import has granted, so that they last until it ends.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use tokio::sync::Mutex;
use tonic::Code;

use oxetcd_base::proto::LeaseKeepAliveRequest;
use oxetcd_client::Client;

use super::{LEASE_CALLS_MAX, Lease, LeaseId};

/// The time between two searches for leases that are due.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The leases of one import.
#[derive(Default)]
pub(super) struct Renewals(Mutex<Vec<Renewal>>);

struct Renewal {
    id: LeaseId,
    period: Duration,
    renewed: Instant,
    has_ended: bool,
}

impl Renewals {
    /// Adds a lease that was just granted.
    pub(super) async fn add(&self, lease: &Lease) {
        self.0.lock().await.push(Renewal {
            id: lease.id,
            period: Duration::from_secs(lease.granted_ttl) / 3,
            renewed: Instant::now(),
            has_ended: false,
        });
    }

    /// Renews the leases until the future is dropped.
    pub(super) async fn run(&self, client: &Client) -> ! {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            self.renew_due(client).await;
        }
    }

    /// Renews the leases that are due, and returns all that have ended nevertheless.
    pub(super) async fn renew_due(&self, client: &Client) -> BTreeSet<LeaseId> {
        let mut all = self.0.lock().await;
        let due = all
            .iter_mut()
            .filter(|lease| !lease.has_ended && lease.renewed.elapsed() >= lease.period);
        stream::iter(due)
            .for_each_concurrent(LEASE_CALLS_MAX, |lease| lease.renew(client))
            .await;
        let ended = all.iter().filter(|lease| lease.has_ended);
        ended.map(|lease| lease.id).collect()
    }
}

impl Renewal {
    /// Renews the lease; after an error it stays due.
    async fn renew(&mut self, client: &Client) {
        let sent = Instant::now();
        match client.call(&LeaseKeepAliveRequest { id: self.id.0 }).await {
            Ok(response) => (self.renewed, self.has_ended) = (sent, response.ttl <= 0),
            Err(error) => self.has_ended = error.code() == Some(Code::NotFound),
        }
    }
}
