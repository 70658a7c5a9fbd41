//! Decides whether an announcer should write, renew or remove its key.
//!
//! During a restart, the old and the new announcer may briefly run at once with the same key. The
//! key belongs to the announcer that wrote it last, and the other neither renews nor removes it.

/// The minimum amount by which a restore from backup is assumed to advance the v2 index or v3
/// revision.
///
/// After a restore, a key written at least this far below the current index is assumed to come from
/// the backup, and to have no owner. A busy cluster can make that guess wrong, but a running
/// announcer recreates its key if the key is removed by mistake.
const RESTORE_JUMP_MIN: u64 = oxetcd_fleet::RESTORE_REVISIONS_PER_SECOND;

/// The result of reading the announced key: whether it exists, and who wrote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    Missing,
    /// The key's value differs from the value to announce.
    Different,
    /// The key has another value and no TTL or lease, so no announcer has written it.
    Permanent,
    /// This announcer wrote the key.
    Own,
    /// Another announcer wrote the same value. Holds the key's remaining TTL in seconds.
    Shared(u64),
    /// The key has the expected value, but no announcer owns it: either the key has no TTL, or it
    /// was restored from a backup.
    Orphaned,
}

/// The cluster id and store index that an announcer saw when it read or wrote its key. In the v3
/// keyspace, the indices are revisions.
#[derive(Debug, Default)]
pub(super) struct StorePosition {
    pub(super) cluster_id: Option<String>,
    pub(super) index: u64,
    /// The index of the key's last write, if another announcer wrote it with this announcer's
    /// value. Used to recognize a write that was restored from a backup.
    pub(super) shared_write: Option<u64>,
}

impl StorePosition {
    pub(super) fn is_restored_since(&self, earlier: &Self) -> bool {
        earlier.cluster_id.is_some() && earlier.cluster_id != self.cluster_id
    }

    /// Returns whether a restore from backup since `earlier` has brought back an old version of the
    /// announced key. That version looks like another announcer's write, but nobody renews it.
    pub(super) fn is_revived_since(&self, earlier: &Self) -> bool {
        // A restore makes the index jump ahead, so assume that a write far below the current index
        // came from the backup.
        //
        // Do not use `earlier.index` as the cutoff. It could come from an empty cluster that ran
        // before the restore, and so be lower than the indexes in the backup.
        let within_jump = self.index.saturating_sub(RESTORE_JUMP_MIN);
        // Return false if the restore left the key unchanged, because the announcer that wrote the
        // key might still be renewing it.
        self.is_restored_since(earlier)
            && self.shared_write != earlier.shared_write
            && self.shared_write.is_some_and(|write| write <= within_jump)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClaimAction {
    Write,
    Renew,
    Remove,
}

/// An announcer's record of who owns its key. The announcer uses it to decide whether to write the
/// key or leave it to another announcer.
#[derive(Debug, Default)]
pub(crate) struct Claim {
    /// Whether this announcer has written the key since the service became healthy.
    is_made: bool,
    /// The highest remaining TTL seen on the key while another announcer owns it, in seconds. If
    /// the TTL falls to half of this value, the other announcer is presumed dead.
    shared_ttl: u64,
}

impl Claim {
    /// Returns whether this announcer has written the key. An announcer must write the key before
    /// it starts renewing it, to take the key over from any previous announcer.
    pub(crate) fn is_made(&self) -> bool {
        self.is_made
    }

    /// Records that this announcer has written the key.
    pub(crate) fn make(&mut self) {
        self.is_made = true;
        self.shared_ttl = 0;
    }

    /// Returns the action needed to keep the key announced, or `None` if another announcer is renewing it.
    pub(crate) fn keep(&mut self, found: Found) -> Option<ClaimAction> {
        match found {
            Found::Own => Some(ClaimAction::Renew),
            Found::Missing | Found::Different | Found::Permanent | Found::Orphaned => {
                Some(ClaimAction::Write)
            }
            Found::Shared(ttl) => {
                self.shared_ttl = self.shared_ttl.max(ttl);

                // A running announcer renews its key after a third of the TTL. If half has passed,
                // assume that the other announcer is gone, and take the key over.
                let is_abandoned = ttl <= self.shared_ttl / 2;
                if is_abandoned {
                    Some(ClaimAction::Write)
                } else {
                    None
                }
            }
        }
    }

    /// Gives up ownership of the key. Returns `Remove`, unless the key is already gone or belongs
    /// to another writer.
    pub(crate) fn give_up(&mut self, found: Found) -> Option<ClaimAction> {
        self.is_made = false;
        match found {
            Found::Own | Found::Orphaned => Some(ClaimAction::Remove),
            Found::Missing | Found::Different | Found::Permanent | Found::Shared(_) => None,
        }
    }

    /// Returns the message to log when this announcer does not remove `key`, because someone else
    /// has written it. Returns `None` if `found` shows no other writer.
    pub(crate) fn describe_left(&mut self, key: &str, found: Found) -> Option<String> {
        let highest = std::mem::take(&mut self.shared_ttl);
        match found {
            Found::Missing | Found::Own | Found::Orphaned => None,
            Found::Different | Found::Permanent => {
                Some(format!("left {key} as it is: it has another value"))
            }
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
            (
                Found::Own,
                Some(ClaimAction::Renew),
                Some(ClaimAction::Remove),
            ),
            (
                Found::Orphaned,
                Some(ClaimAction::Write),
                Some(ClaimAction::Remove),
            ),
            (Found::Different, Some(ClaimAction::Write), None),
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
        assert_eq!(claim.keep(Found::Shared(7)), Some(ClaimAction::Write));
        claim.make();
        assert_eq!(claim.keep(Found::Shared(7)), None);
    }
}
