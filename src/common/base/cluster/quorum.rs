//! Quorum checks for membership changes: which members are alive, and who can leave without loss of the quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::settings::ACTIVE_SIZE_MIN;
use super::{MemberId, Settings};

/// The silence after which a member is lost, and yields its seat to another host. A shorter `removeDelay` applies instead.
const LOST_AFTER: Duration = Duration::from_secs(60);

/// The time in which a new member must respond to the leader; then it is removed. A shorter `removeDelay`
/// applies instead.
const JOIN_TIMEOUT: Duration = Duration::from_secs(300);

/// Raft's members at one moment, and when their leader last heard from each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Liveness {
    /// The leader.
    pub leader: MemberId,
    /// The voters. The leader is one of them, except while it is being removed.
    pub voters: BTreeSet<MemberId>,
    /// The members that become voters once they have caught up.
    pub learners: BTreeSet<MemberId>,
    /// The time since the leader last heard from each other member; without those it never heard from.
    pub last_heard: BTreeMap<MemberId, Duration>,
    /// The members whose absence is planned, such as one that reboots under the lock. They keep their seats for `removeDelay`.
    pub awaited: BTreeSet<MemberId>,
    /// The time it has led without a pause of its process: nothing was sent to it before.
    pub led_for: Duration,
    /// The longest silence of a living member: two election timeouts.
    pub silence_max: Duration,
    /// For what a removal costs, only those count as alive that were heard from within this time as well: since the
    /// removal was requested. A member that died a moment before it must not count.
    pub confirmed_within: Duration,
}

/// The loss of quorum that a removal would cause: the members cannot commit it, or the remaining members could
/// not commit anything after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuorumLoss {
    /// It is the only voter.
    #[error("it is the only voter")]
    LastVoter,
    /// Too few voters are alive now.
    #[error("only {living} of the {voters} voters can be reached, and {} are needed", majority(*.voters))]
    NoQuorumNow {
        /// The number of voters now.
        voters: usize,
        /// The number of those that are reachable.
        living: usize,
    },
    /// Too few of the remaining voters are alive.
    #[error("only {living} of the {voters} remaining voters can be reached, and {} are needed", majority(*.voters))]
    NoQuorum {
        /// The number of remaining voters.
        voters: usize,
        /// The number of those that are reachable.
        living: usize,
    },
}

impl Liveness {
    /// Whether the member is the leader, or was heard within [`Liveness::silence_max`].
    pub fn is_alive(&self, id: MemberId) -> bool {
        id == self.leader
            || self
                .last_heard
                .get(&id)
                .is_some_and(|ago| *ago < self.silence_max)
    }

    /// The same, where a removal was requested this long ago.
    #[must_use]
    pub fn confirmed_within(&self, time: Duration) -> Self {
        Self {
            confirmed_within: time,
            ..self.clone()
        }
    }

    /// Returns whether the member is alive, and was heard from since a change was requested.
    pub fn is_confirmed(&self, id: MemberId) -> bool {
        let heard = self.last_heard.get(&id);
        id == self.leader
            || self.is_alive(id) && heard.is_some_and(|ago| *ago < self.confirmed_within)
    }

    /// Whether the member is alive, or the leader has not led long enough to know.
    pub fn may_be_alive(&self, id: MemberId) -> bool {
        self.is_alive(id) || self.led_for < self.silence_max
    }

    /// Whether Raft's configuration has the member, as a voter or a learner.
    pub fn is_configured(&self, id: MemberId) -> bool {
        self.voters.contains(&id) || self.learners.contains(&id)
    }

    /// Check that the cluster keeps its quorum when the member is removed. A member without a vote costs nothing.
    ///
    /// # Errors
    ///
    /// - [`QuorumLoss::LastVoter`]: it is the only voter.
    /// - [`QuorumLoss::NoQuorum`]: the remaining voters that are alive are no majority of those that remain.
    /// - [`QuorumLoss::NoQuorumNow`]: the voters that are alive are no majority now.
    pub fn check_removal(&self, id: MemberId) -> Result<(), QuorumLoss> {
        if !self.voters.contains(&id) {
            return Ok(());
        }
        let living = self
            .voters
            .iter()
            .filter(|voter| self.is_confirmed(**voter));
        let now = (self.voters.len(), living.clone().count());
        let then = (now.0 - 1, living.filter(|voter| **voter != id).count());
        if then.0 == 0 {
            return Err(QuorumLoss::LastVoter);
        }
        if then.1 < majority(then.0) {
            let (voters, living) = then;
            return Err(QuorumLoss::NoQuorum { voters, living });
        }
        if now.1 < majority(now.0) {
            let (voters, living) = now;
            return Err(QuorumLoss::NoQuorumNow { voters, living });
        }
        Ok(())
    }

