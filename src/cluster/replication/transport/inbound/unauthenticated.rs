//! The budget for unauthenticated connections: any host can open them, so they must not displace members.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use tokio::sync::Notify;
use tracing::warn;

use oxetcd_system::host::log_limit::LogLimit;
use oxetcd_system::limits::{Budget, Resource};

/// The connections to the peer port without a proof: those that have not sent a hello yet, and those for endpoints.
pub struct UnauthenticatedConnections {
    budget: Arc<Budget>,
    tickets: Mutex<Tickets>,
    log_limit: LogLimit<IpAddr>,
}

#[derive(Default)]
struct Tickets {
    next: u64,
    /// In the order of their numbers.
    open: Vec<(u64, IpAddr, Arc<Notify>)>,
}

/// The slot of one connection; dropping it frees the slot.
pub struct Ticket {
    number: u64,
    closed: Arc<Notify>,
    budget: Arc<UnauthenticatedConnections>,
}

impl UnauthenticatedConnections {
    /// Creates a set that is limited by the `budget` of the peer port. When it is full, a new connection closes the oldest
    /// of the host with the most.
    pub fn new(budget: Arc<Budget>) -> Arc<Self> {
        Arc::new(Self {
            budget,
            tickets: Mutex::default(),
            log_limit: LogLimit::new(),
        })
    }

    /// Registers a connection from `source`.
    pub fn enter(self: &Arc<Self>, source: IpAddr) -> Ticket {
        let closed = Arc::new(Notify::new());
        let mut tickets = self.lock();
        let number = tickets.next;
        tickets.next += 1;
        tickets.open.push((number, source, closed.clone()));
        let limit = self.budget.limit(Resource::UnprovedConnections).total;
        if tickets.open.len() > limit
            && let Some(position) = find_eviction(&tickets.open)
        {
            let (_, source, closed) = tickets.open.remove(position);
            closed.notify_one();
            self.budget.count_refusal(Resource::UnprovedConnections);
            if let Some(suppressed) = self.log_limit.allow(source, Instant::now()) {
                let what = "connection closed: too many at the peer port without a member's proof";
                warn!(%source, limit, suppressed, "{what}");
            }
        }
        self.note_used(&tickets);
        Ticket {
            number,
            closed,
            budget: self.clone(),
        }
    }

    fn note_used(&self, tickets: &Tickets) {
        let open = tickets.open.len();
        self.budget.set_used(Resource::UnprovedConnections, open);
    }

    fn lock(&self) -> MutexGuard<'_, Tickets> {
        self.tickets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the position of the oldest connection of the host with the most.
fn find_eviction(open: &[(u64, IpAddr, Arc<Notify>)]) -> Option<usize> {
    let mut counts: HashMap<IpAddr, usize> = HashMap::new();
    for (_, source, _) in open {
        *counts.entry(*source).or_default() += 1;
    }
    let most = counts.values().copied().max()?;
    open.iter()
        .position(|(_, source, _)| counts.get(source) == Some(&most))
}

impl Ticket {
    /// Waits until the connection has to be closed in favour of another one.
    pub async fn closed(&self) {
        self.closed.notified().await;
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut tickets = self.budget.lock();
        tickets.open.retain(|(number, _, _)| *number != self.number);
        self.budget.note_used(&tickets);
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use futures_util::FutureExt;

    use oxetcd_system::limits::peer_port;

    use super::*;

    const CONNECTIONS_MAX: usize = 64;

    fn host(number: u8) -> IpAddr {
        Ipv4Addr::new(10, 0, 0, number).into()
    }

    #[test]
    fn a_flood_of_one_host_closes_its_own_connections() {
        let budget = UnauthenticatedConnections::new(peer_port(CONNECTIONS_MAX * 16));
        let honest = budget.enter(host(1));
        let flood: Vec<_> = (0..200).map(|_| budget.enter(host(2))).collect();
        assert_eq!(honest.closed().now_or_never(), None);
        let is_closed = |ticket: &Ticket| ticket.closed().now_or_never().is_some();
        let closed = flood.iter().filter(|ticket| is_closed(ticket)).count();
        assert_eq!(closed, 200 + 1 - CONNECTIONS_MAX);
        let usage = budget.budget.usage(Resource::UnprovedConnections);
        let expected = (CONNECTIONS_MAX, CONNECTIONS_MAX, closed as u64);
        assert_eq!((usage.used, usage.limit, usage.refused), expected);
        drop(flood);
        assert_eq!(budget.lock().open.len(), 1);
    }

    #[test]
    fn a_flood_of_many_hosts_closes_the_oldest() {
        let budget = UnauthenticatedConnections::new(peer_port(CONNECTIONS_MAX * 16));
        let tickets: Vec<_> = (0..=100).map(|number| budget.enter(host(number))).collect();
        assert!(tickets[0].closed().now_or_never().is_some());
        assert!(tickets[100].closed().now_or_never().is_none());
    }
}
