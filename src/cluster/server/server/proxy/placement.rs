//! Spreads workers evenly over the members by rendezvous hashing.
//!
//! Each worker ranks the members in its own order. The top-ranked member is the worker's *home*, to
//! which the worker returns after a failover.

use std::time::{Duration, Instant};

use oxetcd_base::cluster::Address;
use oxetcd_base::util::backoff::{Backoff, jitter};
use oxetcd_fleet::report::digest;

use super::poll::Polled;
use crate::http::proxy::Route;

/// The delay before each attempt to switch back to the worker's preferred (home) member.
const RETURN_DELAY: Backoff = Backoff::new(Duration::from_secs(20), Duration::from_secs(60));

/// The delay before retrying a switch to the worker's preferred member, if that member is healthy
/// but the switch timed out under load.
const BUSY_DELAY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// A worker's order of preference among the members to which it can forward requests. Also
/// schedules the switch back to the preferred member after a failover.
pub(super) struct Placement {
    name: String,
    delay: Backoff,
    busy_delay: Backoff,
    next_attempt: Option<Instant>,
}

impl Placement {
    pub(super) fn new(name: String) -> Self {
        Self {
            name,
            delay: RETURN_DELAY,
            busy_delay: BUSY_DELAY,
            next_attempt: None,
        }
    }

    /// Builds a route that sends requests to `member`, and lists the other members in failover
    /// order.
    pub(super) fn make_route(&self, member: &Polled) -> Route {
        let mut members = member.listed.clone();
        members.retain(|other| *other != member.address.to_numeric());
        members.sort_by_cached_key(|other| self.rank(other));
        members.insert(0, member.address.clone());

        Route {
            cluster: member.cluster.clone(),
            members,
            members_digest: member.members_digest,
            fault: (!member.has_leader).then(|| "no leader is known".to_owned()),
        }
    }

    /// Returns this worker's preferred member, or `None` if the worker already uses it.
    pub(super) fn find_home(&self, in_use: &Polled, peers: &[Address]) -> Option<Address> {
        let is_peer = |address: &Address| peers.iter().any(|peer| peer.is_same_endpoint(address));
        let is_configured = is_peer(&in_use.address);

        // If the current member is one of the configured `peers`, choose only among those peers.
        // Otherwise, choose among all members.
        let candidates = in_use
            .listed
            .iter()
            .filter(|member| !is_configured || is_peer(member));
        let home = candidates.min_by_key(|member| self.rank(member))?;
        if home.is_same_endpoint(&in_use.address) {
            return None;
        }
        Some(home.clone())
    }

    /// Returns the worker's preferred member, if the worker is using another member and it is time
    /// to try switching back.
    pub(super) fn find_due_home(&mut self, in_use: &Polled, peers: &[Address]) -> Option<Address> {
        let Some(home) = self.find_home(in_use, peers) else {
            self.delay.reset();
            self.busy_delay.reset();
            self.next_attempt = None;
            return None;
        };

        let now = Instant::now();
        let due = self
            .next_attempt
            .get_or_insert_with(|| now + jitter(self.delay.next_delay()));
        if now < *due {
            return None;
        }

        self.next_attempt = None;
        Some(home)
    }

    /// Schedules an early retry of the switch back to the preferred member. Call this before
    /// attempting the switch, so that the retry is already set if the attempt fails.
    pub(super) fn retry_soon(&mut self) {
        self.next_attempt = Some(Instant::now() + jitter(self.busy_delay.next_delay()));
    }

    fn rank(&self, member: &Address) -> u64 {
        digest(format!("{} {member}", self.name).as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn member(number: u8) -> Address {
        Address::parse(&format!("10.0.0.{number}:4001")).expect("an address")
    }

    /// Returns a poll of the first of three members.
    fn poll() -> Polled {
        Polled {
            ports: Vec::new(),
            address: member(1),
            cluster: String::new(),
            listed: vec![member(1), member(2), member(3)],
            members_digest: None,
            has_leader: true,
            quorum: None,
        }
    }

    /// Counts how many of 1,000 workers choose each member.
    fn count(choose: impl Fn(Placement) -> Address) -> Vec<usize> {
        let mut counts = BTreeMap::new();
        for number in 0..1000 {
            let choice = choose(Placement::new(format!("web-{number}")));
            *counts.entry(choice).or_default() += 1;
        }
        counts.into_values().collect()
    }

    #[test]
    fn workers_spread_evenly_also_with_a_member_down() {
        let homes = count(|worker| worker.find_home(&poll(), &[]).unwrap_or(member(1)));
        assert!(homes.iter().all(|count| *count < 400), "{homes:?}");

        let substitutes = count(|worker| worker.make_route(&poll()).members.remove(1));
        assert!(
            substitutes.iter().all(|count| *count < 570),
            "{substitutes:?}"
        );
    }

    #[test]
    fn a_configured_member_is_left_only_for_another() {
        for peers in [vec![member(1)], vec![member(1), member(3)]] {
            let homes = count(|worker| worker.find_home(&poll(), &peers).unwrap_or(member(1)));
            assert_eq!(homes.len(), peers.len());
        }
    }
}
