//! Chooses the index and revision at which a store continues after a restore or recovery.
//!
//! Both must be higher than any that clients have seen. Adding a fixed amount to the backup's
//! numbers is not enough, because a second restore of the same backup would reuse the numbers of
//! the first. The new numbers are therefore derived from the wall clock.

use bytes::Bytes;

use super::mvcc::Revision;
use super::{Action, ClusterTime, Error, History, Path, Store, WallTime};
use crate::migrate::Rule;
use crate::tree::reserved::{DROPPED_MEMBERS, RECOVERED};

/// The amount by which a recovery advances the index or revision if it cannot derive the new value
/// from the wall clock.
///
/// Clients may have seen the indexes of lost writes, so the jump must be large enough to avoid
/// reusing them. This value covers a month of writes at 400 per second.
const SKIPPED: u64 = 1_000_000_000;

/// The rate of changes that a surviving member is assumed to have missed since its last entry, for each second.
const MISSED_CHANGES_PER_SECOND: u64 = 1000;

/// The earliest plausible wall-clock time, in microseconds since 1970 (September 2001). A recovery
/// normally uses the current time as the new store index, but ignores a clock that shows an earlier
/// time than this.
const CLOCK_INDEX_MIN: u64 = 1_000_000_000_000_000;

/// The limit below which a recovery keeps the v3 revision, if possible. Clients written in Lua,
/// such as APISIX, round larger revisions, because their JSON encoder writes only 14 significant
/// digits.
const REVISION_ROUNDED: u64 = 100_000_000_000_000;

/// The epoch for deriving revisions from wall time: the start of 2025, in Unix nanoseconds.
const REVISION_EPOCH: u64 = 1_735_689_600_000_000_000;

/// The number of nanoseconds that count as one v3 revision when a recovery derives its new revision
/// from the wall clock. At this rate, revisions stay below [`REVISION_ROUNDED`] until the year
/// 2088.
const REVISION_NANOS: u64 = 1_000_000_000 / oxetcd_fleet::RESTORE_REVISIONS_PER_SECOND;

/// The highest value to which a recovery may raise the revision. Snapshots store revisions in 62
/// bits, so this limit leaves room for later writes and recoveries.
const BUMPED_MAX: u64 = 4_000_000_000_000_000_000;

/// The reason why a recovery cannot raise the v3 revision as requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BumpError {
    #[error("too large: the data is at revision {revision}, to which at most {} can be added", BUMPED_MAX.saturating_sub(*.revision))]
    TooLarge { revision: u64 },
}

impl Store {
    /// Simulates a recovery from backup, for tests. Advances the index and the revision by a large
    /// fixed amount, as a recovery does if the wall clock is unusable. Also clears the event
    /// history.
    #[cfg(test)]
    pub(crate) fn skip_indices(&mut self) {
        self.skip_to(WallTime::default());
    }

    /// Advances the v2 index and the v3 revision after a recovery, so that they exceed any that
    /// clients have seen. Also clears the event history.
    ///
    /// Returns whether the wall-clock time `now` was plausible enough to derive the index from.
    pub fn skip_to(&mut self, now: WallTime) -> bool {
        // The time in microseconds exceeds every earlier index, because a cluster handles fewer
        // than one write per microsecond. It also fits exactly in a JSON number.
        let micros = now.as_nanos() / 1000;
        // Distrust an implausibly early time, because a host without a real-time clock starts near 1970.
        let has_clock = micros > self.index && micros >= CLOCK_INDEX_MIN;
        self.index = if has_clock {
            micros
        } else {
            self.index.saturating_add(SKIPPED)
        };
        self.history = History::new(self.history.limits(), self.index);

        let revision = self.skip_by_clock(self.revision(), now);
        let revision = Revision::try_from(revision).unwrap_or(Revision::MAX);
        self.v3.skip_to(revision);

        // Assume that the hosts in each rollout hold a turn until they report again. A host might
        // have begun a change after the recovered data was saved.
        let revision = self.keyspace().revision().unsigned_abs();
        self.records.recover(self.index, revision);
        has_clock
    }

    /// Records the reading of the cluster's clock at a restore or recovery. The clock stands still until
    /// the new cluster starts.
    ///
    /// # Errors
    ///
    /// The store refuses the write.
    pub fn mark_recovery(&mut self) -> Result<(), Error> {
        let reading = self.clock.as_nanos().to_string();
        self.write_record(&to_recovered_path(), reading.into())
    }

