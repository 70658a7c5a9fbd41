//! Detects diverged stores by comparing the members' store hashes at the same log index. A member
//! whose hash differs from the majority's counts as damaged.

use std::collections::VecDeque;

use tracing::error;

use oxetcd_base::cluster::MemberId;

/// The capacity of each of the two lists of recent store hashes: this member's own, and those
/// received from other members.
const HASHES_MAX: usize = 32;

/// The result of comparing this member's store hash with those of the other members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Agreement {
    /// The store matches the majority, or has not been compared yet.
    #[default]
    Same,
    /// The store differs from another member's, and neither hash has a majority.
    Unclear,
    /// A majority agrees on a different hash, so this member's store is damaged.
    Damaged,
}

/// The recent store hashes of all members, which are compared to detect divergence.
#[derive(Default)]
pub(crate) struct Hashes {
    /// This member's recent hashes, as (log index, hash).
    own: VecDeque<(u64, u64)>,
    /// The other members' recent hashes, as (member, log index, hash).
    others: VecDeque<(MemberId, u64, u64)>,
    agreement: Agreement,
}

impl Hashes {
    /// Records this member's store hash at `index`, and returns whether its store agrees with those
    /// of the other members. `members` is the size of the cluster.
    pub(crate) fn add_own(&mut self, index: u64, hash: u64, members: usize) -> Agreement {
        // Finalize the previous comparison, because hashes that are still missing by now will not arrive.
        if let Some((last, own)) = self.own.back().copied() {
            self.conclude(last, own, members, true);
        }

        push_bounded(&mut self.own, (index, hash));
        for (member, at, other) in &self.others {
            if *at == index {
                log_difference(*member, index, hash, *other);
            }
        }

        self.conclude(index, hash, members, false);
        self.agreement
    }

    /// Records another member's store hash, and returns how this member's store now compares with
    /// the other members' stores.
    pub(crate) fn add_other(
        &mut self,
        member: MemberId,
        (index, hash): (u64, u64),
        members: usize,
    ) -> Agreement {
        push_bounded(&mut self.others, (member, index, hash));
        let own = self.own.iter().find(|(at, _)| *at == index).copied();
        if let Some((_, own)) = own {
            log_difference(member, index, own, hash);
            self.conclude(index, own, members, false);
        }
        self.agreement
    }

    /// Updates `agreement` by comparing this member's hash `own` with the other members' hashes at
    /// `index`. `members` is the cluster size, and `is_last` means that no more hashes are
    /// expected.
    fn conclude(&mut self, index: u64, own: u64, members: usize, is_last: bool) {
        let majority = members / 2 + 1;
        let at_index = self.others.iter().filter(|(_, at, _)| *at == index);
        let largest = at_index
            .map(|&(_, _, hash)| hash)
            .filter(|hash| *hash != own)
            .map(|hash| self.count(index, |other| other == hash))
            .max();
        let same = self.count(index, |other| other == own) + 1;
        let known = self.count(index, |_| true) + 1;

        if largest.is_some_and(|count| count >= majority) {
            self.agreement = Agreement::Damaged;
        } else if self.agreement != Agreement::Damaged {
            if same >= majority {
                self.agreement = Agreement::Same;
            } else if largest.is_some() && (is_last || known >= members) {
                self.agreement = Agreement::Unclear;
            }
        }
    }

    fn count(&self, index: u64, is_counted: impl Fn(u64) -> bool) -> usize {
        let others = self.others.iter();
        others
            .filter(|(_, at, hash)| *at == index && is_counted(*hash))
            .count()
    }
}

fn push_bounded<T>(hashes: &mut VecDeque<T>, hash: T) {
    if hashes.len() == HASHES_MAX {
        hashes.pop_front();
    }
    hashes.push_back(hash);
}

fn log_difference(member: MemberId, index: u64, own: u64, other: u64) {
    if own != other {
        error!(
            %member,
            index,
            own = format_args!("{own:016x}"),
            other = format_args!("{other:016x}"),
            "ALARM: store differs from another member's at the same index (the one that differs from the majority is \
             replaced; with two members, compare /hash, and restart one of them with an empty data directory)"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u64) -> MemberId {
        MemberId::new(number).expect("not zero")
    }

    #[test]
    fn the_majority_decides_who_is_damaged() {
        // The hashes of the others, and what the member with hash 1 concludes.
        for (others, expected) in [
            (&[1, 1][..], Agreement::Same),
            (&[1, 2], Agreement::Same),
            (&[2, 2], Agreement::Damaged),
            (&[2, 3], Agreement::Unclear),
            (&[2], Agreement::Unclear),
            (&[2, 2, 3, 1], Agreement::Unclear),
            (&[2, 2, 2, 1], Agreement::Damaged),
        ] {
            let members = others.len() + 1;
            for first in 0..members {
                // Its own hash comes at any point.
                let mut hashes = Hashes::default();
                let mut agreement = Agreement::Same;
                for (number, other) in others.iter().enumerate() {
                    if number == first {
                        hashes.add_own(10, 1, members);
                    }
                    let from = id(number as u64 + 2);
                    agreement = hashes.add_other(from, (10, *other), members);
                }
                if first == others.len() {
                    agreement = hashes.add_own(10, 1, members);
                }
                assert_eq!(agreement, expected, "{others:?}, {first}");
            }
        }
    }

    #[test]
    fn a_member_that_is_away_does_not_hide_a_difference() {
        let mut hashes = Hashes::default();
        hashes.add_own(10, 1, 3);
        assert_eq!(hashes.add_other(id(2), (10, 2), 3), Agreement::Same);
        assert_eq!(hashes.add_own(20, 1, 3), Agreement::Unclear);
        // The third one is back.
        hashes.add_other(id(2), (20, 2), 3);
        assert_eq!(hashes.add_other(id(3), (20, 1), 3), Agreement::Same);
    }
}
