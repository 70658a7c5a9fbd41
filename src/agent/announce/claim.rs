//! Decides whether to write, renew or remove a key, which two announcers may share during an overlapping restart.
//!
//! The key belongs to the announcer that wrote it last. The other one neither renews nor removes it.

/// The smallest assumed jump of the v2 index or the v3 revision when a backup is restored. A
/// restore derives both numbers from the clock. This value is one second's worth of revisions, and
/// the index jumps further.
///
/// After a restore, a key whose index is this far behind the store's is assumed to come from the
/// backup. In a busy cluster, a running announcer's key can be mistaken for one from the backup.
/// The announcer then loses its key and rewrites it at once.
const RESTORE_JUMP_MIN: u64 = crate::fleet::RESTORE_REVISIONS_PER_SECOND;

/// The state in which an announcer finds its key when it reads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    Missing,
    /// The key's value differs from the value to announce.
    Different,
    /// This announcer wrote the key.
    Own,
    /// Another announcer wrote the same value. Holds the key's remaining TTL in seconds.
    Shared(u64),
    /// The key has the expected value but no owner, because it has no TTL or was restored from a backup.
    Orphaned,
}

/// The cluster id and store index seen at a read or write of the key. In the v3 keyspace, the indices are revisions.
#[derive(Debug, Default)]
pub(super) struct StorePosition {
    pub(super) cluster_id: Option<String>,
    pub(super) index: u64,
    /// The index at which another announcer wrote the key, if the last read returned [`Found::Shared`].
    pub(super) shared_write: Option<u64>,
}

impl StorePosition {
    pub(super) fn is_restored_since(&self, earlier: &Self) -> bool {
        earlier.cluster_id.is_some() && earlier.cluster_id != self.cluster_id
    }

    /// Returns whether a backup restored since `earlier` has brought back an old version of the
    /// key. Such a version looks like another announcer's write, but has no owner.
    ///
    /// Returns false for a write that `earlier` already saw, or that was made after the restore,
    /// because the announcer that made it may still be running.
    pub(super) fn is_revived_since(&self, earlier: &Self) -> bool {
        // A restore makes the index jump ahead, so treat a write far behind the current index as
        // coming from the backup. `earlier.index` cannot serve as the threshold, because it may
        // come from an empty cluster.
        let within_jump = self.index.saturating_sub(RESTORE_JUMP_MIN);
        self.is_restored_since(earlier)
            && self.shared_write != earlier.shared_write
            && self.shared_write.is_some_and(|write| write <= within_jump)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Write,
    Renew,
    Remove,
}

/// The state from which an announcer decides whether to take ownership of its key.
#[derive(Debug, Default)]
pub(crate) struct Claim {
    /// Whether the key was written since the service became healthy.
    is_made: bool,
    /// The highest TTL seen on another announcer's write, in seconds.
    shared_ttl: u64,
}

impl Claim {
    /// Returns whether this announcer has written the key. Until then, it must write the key
    /// instead of renewing it, to take over from any previous announcer.
    pub(crate) fn is_made(&self) -> bool {
        self.is_made
    }

    /// Records that this announcer has written the key.
    pub(crate) fn make(&mut self) {
        self.is_made = true;
        self.shared_ttl = 0;
    }

    /// Returns the action needed to keep the key announced, or `None` if another announcer is renewing it.
    pub(crate) fn keep(&mut self, found: Found) -> Option<Action> {
        match found {
            Found::Own => Some(Action::Renew),
            Found::Missing | Found::Different | Found::Orphaned => Some(Action::Write),
            Found::Shared(ttl) => {
                self.shared_ttl = self.shared_ttl.max(ttl);

                // Take over the key once half of its TTL has passed. A running owner would have
                // renewed the key after a third of the TTL.
                let is_abandoned = ttl <= self.shared_ttl / 2;
                if is_abandoned {
                    Some(Action::Write)
                } else {
                    None
                }
            }
        }
    }

    /// Gives up ownership of the key. Returns `Remove`, unless the key is already gone or belongs
    /// to another writer.
    pub(crate) fn give_up(&mut self, found: Found) -> Option<Action> {
        self.is_made = false;
        match found {
            Found::Own | Found::Orphaned => Some(Action::Remove),
            Found::Missing | Found::Different | Found::Shared(_) => None,
        }
    }

    /// Returns a message that explains why the key still exists after a withdrawal, or `None` if the key is gone.
    pub(crate) fn describe_left(&mut self, key: &str, found: Found) -> Option<String> {
        let highest = std::mem::take(&mut self.shared_ttl);
        match found {
            Found::Missing | Found::Own | Found::Orphaned => None,
            Found::Different => Some(format!("left {key} as it is: it has another value")),
            Found::Shared(ttl) => {
                // Report the highest TTL seen rather than the current TTL. Otherwise the message
                // would change, and be logged again, after each read.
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
