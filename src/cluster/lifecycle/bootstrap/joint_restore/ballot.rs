//! The stored state of a restored host, and its vote for a founder. Pure.
//!
//! As in a takeover, the host with the votes of a majority founds, and a vote moves only after its candidate has given up. All
//! copies are equal here, so the lowest name wins.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The number of the format of [`RestoreBallot`].
pub(super) const FORMAT: u32 = 1;

/// The inputs of a restore that must be equal on all hosts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreInputs {
    /// The SHA-256 of the file, in hex.
    pub snapshot: String,
    /// The SHA-256 of `--initial-cluster-token`, in hex.
    pub token: String,
    pub bump: u64,
    /// Whether expired keys were left out. Each host may have dropped other keys, but only the founder's copy is used.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drops_expired: bool,
    /// The peer URL of each member, by name.
    pub members: BTreeMap<String, String>,
}

/// The state of a host, which it stores before it shows it to the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RestoreBallot {
    pub(super) format: u32,
    pub(super) inputs: RestoreInputs,
    pub(super) own: RestoredCopy,
    /// Its vote while it waits; afterwards the result.
    pub(super) founder: Option<RestoredCopy>,
    pub(super) phase: RestorePhase,
}

/// The data of one host. Each restore draws another cluster id, so no vote counts for a later one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RestoredCopy {
    pub(super) name: String,
    pub(super) cluster: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum RestorePhase {
    Waiting,
    /// It has given up its copy for the cluster of another host.
    Joining,
    /// It has founded the cluster, or was admitted.
    Done,
}

impl RestoreInputs {
    /// Describes the first input in which `other` differs.
    pub(super) fn describe_difference(&self, other: &Self) -> Option<String> {
        let flag = if self.snapshot != other.snapshot {
            return Some(format!(
                "was restored from another snapshot (SHA-256 {:.12}, here {:.12})",
                other.snapshot.escape_debug().to_string(),
                self.snapshot
            ));
        } else if self.members != other.members {
            "--initial-cluster"
        } else if self.token != other.token {
            "--initial-cluster-token"
        } else if self.bump != other.bump {
            "--bump-revision"
        } else if self.drops_expired != other.drops_expired {
            "choice of --keep-expired"
        } else {
            return None;
        };
        Some(format!("was restored with another {flag}"))
    }
}

impl RestoreBallot {
    /// Returns the elected host that does not respond, if a majority has not joined it, so that their cluster cannot serve.
    ///
    /// The others must not elect another: it may have founded a cluster, and would admit any empty host at a listed URL.
    pub(super) fn find_lost_founder<'a>(&'a self, others: &[&'a Self]) -> Option<&'a str> {
        let hosts = || others.iter().copied().chain([self]);
        let pending = || {
            hosts().filter(|host| host.phase != RestorePhase::Done && host.inputs == self.inputs)
        };
        let mut elected = pending().filter_map(|host| host.founder.as_ref());
        let lost = elected.find(|vote| hosts().all(|host| host.own.name != vote.name))?;
        (pending().count() > self.inputs.members.len() / 2).then_some(lost.name.as_str())
    }

    /// Returns whether a majority is in the cluster without this host, so that it may have acknowledged writes.
    pub(super) fn has_majority_joined(&self, others: &[&Self]) -> bool {
        let joined = others
            .iter()
            .filter(|host| host.phase == RestorePhase::Done);
        joined.count() > self.inputs.members.len() / 2
    }

    /// Returns the next state of this waiting host, given those that the others have just shown.
    pub(super) fn vote(&self, others: &[&Self]) -> Self {
        let hosts = || others.iter().copied().chain([self]);
        let waiting = || {
            hosts().filter(|host| host.phase == RestorePhase::Waiting && host.inputs == self.inputs)
        };
        let is_majority = |count: usize| count > self.inputs.members.len() / 2;
        let candidate = (self.founder.as_ref())
            .and_then(|vote| hosts().find(|host| host.own.name == vote.name));
        let mut next = self.clone();
        if candidate.is_some_and(|host| Some(&host.own) != self.founder.as_ref()) {
            // That host was restored again.
            next.founder = None;
        } else if is_majority(waiting().count())
            && let Some(best) = waiting().min_by_key(|host| host.own.name.clone())
        {
            let can_move = candidate.is_some_and(|host| {
                let has_given_up = host.founder.is_some() && host.founder != self.founder;
                best.own.name < host.own.name && (host.own == self.own || has_given_up)
            });
            let is_supporter = |host: &&Self| host.founder.as_ref() == Some(&self.own);
            if is_supporter(&self) && is_majority(waiting().filter(is_supporter).count()) {
                next.phase = RestorePhase::Done;
            } else if self.founder.is_none() || can_move {
                next.founder = Some(best.own.clone());
            }
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const RECORDED: &str = include_str!("../../../../../tests/data/restore/initial-cluster");

    #[test]
    fn format_1_is_read_and_written() {
        let ballot: RestoreBallot = serde_json::from_str(RECORDED).expect("valid");
        assert_eq!((ballot.format, ballot.phase), (FORMAT, RestorePhase::Done));
        assert_eq!(
            serde_json::to_string(&ballot).expect("JSON"),
            RECORDED.trim_end()
        );
    }

    proptest! {
        /// Hosts vote while each sees only some others, and at last all see each other.
        #[test]
        fn exactly_one_host_founds(
            size in 2..=5_usize,
            rounds in prop::collection::vec((0..5_usize, any::<u8>()), 0..60),
        ) {
            let mut first: RestoreBallot = serde_json::from_str(RECORDED).expect("valid");
            (first.founder, first.phase) = (None, RestorePhase::Waiting);
            first.inputs.members = (0..size).map(|number| (number.to_string(), String::new())).collect();
            let mut hosts = vec![first; size];
            for (number, host) in hosts.iter_mut().enumerate() {
                host.own.name = number.to_string();
            }
            for (turn, seen) in rounds.into_iter().chain((0..size * 6).map(|turn| (turn, u8::MAX))) {
                let own = turn % size;
                let others = (0..size).filter(|other| *other != own && seen >> other & 1 == 1);
                let next = hosts[own].vote(&Vec::from_iter(others.map(|other| &hosts[other])));
                if hosts[own].phase == RestorePhase::Waiting {
                    hosts[own] = next;
                }
            }
            prop_assert_eq!(hosts.iter().filter(|host| host.phase == RestorePhase::Done).count(), 1);
        }
    }
}