    /// Records that a restore or recovery has dropped the member `name`, so that the leader forgets it as a host.
    ///
    /// # Errors
    ///
    /// The name is not valid as a key, or the store refuses the write.
    pub fn mark_dropped_member(&mut self, name: &str) -> Result<(), Error> {
        if !self.records.has_host(name) {
            return Ok(());
        }

        let path = Path::parse(DROPPED_MEMBERS).and_then(|directory| directory.child(name));
        let path = path.map_err(|error| self.bad_name(error))?;
        self.write_record(&path, Bytes::new())
    }

    /// Writes a reserved key, and removes what a client of an earlier release may have put in its way.
    fn write_record(&mut self, path: &Path, value: Bytes) -> Result<(), Error> {
        let obstacle = path.ancestors_and_self().find_map(|at| {
            let node = self.tree.get(&at)?;
            let needs_directory = at != *path;
            (node.is_directory() != needs_directory).then(|| (at.clone(), node.clone()))
        });
        if let Some((at, node)) = obstacle {
            self.remove_node(Action::Delete, &at, &node);
        }
        self.write(path, value).map(drop)
    }

    /// Returns the cluster time at which the cluster started after its last restore or recovery.
    pub fn find_recovery_time(&self) -> Option<ClusterTime> {
        let node = self.tree.get(&to_recovered_path())?;
        let reading = str::from_utf8(node.value.as_ref()?.as_ref())
            .ok()?
            .parse()
            .ok()?;
        Some(ClusterTime::from_nanos(reading))
    }

    /// Returns the new value of a counter (the v3 revision or the audit record ID) after a recovery
    /// at the time `now`. The counter jumps ahead of `current`, because the cluster may have issued
    /// higher values that the recovered data lacks.
    fn skip_by_clock(&self, current: u64, now: WallTime) -> u64 {
        choose_revision(current, self.read_wall_clock(), now.as_nanos())
    }

    /// Returns how many IDs to skip before the first record of the audit log.
    ///
    /// After a restore or recovery, an empty log may have lost its records. Their IDs must not be
    /// reused.
    pub(super) fn count_ids_before_recovery(&self) -> u64 {
        // The number of issued IDs is unknown, so overestimate it: assume one ID every
        // `REVISION_NANOS` from `REVISION_EPOCH` until the recovery. Read the time of the recovery
        // from `self.index`, which `skip_to` set to the Unix time in microseconds.
        //
        // If no recovery has set the index from the clock, the index is so small that the
        // subtraction saturates, and the result is 0.
        let by_clock =
            (self.index.saturating_mul(1000)).saturating_sub(REVISION_EPOCH) / REVISION_NANOS;

        // A recovery with a clock before the epoch has still made the index jump. Members before
        // cluster version 7 skip no ID in that case, and all members must agree.
        let was_recovered = self.index >= SKIPPED;
        if by_clock == 0 && was_recovered && self.follows(Rule::EarlyRecoveriesSkipIds) {
            return SKIPPED + self.index / 1000;
        }
        by_clock
    }

    /// Returns the audit record ID after which a surviving member continues at the time `now`.
    ///
    /// Operators type these IDs, so this skips only what the member may have missed, and up to a round number.
    pub(super) fn skip_missed_ids(&self, last: u64, now: WallTime) -> u64 {
        let Some(absence) = now.as_nanos().checked_sub(self.read_wall_clock()) else {
            return self.skip_ids(last, now);
        };

        let seconds = absence / 1_000_000_000 + 1;
        (last
            .div_ceil(MISSED_CHANGES_PER_SECOND)
            .saturating_add(seconds))
        .saturating_mul(MISSED_CHANGES_PER_SECOND)
    }

    /// Returns the audit record ID after which a restore at the time `now` continues.
    pub(super) fn skip_ids(&self, last: u64, now: WallTime) -> u64 {
        let skipped = self.skip_by_clock(last, now);
        if skipped != last.saturating_add(SKIPPED) {
            return skipped;
        }

        // The clock is behind the data, so every restore of this backup would skip the same amount.
        // Add the time in milliseconds, which tells those restores apart.
        skipped.saturating_add(now.as_nanos() / 1_000_000)
    }

    /// Returns the wall time of the last applied log entry, in Unix nanoseconds.
    pub(super) fn read_wall_clock(&self) -> u64 {
        (self.wall_clock_zero.as_nanos()).saturating_add(self.clock.as_nanos())
    }

    /// Adds `count` to the v3 revision, for a restore with `--bump-revision`. All earlier revisions
    /// then count as compacted.
    ///
    /// # Errors
    ///
    /// [`BumpError`]: the revision would become too large.
    /// The store is then unchanged.
    pub fn bump_revision(&mut self, count: u64) -> Result<(), BumpError> {
        let revision = self.revision();
        let bumped = revision.saturating_add(count);
        if bumped > BUMPED_MAX {
            return Err(BumpError::TooLarge { revision });
        }

        self.v3.skip_to(bumped.cast_signed());
        Ok(())
    }