    /// Check that the others can go on, and commit the removal of the member, while it does not take part itself.
    ///
    /// # Errors
    ///
    /// [`QuorumLoss::NoQuorumNow`]: the others that are alive are no majority of the voters.
    pub fn check_absence(&self, id: MemberId) -> Result<(), QuorumLoss> {
        let voters = self.voters.len();
        let others = self.voters.iter().filter(|voter| **voter != id);
        let living = others.filter(|voter| self.is_confirmed(**voter)).count();
        if self.voters.contains(&id) && living < majority(voters) {
            return Err(QuorumLoss::NoQuorumNow { voters, living });
        }
        Ok(())
    }

    /// The member to remove when there are more than the cluster's `activeSize`: dead members first, then learners;
    /// never the leader, and never at the cost of the quorum.
    pub fn find_surplus_member(&self, settings: &Settings) -> Option<MemberId> {
        let voters = self.voters.len() as u64;
        if voters <= settings.active_size() && self.count() <= self.count_seats(settings) {
            return None;
        }
        let all = self.learners.iter().chain(&self.voters);
        let removable = all.filter(|id| **id != self.leader && self.check_removal(**id).is_ok());
        removable
            .copied()
            .max_by_key(|id| (!self.may_be_alive(*id), self.learners.contains(id), *id))
    }

    /// Returns the member to remove because of its silence, the longest silent first; never at the cost of the quorum.
    ///
    /// A lost voter yields only if other hosts fill the seats, because it may still return and restore the quorum. `caught_up`
    /// is the number of learners that are ready to vote. They get their votes afterwards, so the quorum never depends on them.
    pub fn find_silent_member(&self, settings: &Settings, caught_up: usize) -> Option<MemberId> {
        let join_timeout = settings.remove_delay().min(JOIN_TIMEOUT);
        let failed_learners =
            (self.learners.iter()).filter(|id| self.silence(**id) >= join_timeout);

        let lost = Vec::from_iter(self.voters.iter().filter(|id| self.is_lost(**id, settings)));
        let applicants = (self.voters.len() + caught_up) as u64;
        let is_crowded = applicants > count_voting_seats(applicants, lost.len() as u64, settings);
        let replaced_voters = if is_crowded { lost } else { Vec::new() };

        let silent = failed_learners.chain(replaced_voters).copied();
        let removable = silent.filter(|id| self.check_removal(*id).is_ok());
        removable.max_by_key(|id| (self.silence(*id), *id))
    }

    /// Returns whether a learner that has caught up may get its vote now.
    ///
    /// It waits while a voter is down and its vote would enlarge the quorum, which would then depend on the new host too. That
    /// voter either returns or yields.
    pub fn may_promote(&self, settings: &Settings) -> bool {
        let voters = self.voters.len();
        let enlarges_quorum = majority(voters + 1) > majority(voters);
        let is_voter_down = self.voters.iter().any(|id| !self.is_alive(*id));
        (voters as u64) < settings.active_size() && !(enlarges_quorum && is_voter_down)
    }

    /// Returns whether one more member may join.
    pub fn has_free_seat(&self, settings: &Settings) -> bool {
        self.count() < self.count_seats(settings)
    }

    /// Returns how many members the cluster may have. A standby joins beside a lost member, which is removed only
    /// once that standby has caught up.
    fn count_seats(&self, settings: &Settings) -> u64 {
        let all = self.voters.iter().chain(&self.learners);
        let lost = all.filter(|id| self.is_lost(**id, settings)).count();
        settings.active_size().saturating_add(lost as u64)
    }

