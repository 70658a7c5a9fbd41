//! The choice of the host whose copy of etcd's data founds the cluster. Pure.
//!
//! A majority of etcd's voters includes one with every committed entry, and leaves etcd no quorum. So each host that sees
//! such a majority votes for the newest log in it, and the host with the votes of a majority founds. A vote moves only to a
//! newer log, and only after its candidate has given up, so there is one founder.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::upstream::etcd_data::{Member, Summary, Writes};
use crate::upstream::etcd3::log::Position;

/// The state of a host, which it stores before it shows it to the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct State {
    pub(super) data: Summary,
    /// Its vote while it waits; afterwards the result.
    pub(super) founder: Option<Founder>,
    pub(super) phase: Phase,
}

/// The progress of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Phase {
    /// No founder is known.
    Waiting,
    /// The cluster of another host has admitted this one.
    Joining,
    /// This host founds the cluster.
    Founding,
    /// A majority has held the data, and clients may have written.
    Serving,
}

/// A candidate with its data. The better one is the greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Founder {
    pub(super) last: Position,
    pub(super) member: u64,
    pub(super) writes: Writes,
}

/// The next step of a host.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Wait,
    Vote(Founder),
    Found,
    /// Join the cluster of this founder.
    Join(Founder),
    /// etcd has committed writes here that the cluster of this founder lacks.
    Diverged(Founder),
}

impl State {
    /// Returns this host as a candidate.
    pub(super) fn to_founder(&self) -> Founder {
        Founder {
            last: self.data.last,
            member: self.data.member,
            writes: self.data.writes,
        }
    }

    pub(super) fn to_json(&self) -> Bytes {
        serde_json::to_vec(self).unwrap_or_default().into()
    }

    /// Returns whether etcd, which has run here again, has writes or changes of its members that the founder's data lacks.
    pub(super) fn is_overtaken_by(&self, etcd: &Summary) -> bool {
        // The log of a restored etcd begins again.
        let is_continued =
            etcd.cluster == self.data.cluster && etcd.committed >= self.data.committed;
        let is_included = |founder: Founder| {
            etcd.has_same_writes(founder.last, founder.writes)
                || is_continued && etcd.last <= founder.last
        };
        !etcd.has_same_writes(self.data.last, self.data.writes)
            && !self.founder.is_some_and(is_included)
    }

    /// Returns the voters in its log.
    pub(super) fn voters(&self) -> impl Iterator<Item = &Member> {
        self.data.members.iter().filter(|one| !one.is_learner)
    }

    pub(super) fn has_voter(&self, id: u64) -> bool {
        self.voters().any(|voter| voter.id == id)
    }

    /// Returns whether `hosts` has a majority of the voters in its log.
    fn has_majority<'a>(&self, hosts: impl Iterator<Item = &'a Self> + Clone) -> bool {
        let is_among = |voter: &&Member| hosts.clone().any(|host| host.data.member == voter.id);
        self.voters().filter(is_among).count() > self.voters().count() / 2
    }
}

/// Returns the voter with the newest log.
pub(super) fn find_best<'a>(hosts: impl Iterator<Item = &'a State>) -> Option<&'a State> {
    let candidates = hosts.filter(|host| host.has_voter(host.data.member));
    candidates.max_by_key(|host| host.to_founder())
}

