//! The decision about the key, which two announcers share during an overlapping restart.
//!
//! The key belongs to the announcer that wrote it last. The other one neither renews nor removes it.

/// A restore moves the index and the revision up to clocks, of which the slower one gains this much in a second. A successor
/// that is followed by more writes than this before the next read loses its key, and writes it again at once.
const RESTORE_JUMP_MIN: u64 = crate::fleet::RESTORE_REVISIONS_PER_SECOND;

/// The state of the key in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    Missing,
    /// It has another value.
    Different,
    /// It is this announcer's write.
    Own,
    /// Another announcer wrote the same value, which expires in this many seconds.
    Shared(u64),
    /// It has the same value, and no announcer would remove it: it has no TTL, or is from a backup.
    Orphaned,
}

/// The position of the store at a read or write of the key. In the v3 keyspace, its indices are revisions.
#[derive(Debug, Default)]
pub(super) struct Sighting {
    pub(super) cluster_id: Option<String>,
    pub(super) index: u64,
    /// The index of the write that was [`Found::Shared`].
    pub(super) shared_write: Option<u64>,
}

impl Sighting {
    pub(super) fn is_restored_since(&self, earlier: &Self) -> bool {
        earlier.cluster_id.is_some() && earlier.cluster_id != self.cluster_id
    }

    /// Returns whether a restore has brought the shared write back. That of a successor was there before, or follows the restore.
    pub(super) fn is_revived_since(&self, earlier: &Self) -> bool {
        // The earlier index is no bound for the backup: it may be that of an empty cluster.
        let within_jump = self.index.saturating_sub(RESTORE_JUMP_MIN);
        self.is_restored_since(earlier)
            && self.shared_write != earlier.shared_write
            && self.shared_write.is_some_and(|write| write <= within_jump)
    }
}

/// A request that makes the key follow the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Write,
    Renew,
    Remove,
}

/// An announcer's claim to its key.
#[derive(Debug, Default)]
pub(crate) struct Claim {
    /// Whether the key was written since the service became healthy.
    is_made: bool,
    /// The highest TTL seen on another announcer's write, in seconds.
    shared_ttl: u64,
}

impl Claim {
    /// Returns whether the claim was made. The first write is due whatever the key's state, to take it from a predecessor.
    pub(crate) fn is_made(&self) -> bool {
        self.is_made
    }

    /// Records a write.
    pub(crate) fn make(&mut self) {
        (self.is_made, self.shared_ttl) = (true, 0);
    }

    /// Returns the action that keeps the key.
    pub(crate) fn keep(&mut self, found: Found) -> Option<Action> {
        match found {
            Found::Own => Some(Action::Renew),
            Found::Missing | Found::Different | Found::Orphaned => Some(Action::Write),
            Found::Shared(ttl) => {
                self.shared_ttl = self.shared_ttl.max(ttl);
                // Its owner renews it after a third of the TTL, unless it has crashed.
                (ttl <= self.shared_ttl / 2).then_some(Action::Write)
            }
        }
    }

    /// Ends the claim, and returns the action that withdraws the key.
    pub(crate) fn give_up(&mut self, found: Found) -> Option<Action> {
        self.is_made = false;
        matches!(found, Found::Own | Found::Orphaned).then_some(Action::Remove)
    }

    /// Describes the key that stays after the claim has ended; none if it is gone.
    pub(crate) fn describe_left(&mut self, key: &str, found: Found) -> Option<String> {
        let highest = std::mem::take(&mut self.shared_ttl);
        match found {
            Found::Missing | Found::Own | Found::Orphaned => None,
            Found::Different => Some(format!("left {key} as it is: it has another value")),
            Found::Shared(ttl) => {
                // A countdown would add a line to the log at each read.
                self.shared_ttl = highest.max(ttl);
                Some(format!(
                    "left {key} to another announcer; it expires within {} s unless that one renews it",
                    self.shared_ttl
                ))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_write_of_another_announcer_is_left_alone() {
        for (found, kept, given_up) in [
            (Found::Own, Some(Action::Renew), Some(Action::Remove)),
            (Found::Orphaned, Some(Action::Write), Some(Action::Remove)),
            (Found::Different, Some(Action::Write), None),
            (Found::Shared(30), None, None),
        ] {
            let mut claim = Claim::default();
            claim.make();
            assert_eq!((claim.keep(found), claim.give_up(found)), (kept, given_up));
            assert!(!claim.is_made());
        }
    }

    #[test]
    fn a_key_that_is_no_longer_renewed_is_taken_back() {
        let mut claim = Claim::default();
        for ttl in [21, 30, 20, 27, 17] {
            assert_eq!(claim.keep(Found::Shared(ttl)), None);
        }
        assert_eq!(claim.keep(Found::Shared(7)), Some(Action::Write));
        claim.make();
        assert_eq!(claim.keep(Found::Shared(7)), None);
    }
}