    /// Returns whether the member has been silent for so long that another host may take its seat.
    fn is_lost(&self, id: MemberId, settings: &Settings) -> bool {
        let limit = if self.awaited.contains(&id) {
            settings.remove_delay()
        } else {
            settings.remove_delay().min(LOST_AFTER)
        };
        id != self.leader && self.silence(id) >= limit
    }

    /// Returns how long the member has been silent while this leader led.
    fn silence(&self, id: MemberId) -> Duration {
        let last_heard = self.last_heard.get(&id).copied();
        last_heard.map_or(self.led_for, |ago| ago.min(self.led_for))
    }

    /// Returns the number of voters and learners.
    pub fn count(&self) -> u64 {
        (self.voters.len() + self.learners.len()) as u64
    }
}

/// Returns how many of the `applicants`, the voters and the learners that have caught up, have a seat if `lost` of them are lost.
///
/// Nothing records which host has come to replace which, and a new host may boot before the old one goes. So a lost voter
/// keeps only the seat that makes the number of voters odd, or one of the seats of a full cluster.
fn count_voting_seats(applicants: u64, lost: u64, settings: &Settings) -> u64 {
    let round_up_to_odd = |count: u64| count | 1;
    let size = settings.active_size();
    let seats = round_up_to_odd(applicants - lost).clamp(ACTIVE_SIZE_MIN, size);
    if applicants >= size {
        seats.max(round_up_to_odd(size - 1))
    } else {
        seats
    }
}

/// Whether a voter believes that it was removed: of the `voters` that it knows, itself included, a majority must say so,
/// or all others if they are fewer.
pub fn is_removal_confirmed(voters: usize, reports: usize) -> bool {
    let others = voters.saturating_sub(1);
    reports >= majority(voters).min(others).max(1)
}

