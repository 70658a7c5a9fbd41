//! The ids of the commands that were applied, so that none is applied twice.

use imbl::OrdMap;

use oxetcd_base::cluster::MemberId;

use crate::CommandId;

/// The maximum number of ranges stored per member. Each range covers consecutive sequence numbers
/// of applied commands.
///
/// Above the limit, the two oldest ranges are merged: 0-5 and 8-9 become 0-9. If command 6 or 7
/// still arrives, it is dropped as a duplicate.
pub(crate) const RUNS_MAX: usize = 16_384;

/// The maximum number of members whose command ids are remembered to detect duplicates. Removed
/// members count too, because their commands may still be in flight.
///
/// Above this limit, the removed member with the lowest id is forgotten. If there is no removed
/// member, the current member with the lowest id is forgotten.
pub(crate) const MEMBERS_MAX: usize = 1024;

/// The sequence numbers of each member's applied commands, stored as ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Applied {
    members: OrdMap<MemberId, Runs>,
}

/// Inclusive ranges of sequence numbers, as a map from first to last number. Ranges neither touch nor overlap.
pub(crate) type Runs = OrdMap<u64, u64>;

impl Applied {
    /// Records a command as applied. Returns false if it was applied before.
    pub(crate) fn insert(&mut self, id: CommandId) -> bool {
        if let Some(runs) = self.members.get_mut(&id.member) {
            return insert(runs, id.sequence);
        }

        // Start a new member's ranges with the unused sequence number 0, because `restore` rejects
        // ranges that do not start at 0.
        let mut runs = Runs::unit(0, 0);
        let new = insert(&mut runs, id.sequence);
        self.remember(id.member, runs);
        new
    }

    /// Returns whether the command `id` counts as already applied, and so must be skipped.
    pub(crate) fn contains(&self, id: CommandId) -> bool {
        let runs = self.members.get(&id.member);
        let run = runs.and_then(|runs| runs.get_prev(&id.sequence));
        run.is_some_and(|(_, last)| id.sequence <= *last)
    }

    /// Marks all sequence numbers of a removed member as applied, so that its commands still in flight are skipped.
    pub(crate) fn close(&mut self, member: MemberId) {
        self.remember(member, Runs::unit(0, u64::MAX));
    }

    /// Returns whether `member` is remembered as removed, in which case all its commands are
    /// skipped.
    pub(crate) fn is_closed(&self, member: MemberId) -> bool {
        self.members.get(&member).is_some_and(is_all)
    }

    /// Returns the ids of the members that are remembered as removed, in ascending order.
    pub(crate) fn closed(&self) -> impl Iterator<Item = MemberId> {
        let closed = self.members.iter().filter(|(_, runs)| is_all(runs));
        closed.map(|(&member, _)| member)
    }

    fn remember(&mut self, member: MemberId, runs: Runs) {
        self.members.insert(member, runs);
        if self.members.len() > MEMBERS_MAX {
            let removed = self.closed().find(|&other| other != member);
            let any = || self.members.keys().find(|&&other| other != member).copied();
            if let Some(member) = removed.or_else(any) {
                self.members.remove(&member);
            }
        }
    }

    /// Returns, for each member, which of its commands have been applied, as ranges of sequence
    /// numbers.
    pub(crate) fn members(&self) -> &OrdMap<MemberId, Runs> {
        &self.members
    }

    /// Restores, from a snapshot, the record of which commands from `member` have been applied.
    /// `runs` holds ranges of their sequence numbers. Returns false if the data is invalid.
    pub(crate) fn restore(&mut self, member: MemberId, runs: Runs) -> bool {
        let mut end = None::<u64>;
        let valid = runs.iter().all(|(&first, &last)| {
            let apart = end.is_none_or(|end| end.checked_add(1).is_some_and(|next| next < first));
            end = Some(last);
            apart && first <= last
        });

        let bounded = runs.len() <= RUNS_MAX && self.members.len() < MEMBERS_MAX;
        let valid = valid && bounded && runs.contains_key(&0);
        valid && self.members.insert(member, runs).is_none()
    }
}

