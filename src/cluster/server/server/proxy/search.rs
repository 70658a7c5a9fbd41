//! Polls several addresses concurrently to find a healthy member to which requests can be
//! forwarded.

use std::io;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::timeout;

use oxetcd_base::cluster::Address;
use oxetcd_lifecycle::membership::client::list_reasons;
use oxetcd_system::net::liveness::Freshness;

use super::poll::{Found, Polled, Poller};

/// The time to keep waiting for a healthy member after the search has found an unhealthy one. Each
/// response or error restarts the wait. The limit keeps an unresponsive address from delaying the
/// next health check.
const STRAGGLER_WAIT: Duration = Duration::from_secs(1);

/// The lowest store index of a recovered or restored cluster. A recovery or restore makes the index
/// jump at least this high, which lets a worker tell such a cluster from a new, empty one.
const RECOVERED_INDEX_MIN: u64 = 1_000_000_000;

/// The reason why a search found no usable member.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoRoute {
    #[error("no member is listed or registered")]
    NoAddress,
    #[error("{}", list_reasons(.reasons))]
    Unusable {
        reasons: Vec<(Address, String)>,
        suspects_tls_mismatch: bool,
    },
}

pub(super) struct Search<'a> {
    poller: Poller<'a>,
    asked: Vec<Address>,
    /// A member that responded but lacks a leader or quorum, kept in case no healthy member is
    /// found. If several qualify, this is preferably the member already in use.
    unhealthy: Option<Polled>,
    foreign: Vec<Polled>,
    /// Whether an error suggests a TLS mismatch: a failed handshake, or a non-HTTP response to a
    /// plain request.
    suspects_tls_mismatch: bool,
    pub(super) reasons: Vec<(Address, String)>,
}

impl<'a> Search<'a> {
    pub(super) fn new(poller: Poller<'a>) -> Self {
        Self {
            poller,
            asked: Vec::new(),
            unhealthy: None,
            foreign: Vec::new(),
            suspects_tls_mismatch: false,
            reasons: Vec::new(),
        }
    }

    /// Returns whether any member of the cluster has responded so far.
    pub(super) fn has_reached_member(&self) -> bool {
        // Checking `unhealthy` is enough, because the search ends as soon as a healthy member
        // responds.
        self.unhealthy.is_some()
    }

    /// Polls `addresses` concurrently, and returns the first healthy member. Each address is polled
    /// at most once per search.
    ///
    /// An address may turn out to be a peer port instead of a client port. A peer port responds
    /// with the members' client addresses, which are then polled too.
    pub(super) async fn ask(&mut self, mut addresses: Vec<Address>) -> Option<Polled> {
        let poller = self.poller;
        let mut pending = FuturesUnordered::new();

        loop {
            for address in addresses.drain(..) {
                if !self.asked.contains(&address) {
                    self.asked.push(address.clone());
                    pending.push(async move {
                        (poller.poll(&address, Freshness::Recent).await, address)
                    });
                }
            }

            // A new worker has no cluster yet, so each member counts as foreign to it.
            let has_first_cluster = poller.route.cluster.is_empty() && !self.foreign.is_empty();
            let (found, address) = if self.has_reached_member() || has_first_cluster {
                timeout(STRAGGLER_WAIT, pending.next()).await.ok()??
            } else {
                pending.next().await?
            };

            match found {
                Ok(Found::Referral(members)) => addresses = members,
                Ok(Found::Member(member)) if member.cluster != poller.route.cluster => {
                    let reason = format!("it belongs to cluster {}", member.cluster);
                    self.reasons.push((address, reason));
                    self.foreign.push(member);
                }
                Ok(Found::Member(member)) if member.is_healthy() => return Some(member),
                Ok(Found::Member(member)) => {
                    let is_in_use = poller.route.members.first() == Some(&address);
                    if is_in_use || self.unhealthy.is_none() {
                        self.unhealthy = Some(member);
                    }
                }
                Err(reason) => {
                    self.suspects_tls_mismatch |= reason.kind() == io::ErrorKind::InvalidData;
                    self.reasons.push((address, reason.to_string()));
                }
            }
        }
    }

    /// Returns whether this worker belongs to a site, and most of its members now serve another
    /// cluster. Managed TLS proves that they have the same secret.
    ///
    /// The next apply fills that cluster, and must find this worker there. The worker keeps its
    /// services until then.
    fn is_rebuilt_site(&self) -> bool {
        let Poller {
            upstream,
            route,
            reports,
            ..
        } = self.poller;

        has_replaced_majority(&self.foreign, &route.members)
            && upstream.is_managed()
            && reports.is_some_and(|reports| reports.has_site())
    }

    /// Chooses a fallback member after the search has found no healthy one. Prefers an unhealthy
    /// member of this worker's cluster to a member of another cluster.
    ///
    /// `is_pinned` says whether the worker keeps to its own cluster.
    pub(super) async fn settle(mut self, is_pinned: bool) -> Result<Polled, NoRoute> {
        if let Some(member) = self.unhealthy {
            return Ok(member);
        }

        // Switch to another cluster only if all members that responded belong to it.
        //
        // If `is_pinned`, also require the high store index that results from a recovery or
        // restore. This keeps the worker from switching to an empty cluster that a reinstalled host
        // has founded. The rebuilt cluster of a site is an exception.
        if let Some(member) = self.foreign.first()
            && self
                .foreign
                .iter()
                .all(|other| other.cluster == member.cluster)
            && (!is_pinned
                || self.is_rebuilt_site()
                || self.poller.read_index(&member.address).await >= Some(RECOVERED_INDEX_MIN))
        {
            return Ok(member.clone());
        }

        if self.reasons.is_empty() {
            return Err(NoRoute::NoAddress);
        }
        self.reasons.sort();
        Err(NoRoute::Unusable {
            reasons: self.reasons,
            suspects_tls_mismatch: self.suspects_tls_mismatch,
        })
    }
}

/// Returns whether healthy members of another cluster have taken most of the `known` addresses.
fn has_replaced_majority(foreign: &[Polled], known: &[Address]) -> bool {
    let replaced = foreign
        .iter()
        .filter(|member| member.is_healthy() && known.contains(&member.address));
    replaced.count() > known.len() / 2
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use crate::http::proxy::Quorum;

    fn to_address(number: u8) -> Address {
        Address::parse(&format!("http://h{number}:4001")).expect("an address")
    }

    fn to_member(number: u8) -> Polled {
        Polled {
            ports: Vec::new(),
            address: to_address(number),
            cluster: "new".to_owned(),
            listed: Vec::new(),
            members_digest: None,
            has_leader: true,
            quorum: Some(Quorum {
                confirmed: Instant::now(),
                index: 1,
            }),
        }
    }

    #[test]
    fn a_rebuild_replaces_more_than_half_of_the_known_members() {
        for (size, replaced, expected) in [
            (1, vec![1], true),
            (2, vec![1], false),
            (3, vec![2], false),
            (3, vec![1, 3], true),
            (3, vec![1, 8, 9], false),
            (4, vec![1, 2], false),
        ] {
            let known = Vec::from_iter((1..=size).map(to_address));
            let foreign = Vec::from_iter(replaced.iter().copied().map(to_member));
            assert_eq!(
                has_replaced_majority(&foreign, &known),
                expected,
                "{replaced:?} of {size}"
            );
        }
    }

    #[test]
    fn a_member_without_a_quorum_is_no_sign_of_a_rebuild() {
        let unconfirmed = Polled {
            quorum: None,
            ..to_member(1)
        };
        assert!(!has_replaced_majority(&[unconfirmed], &[to_address(1)]));
    }
}