/// The majority of so many voters.
pub fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn id(number: u64) -> MemberId {
        MemberId::new(number).expect("not zero")
    }

    fn ids(numbers: &[u64]) -> BTreeSet<MemberId> {
        numbers.iter().map(|number| id(*number)).collect()
    }

    /// Member 1 has led for an hour; the `dead` were heard an hour ago.
    fn liveness(voters: &[u64], learners: &[u64], dead: &[u64]) -> Liveness {
        let (voters, learners) = (ids(voters), ids(learners));
        let ago = |id: &MemberId| {
            if dead.contains(&id.get()) {
                3_600 * SECOND
            } else {
                SECOND / 10
            }
        };
        Liveness {
            leader: id(1),
            last_heard: voters.union(&learners).map(|id| (*id, ago(id))).collect(),
            awaited: BTreeSet::new(),
            voters,
            learners,
            led_for: 3_600 * SECOND,
            silence_max: SECOND,
            confirmed_within: Duration::MAX,
        }
    }

    fn delay(seconds: u64) -> Settings {
        Settings::parse(format!("{{\"removeDelay\":{seconds}}}").as_bytes())
    }

    #[test]
    fn the_quorum_decides_who_can_be_removed() {
        let no = |voters, living| Err(QuorumLoss::NoQuorum { voters, living });
        let now = |voters, living| Err(QuorumLoss::NoQuorumNow { voters, living });
        for (voters, dead, who, expected) in [
            (&[1][..], &[][..], 1, Err(QuorumLoss::LastVoter)),
            (&[1, 2], &[], 2, Ok(())),
            (&[1, 2], &[], 1, Ok(())),
            (&[1, 2], &[2], 1, no(1, 0)),
            (&[1, 2, 3], &[3], 3, Ok(())),
            (&[1, 2, 3], &[3], 2, no(2, 1)),
            (&[1, 2, 3, 4, 5], &[4, 5], 4, Ok(())),
            (&[1, 2, 3, 4, 5], &[4, 5], 3, no(4, 2)),
            (&[1, 2, 3, 4], &[4], 3, Ok(())),
            (&[1, 2, 3, 4], &[3, 4], 4, now(4, 2)),
            (&[1, 2], &[2], 2, now(2, 1)),
        ] {
            let liveness = liveness(voters, &[], dead);
            assert_eq!(
                liveness.check_removal(id(who)),
                expected,
                "{who} of {voters:?}"
            );
        }
        assert_eq!(liveness(&[1], &[2], &[]).check_removal(id(2)), Ok(()));
        assert_eq!(liveness(&[1], &[], &[]).check_removal(id(9)), Ok(()));
    }

    #[test]
    fn the_others_must_be_a_majority_without_a_member_that_stops() {
        let now = |voters, living| Err(QuorumLoss::NoQuorumNow { voters, living });
        for (voters, learners, dead, who, expected) in [
            (&[1, 2, 3][..], &[][..], &[][..], 2, Ok(())),
            (&[1, 2, 3], &[], &[3], 2, now(3, 1)),
            // It could be removed while it votes for that, but it stops before.
            (&[1, 2], &[3], &[], 2, now(2, 1)),
            (&[1, 2], &[3], &[], 3, Ok(())),
            (&[1, 2, 3, 4, 5], &[], &[4], 3, Ok(())),
        ] {
            let liveness = liveness(voters, learners, dead);
            assert_eq!(
                liveness.check_absence(id(who)),
                expected,
                "{who} of {voters:?}"
            );
        }
    }

    #[test]
    fn who_died_a_moment_ago_does_not_count_as_alive() {
        // Member 3 was last heard from before the removal was requested, the others after it.
        let mut asked = liveness(&[1, 2, 3], &[], &[]);
        asked.last_heard.insert(id(2), SECOND / 100);
        assert_eq!(asked.check_removal(id(2)), Ok(()));
        let asked = asked.confirmed_within(SECOND / 20);
        let lost = QuorumLoss::NoQuorum {
            voters: 2,
            living: 1,
        };
        assert_eq!(asked.check_removal(id(2)), Err(lost));
        assert_eq!(asked.check_removal(id(3)), Ok(()));
        assert!(asked.is_alive(id(3)), "a name is still its own");
    }

    #[test]
    fn a_new_leader_does_not_know_who_is_dead() {
        let mut young = liveness(&[1, 2, 3], &[], &[]);
        young.last_heard.remove(&id(3));
        young.led_for = SECOND / 2;
        assert!(!young.is_alive(id(3)) && young.may_be_alive(id(3)));
        young.led_for = SECOND;
        assert!(!young.may_be_alive(id(3)) && young.is_alive(id(1)));
        young.last_heard.insert(id(3), SECOND);
        assert!(!young.is_alive(id(3)), "within means less");
    }

    #[test]
    fn surplus_members_are_removed_one_by_one() {
        let three = Settings::default().with_active_size(3);
        let who = |liveness: Liveness| liveness.find_surplus_member(&three).map(MemberId::get);
        assert_eq!(who(liveness(&[1, 2, 3], &[], &[2])), None);
        assert_eq!(who(liveness(&[1, 2, 3, 4, 5], &[], &[2])), Some(2));
        assert_eq!(who(liveness(&[1, 2, 3, 4, 5], &[], &[])), Some(5));
        assert_eq!(who(liveness(&[1, 4, 5], &[2, 3], &[])), Some(3));
        // Of four members with one dead, only that one can be removed; with two dead, none.
        assert_eq!(who(liveness(&[1, 2, 3, 4], &[], &[3])), Some(3));
        assert_eq!(who(liveness(&[1, 2, 3, 4], &[], &[3, 4])), None);
    }

    #[test]
    fn a_voter_is_lost_after_a_minute_unless_it_is_awaited() {
        let who = |liveness: &Liveness, seconds| liveness.find_silent_member(&delay(seconds), 0);
        let mut cluster = liveness(&[1, 2, 3, 4], &[], &[]);
        cluster.last_heard.insert(id(2), 59 * SECOND);
        assert_eq!(who(&cluster, 1_800), None);
        assert_eq!(who(&cluster, 59), Some(id(2)));

        cluster.last_heard.insert(id(2), 60 * SECOND);
        assert_eq!(who(&cluster, 1_800), Some(id(2)));

        cluster.awaited.insert(id(2));
        cluster.last_heard.insert(id(2), 1_799 * SECOND);
        assert_eq!(who(&cluster, 1_800), None);
        cluster.last_heard.insert(id(2), 1_800 * SECOND);
        assert_eq!(who(&cluster, 1_800), Some(id(2)));

        // Silence before this leader's term does not count.
        cluster.awaited.clear();
        cluster.last_heard.remove(&id(2));
        cluster.led_for = 59 * SECOND;
        assert_eq!(who(&cluster, 1_800), None);
        cluster.led_for = 60 * SECOND;
        assert_eq!(who(&cluster, 1_800), Some(id(2)));
    }

    #[test]
    fn a_lost_voter_yields_only_if_others_fill_the_seats() {
        for (size, voters, lost, caught_up, yields) in [
            (9, 3, 1, 0, false),
            (9, 3, 1, 1, true),
            (3, 3, 1, 0, false),
            (3, 3, 1, 1, true),
            // The new host has come first.
            (9, 4, 1, 0, true),
            (4, 4, 1, 0, true),
            (9, 6, 1, 0, true),
            (9, 5, 1, 0, false),
            (9, 5, 1, 1, true),
            // Two new hosts have come first, unless `activeSize` says that there are five seats.
            (9, 5, 2, 0, true),
            (5, 5, 2, 0, false),
            (5, 5, 2, 1, true),
            (5, 4, 1, 1, false),
            // There is no quorum.
            (9, 4, 2, 1, false),
        ] {
            let voters = Vec::from_iter(1..=voters);
            let cluster = liveness(&voters, &[], &voters[1..=lost]);
            let settings = Settings::default().with_active_size(size);
            let found = cluster.find_silent_member(&settings, caught_up);
            let case = format!("{lost} of {voters:?} lost, {caught_up} ready, size {size}");
            assert_eq!(found.is_some(), yields, "{case}");
        }
    }

    #[test]
    fn a_standby_joins_beside_a_lost_voter_and_votes_after_it() {
        let full = Settings::default().with_active_size(3);
        let mut cluster = liveness(&[1, 2, 3], &[], &[2]);
        assert!(cluster.has_free_seat(&full));

        cluster.learners.insert(id(4));
        cluster.last_heard.insert(id(4), Duration::ZERO);
        assert_eq!(cluster.find_silent_member(&full, 0), None);
        assert_eq!(cluster.find_surplus_member(&full), None);
        assert!(!cluster.has_free_seat(&full) && !cluster.may_promote(&full));
        assert!(!cluster.may_promote(&Settings::default()));

        let mut returned = cluster.clone();
        returned.last_heard.insert(id(2), Duration::ZERO);
        assert_eq!(returned.find_surplus_member(&full), Some(id(4)));
        assert!(!returned.may_promote(&full) && returned.may_promote(&Settings::default()));

        let mut lost_too = cluster.clone();
        lost_too.last_heard.insert(id(4), 60 * SECOND);
        assert!(lost_too.has_free_seat(&full));

        assert_eq!(cluster.find_silent_member(&full, 1), Some(id(2)));
        cluster.voters.remove(&id(2));
        assert!(cluster.may_promote(&full));
    }

    #[test]
    fn a_learner_that_never_answers_loses_its_seat_early() {
        let who = |liveness: &Liveness| {
            let silent = liveness.find_silent_member(&delay(3_600), 0);
            silent.map(MemberId::get)
        };
        let mut joining = liveness(&[1, 2], &[3], &[]);
        joining.last_heard.insert(id(3), 299 * SECOND);
        joining.last_heard.insert(id(2), 1_800 * SECOND);
        assert_eq!(who(&joining), None);
        joining.last_heard.insert(id(3), JOIN_TIMEOUT);
        assert_eq!(who(&joining), Some(3));
    }

    #[test]
    fn a_removal_is_believed_from_enough_members() {
        for (voters, needed) in [(1, 1), (2, 1), (3, 2), (4, 3), (5, 3), (7, 4)] {
            assert!(!is_removal_confirmed(voters, needed - 1), "{voters}");
            assert!(is_removal_confirmed(voters, needed), "{voters}");
        }
    }

    #[test]
    fn free_seats_are_what_is_left_of_the_active_size() {
        let three = Settings::default().with_active_size(3);
        assert!(liveness(&[1], &[2], &[]).has_free_seat(&three));
        assert!(!liveness(&[1, 3], &[2], &[]).has_free_seat(&three));
    }
}