    fn revision(&self) -> u64 {
        self.keyspace().revision().unsigned_abs()
    }
}

fn to_recovered_path() -> Path {
    Path::parse(RECOVERED).unwrap_or_else(|error| unreachable!("the constant is a path: {error}"))
}

/// Chooses the v3 revision from which a recovered store continues. It must exceed every revision
/// that clients have seen, even those that are missing from the recovered data, so it is derived
/// from the wall clock.
///
/// `current` is the revision of the recovered data, and `written` is the time of its last write.
/// `written` and `now` are in Unix nanoseconds.
fn choose_revision(current: u64, written: u64, now: u64) -> u64 {
    let read_clock = |time: u64| time.saturating_sub(REVISION_EPOCH) / REVISION_NANOS;
    let (by_clock, limit) = if current < REVISION_ROUNDED {
        (read_clock(now), REVISION_ROUNDED)
    } else {
        // `current` is so high that it probably comes from a recovery by an older release, which
        // set the revision to the Unix time in microseconds. Use microseconds again, because
        // `read_clock` would give a revision below `current`.
        (now / 1000, u64::MAX)
    };

    let skipped = current.saturating_add(SKIPPED);
    let revision = if by_clock > current {
        by_clock
    } else {
        // The revision derived from the wall clock is too low, so add `SKIPPED` to `current`
        // instead. Also add the time since the last write, converted to revisions, so that a later
        // recovery from the same backup starts at a higher revision.
        skipped.saturating_add(read_clock(now).saturating_sub(read_clock(written)))
    };
    if revision < limit { revision } else { skipped }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;
    const YEAR: u64 = 31_557_600 * SECOND;
    const NOW: u64 = REVISION_EPOCH + 2 * YEAR;

    #[test]
    fn a_revision_rises_and_stays_exact_whatever_the_clock_shows() {
        for now in (0..580).map(|years| years * YEAR) {
            for current in [1, 5_000_000_000, 90_000_000_000_000] {
                let revision = choose_revision(current, NOW, now);
                assert!(current < revision && revision < REVISION_ROUNDED, "{now}");
            }
        }
    }

    #[test]
    fn a_second_recovery_is_above_what_a_fast_cluster_made_of_the_first() {
        let cases = [
            (2, NOW),
            (2, NOW + 60 * YEAR),
            (50_000_000_000_000, NOW),
            (1_798_236_000_381_902, NOW),
            (BUMPED_MAX, NOW),
        ];
        for (current, now) in cases {
            let first = choose_revision(current, NOW, now);
            let second = choose_revision(current, NOW, now + 10 * SECOND);
            assert!(current < first, "{current}");
            assert!(first + 10 * 49_999 < second, "{current}");
        }
    }

    #[test]
    fn an_older_backup_is_above_the_recovery_of_a_newer_one() {
        let newer = choose_revision(900, NOW - SECOND, NOW);
        assert!(newer < choose_revision(2, NOW - YEAR, NOW + SECOND));
    }

    #[test]
    fn data_at_the_time_in_microseconds_follows_that_clock() {
        assert_eq!(choose_revision(NOW / 1000 - 5, NOW, NOW), NOW / 1000);
    }

    #[test]
    fn a_survivor_skips_few_ids_unless_its_clock_is_behind() {
        let mut store = Store::new(Default::default()).at_latest_version();
        store.wall_clock_zero = WallTime::from_nanos(NOW);
        let skip = |now| store.skip_missed_ids(55, WallTime::from_nanos(now));
        assert_eq!(skip(NOW), 2_000);
        assert_eq!(skip(NOW + 300 * SECOND), 302_000);
        assert!(skip(NOW - SECOND) > SKIPPED);
    }

    #[test]
    fn a_recovery_is_marked_in_the_place_of_a_directory() {
        let mut store = Store::new(Default::default()).at_latest_version();
        let below = to_recovered_path().child("old").expect("a name");
        store.write(&below, Bytes::new()).expect("written");

        assert_eq!(store.mark_recovery(), Ok(()));
        assert_eq!(store.find_recovery_time(), Some(ClusterTime::ZERO));
    }

    #[test]
    fn an_impossible_bump_is_refused() {
        let mut store = Store::new(Default::default()).at_latest_version();
        for count in [BUMPED_MAX, u64::MAX] {
            let refused = Err(BumpError::TooLarge { revision: 1 });
            assert_eq!(store.bump_revision(count), refused);
        }
        assert_eq!(store.bump_revision(BUMPED_MAX - 1), Ok(()));
        assert_eq!(store.revision(), BUMPED_MAX);
    }
}
