//! Join permits: members that an operator has added, and whose hosts have not joined yet.

use super::{Address, MemberId, peer_address};

/// The permission for one host to join, at one of these peer URLs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permit {
    /// The id that the member gets.
    pub id: MemberId,
    /// The name that the member list shows until then; empty if it is not known. The host chooses its own.
    pub name: String,
    pub peer_urls: Vec<String>,
    /// Whether the member stays a learner until an operator promotes it.
    pub is_learner: bool,
}

impl Permit {
    /// Returns the addresses of its valid peer URLs.
    pub fn addresses(&self) -> impl Iterator<Item = Address> {
        let urls = self.peer_urls.iter();
        urls.filter_map(|url| peer_address(url).ok())
    }
}

/// A change of the permits in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PermitChange {
    /// Adds a permit, or replaces the one with its id.
    Put(Permit),
    /// Ends the permit of a learner that has caught up. It stays a learner.
    Hold(MemberId),
    /// Ends the permit or the hold of a learner that the same entry makes a voter.
    Promote(MemberId),
    /// Marks a cluster of one member as formed from etcd 3's options.
    Mark,
}