/// Decides from the states that other hosts of the same etcd cluster have just shown.
pub(super) fn decide(own: &State, others: &[State]) -> Step {
    let furthest = others.iter().max_by_key(|other| other.phase);
    if let Some(other) = furthest.filter(|other| other.phase > Phase::Waiting)
        && let Some(founder) = other.founder
    {
        let committed = own.data.committed;
        let is_ahead = committed.index > founder.last.index || committed.term > founder.last.term;
        if is_ahead && !own.data.has_same_writes(founder.last, founder.writes) {
            return Step::Diverged(founder);
        }
        return Step::Join(founder);
    }
    let hosts = others.iter().chain([own]);
    let best = find_best(hosts.clone()).filter(|best| {
        own.phase == Phase::Waiting
            && best.data.last >= own.data.last
            && best.has_majority(hosts.clone())
    });
    let Some(best) = best.map(State::to_founder) else {
        return Step::Wait;
    };
    let has_given_up = |candidate: Founder| {
        let host = others.iter().find(|it| it.data.member == candidate.member);
        candidate.member == own.data.member
            || host.is_some_and(|host| {
                host.to_founder() != candidate || host.founder.is_some_and(|vote| vote != candidate)
            })
    };
    if (own.founder).is_none_or(|vote| best > vote && has_given_up(vote)) {
        return Step::Vote(best);
    }
    let supporters = hosts.filter(|host| host.founder == Some(best));
    if best == own.to_founder() && own.founder == Some(best) && own.has_majority(supporters) {
        return Step::Found;
    }
    Step::Wait
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A waiting host of the voters 1 to `size`, whose log ends at `index`, all committed.
    fn host(member: u64, size: u64, index: u64) -> State {
        let to_member = |id| Member {
            id,
            name: format!("m{id}"),
            peer_urls: Vec::new(),
            is_learner: false,
        };
        let last = Position { term: 2, index };
        let data = Summary {
            cluster: 7,
            member,
            last,
            committed: last,
            writes: Writes {
                revision: index.cast_signed(),
                ..Writes::default()
            },
            password_term: 0,
            members: (1..=size).map(to_member).collect(),
        };
        State {
            data,
            founder: None,
            phase: Phase::Waiting,
        }
    }

    #[test]
    fn the_majority_is_that_of_the_newest_log() {
        let (stale, newer) = (host(1, 3, 10), host(2, 5, 20));
        assert_eq!(decide(&stale, &[]), Step::Wait);
        assert_eq!(decide(&stale, std::slice::from_ref(&newer)), Step::Wait);
        let vote = Step::Vote(newer.to_founder());
        assert_eq!(decide(&stale, &[newer, host(5, 5, 19)]), vote);
    }

    #[test]
    fn a_learner_does_not_count() {
        let [mut voter, mut learner] = [host(1, 3, 10), host(3, 3, 10)];
        voter.data.members[2].is_learner = true;
        learner.data.members[2].is_learner = true;
        assert_eq!(decide(&voter, &[learner]), Step::Wait);
    }

    #[test]
    fn a_late_host_joins_unless_etcd_has_committed_more() {
        let mut founder = host(1, 3, 10);
        let chosen = founder.to_founder();
        (founder.founder, founder.phase) = (Some(chosen), Phase::Serving);
        let others = [founder];
        let mut late = host(3, 3, 12);
        assert_eq!(decide(&late, &others), Step::Diverged(chosen));
        late.data.committed.index = 10;
        assert_eq!(decide(&late, &others), Step::Join(chosen));
        // An election alone loses nothing.
        (late.data.committed.term, late.data.writes) = (3, chosen.writes);
        assert_eq!(decide(&late, &others), Step::Join(chosen));
        late.data.password_term = 3;
        assert_eq!(decide(&late, &others), Step::Diverged(chosen));
    }

    #[test]
    fn an_etcd_that_has_only_caught_up_has_no_later_writes() {
        let mut own = host(1, 3, 10);
        own.founder = Some(host(2, 3, 20).to_founder());
        let overtaken =
            [5, 10, 15, 20, 21].map(|index| own.is_overtaken_by(&host(1, 3, index).data));
        assert_eq!(overtaken, [true, false, false, false, true]);
    }

    proptest! {
        /// Hosts take steps while each sees only some others, and at last all see each other.
        #[test]
        fn one_host_founds_with_the_newest_log_of_a_majority(
            lengths in prop::collection::vec(1..4_u64, 1..=5),
            rounds in prop::collection::vec((0..5_usize, any::<u8>()), 0..60),
        ) {
            let size = lengths.len();
            let numbered = (1..).zip(&lengths);
            let mut hosts: Vec<_> = numbered.map(|(id, end)| host(id, size as u64, *end)).collect();
            hosts.iter_mut().for_each(|host| host.data.committed.index = 1);
            let mut founders = Vec::new();
            let healed = (0..size * 5).map(|turn| (turn, u8::MAX));
            for (turn, seen) in rounds.into_iter().chain(healed) {
                let own = turn % size;
                let others = (0..size).filter(|other| *other != own && seen >> other & 1 == 1);
                let others: Vec<_> = others.map(|other| hosts[other].clone()).collect();
                let host = &mut hosts[own];
                if host.phase > Phase::Waiting {
                    continue;
                }
                match decide(host, &others) {
                    Step::Wait => {}
                    Step::Vote(founder) => host.founder = Some(founder),
                    Step::Found => {
                        founders.push(host.to_founder());
                        host.phase = Phase::Founding;
                    }
                    Step::Join(founder) => (host.founder, host.phase) = (Some(founder), Phase::Joining),
                    Step::Diverged(_) => prop_assert!(false),
                }
            }
            prop_assert_eq!(founders.len(), 1);
            prop_assert!(hosts.iter().all(|host| host.founder == Some(founders[0])));
            let not_newer = lengths.iter().filter(|end| **end <= founders[0].last.index);
            prop_assert!(not_newer.count() > size / 2);
        }
    }
}
