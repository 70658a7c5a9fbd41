//! The rule for founding a cluster from a name that the hosts share. Pure.
//!
//! Unlike a static list, a name may not have all hosts yet, and resolvers may disagree about it. A host therefore founds
//! the cluster only if:
//!
//! 1. the name has at least `-cluster-size` hosts;
//! 2. all of them respond that they have no data, since a silent host may be a stopped member;
//! 3. all of them see the same addresses, so that they agree on the founder;
//! 4. its own address is the first of those.

use oxetcd_base::cluster::{Address, MemberId};
use oxetcd_fleet::report::digest;

use crate::membership::client::list_reasons;

/// The addresses that one host finds for `-peers`: sorted, and each once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct View(Vec<Address>);

/// The response of the host at one address of a [`View`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Response {
    /// A member or a standby.
    HasCluster,
    /// The asking host itself.
    Own,
    /// A host without data, and the digest of its view if it is ready to found a cluster.
    Waiting { id: MemberId, view: Option<u64> },
    /// No usable response, with the reason.
    Silent(String),
}

/// The next step of a host without data.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Join,
    Found,
    /// Ask again. The text completes "waiting for".
    Wait(String),
}

impl View {
    pub(super) fn new(mut addresses: Vec<Address>) -> Self {
        addresses.sort_by_cached_key(|address| address.to_numeric().to_string());
        addresses.dedup_by(|one, other| one.is_same_endpoint(other));
        Self(addresses)
    }

    pub(super) fn addresses(&self) -> &[Address] {
        &self.0
    }

    /// Returns the number by which two hosts compare their views.
    pub(super) fn digest(&self) -> u64 {
        digest(self.to_text().as_bytes())
    }

    /// Applies the rule to the `responses` of some of the addresses, in any order.
    pub(super) fn decide(&self, responses: &[(Address, Response)], size: u64) -> Decision {
        let (mut obstacles, mut others, mut own) = (Vec::new(), Vec::new(), Vec::new());
        for address in &self.0 {
            let response = responses.iter().find(|(asked, _)| asked == address);
            let obstacle = match response.map(|(_, response)| response) {
                Some(Response::HasCluster) => return Decision::Join,
                Some(Response::Own) => {
                    own.push(address);
                    continue;
                }
                Some(Response::Waiting { id, view }) if *view == Some(self.digest()) => {
                    others.push(*id);
                    continue;
                }
                Some(Response::Waiting { view: Some(_), .. }) => {
                    "it resolves -peers to other addresses"
                }
                Some(Response::Waiting { view: None, .. }) => "it is not ready to found a cluster",
                Some(Response::Silent(reason)) => reason,
                None => "no response yet",
            };
            obstacles.push((address.clone(), obstacle));
        }

        // Count hosts, not addresses, because a host may have several.
        others.sort();
        others.dedup();
        let count = others.len() as u64 + 1;
        let listed = self.to_text();
        match self.0.first() {
            _ if !obstacles.is_empty() => Decision::Wait(list_reasons(&obstacles)),
            _ if own.is_empty() => {
                Decision::Wait(format!("its own address in -peers, which has {listed}"))
            }
            _ if count < size => {
                Decision::Wait(format!("{size} hosts in -peers, which has {listed}"))
            }
            Some(first) if !own.contains(&first) => {
                Decision::Wait(format!("{}, which founds it", first.to_numeric()))
            }
            Some(_) | None => Decision::Found,
        }
    }

    fn to_text(&self) -> String {
        let texts = self
            .0
            .iter()
            .map(|address| address.to_numeric().to_string());
        Vec::from_iter(texts).join(", ")
    }
}