/// Adds a sequence number, merging adjacent ranges. Returns false if it is already present.
fn insert(runs: &mut Runs, number: u64) -> bool {
    // Try to extend the last range first, because nearly all numbers arrive in order.
    if let Some(&(first, last)) = runs.get_max()
        && last.checked_add(1) == Some(number)
        && let Some(last) = runs.get_mut(&first)
    {
        *last = number;
        return true;
    }

    let before = runs.get_prev(&number).map(|(&first, &last)| (first, last));
    if before.is_some_and(|(_, last)| number <= last) {
        return false;
    }

    let mut first = number;
    let mut last = number;
    if let Some((start, end)) = before
        && end + 1 == number
    {
        first = start;
    }
    if let Some(next) = number.checked_add(1)
        && let Some(end) = runs.remove(&next)
    {
        last = end;
    }

    runs.insert(first, last);
    if runs.len() > RUNS_MAX {
        close_oldest_gap(runs);
    }
    true
}

/// Returns whether `runs` covers every possible sequence number, which is how the store marks a
/// removed member.
fn is_all(runs: &Runs) -> bool {
    runs.get(&0) == Some(&u64::MAX)
}

fn close_oldest_gap(runs: &mut Runs) {
    let mut oldest = runs.keys().copied();
    if let (Some(first), Some(second)) = (oldest.next(), oldest.next())
        && let Some(last) = runs.remove(&second)
    {
        runs.insert(first, last);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn id(member: u64, sequence: u64) -> CommandId {
        let member = MemberId::new(member).expect("not zero");
        CommandId { member, sequence }
    }

    #[test]
    fn members_do_not_share_numbers_and_closed_ones_have_no_new_commands() {
        let mut applied = Applied::default();
        assert!(applied.insert(id(1, 7)) && applied.insert(id(2, 7)));
        assert!(!applied.insert(id(1, 7)) && !applied.insert(id(1, 0)));
        applied.close(id(1, 7).member);
        assert!(!applied.insert(id(1, 8)) && applied.insert(id(2, 8)));
        assert!(applied.is_closed(id(1, 7).member) && !applied.is_closed(id(2, 7).member));
    }

    #[test]
    fn the_oldest_gap_closes_when_there_are_too_many() {
        let mut runs = Runs::unit(0, 0);
        for number in (2..).step_by(2).take(RUNS_MAX) {
            assert!(insert(&mut runs, number));
        }
        assert_eq!(runs.len(), RUNS_MAX);
        assert!(
            !insert(&mut runs, 1),
            "too old to be distinguished from an applied one"
        );
        assert!(
            insert(&mut runs, 3) && insert(&mut runs, u64::MAX) && !insert(&mut runs, u64::MAX)
        );
    }

    #[test]
    fn the_number_of_members_is_bounded() {
        let mut applied = Applied::default();
        for member in 1..=MEMBERS_MAX as u64 + 1 {
            assert!(applied.insert(id(member, 1)));
        }
        assert_eq!(applied.members.len(), MEMBERS_MAX);
        assert!(!applied.insert(id(2, 1)) && !applied.insert(id(MEMBERS_MAX as u64 + 1, 1)));
        let removed = id(7, 1).member;
        applied.close(removed);
        applied.close(id(5_000, 1).member);
        assert_eq!(applied.members.len(), MEMBERS_MAX);
        assert!(
            !applied.is_closed(removed),
            "a removed member is forgotten first"
        );
        assert_eq!(applied.closed().count(), 1);
    }

    proptest! {
        #[test]
        fn runs_are_a_set(numbers in prop::collection::vec(1u64..60, 0..80)) {
            let mut runs = Runs::unit(0, 0);
            let mut set = BTreeSet::from([0]);
            for number in numbers {
                prop_assert_eq!(insert(&mut runs, number), set.insert(number));
                let all: BTreeSet<u64> = runs.iter().flat_map(|(&first, &last)| first..=last).collect();
                prop_assert_eq!(&all, &set);
            }
            let mut other = Applied::default();
            prop_assert!(other.restore(id(1, 1).member, runs));
        }
    }
}
