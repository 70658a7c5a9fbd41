//! Decides the next step of a reboot. This module does no I/O.
//!
//! Each decision depends only on the current state, so a step may fail, be repeated, or be taken over by another process.

/// The minimum number of voters with which a cluster keeps its quorum while one voter reboots.
const VOTERS_MIN: usize = 3;

/// A holder of the reboot lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    pub id: String,
    /// The host name, or `None` if the holder is locksmith (CoreOS's reboot manager), which records
    /// only the machine id.
    pub name: Option<String>,
    /// Whether the holder is known to be a worker, whose reboot cannot affect the quorum.
    pub(crate) is_worker: bool,
}

impl Holder {
    pub fn label(&self) -> &str {
        self.name.as_deref().unwrap_or(&self.id)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    pub name: String,
    /// The reason why the member's health could not be confirmed, or `None` if it is healthy.
    pub failure: Option<String>,
}

/// The holders and free slots of the reboot lock, together with this host's own identity.
#[derive(Clone, Copy)]
pub(super) struct Claim<'a> {
    pub(super) own: &'a Holder,
    pub(super) holders: &'a [Holder],
    pub(super) available: i64,
}

impl Claim<'_> {
    /// Returns whether this host holds the lock. Compares the host name too, because cloned hosts may share a machine id.
    pub(super) fn is_held(&self) -> bool {
        let is_own = |holder: &Holder| holder.id == self.own.id && holder.name == self.own.name;
        self.holders.iter().any(is_own)
    }

    /// Returns the reason why this host cannot take the reboot lock, or `None` if it can.
    pub(super) fn find_obstacle(&self) -> Option<String> {
        let mut holders = self.holders.iter();
        if let Some(twin) = holders.clone().find(|holder| holder.id == self.own.id) {
            let twin = twin.name.as_deref().unwrap_or("another program");
            return Some(format!(
                "the reboot lock, held by {twin} under the machine id of this host"
            ));
        }

        if self.available < 1 {
            let names = Vec::from_iter(holders.map(Holder::label)).join(", ");
            return Some(if names.is_empty() {
                String::from("the reboot lock, which admits no host; see etcdctl reboot --max")
            } else {
                format!("the reboot lock, held by {names}")
            });
        }

        let member = holders.find(|holder| !holder.is_worker && !self.own.is_worker)?;
        Some(format!(
            "the reboot lock, held by {}: members reboot one at a time",
            member.label()
        ))
    }
}

/// The state of the host and the cluster before a reboot, from which `decide` chooses the next
/// step.
#[derive(Clone, Copy)]
pub(super) struct Before<'a> {
    pub(super) claim: Claim<'a>,
    /// The voting members and their health, fetched after `claim` so that they are at least as
    /// recent as the state of the reboot lock. Empty if this host is a worker.
    pub(super) voters: &'a [Voter],
    pub(super) is_forced: bool,
    /// Whether this host still holds the reboot lock from an earlier reboot. If so, the host keeps
    /// the lock even while the new reboot is blocked.
    pub(super) is_inherited: bool,
    /// The reason why a reboot is not allowed now: the reboot window is closed, or a systemd
    /// inhibitor is active.
    pub(super) restraint: Option<&'a str>,
    /// A description of ongoing work that the reboot must not interrupt, such as a rollout turn or
    /// a package upgrade.
    pub(super) work: Option<&'a str>,
    /// Whether the host still has to be drained for this reboot. Always false on a host without a
    /// daemon.
    pub(super) needs_drain: bool,
    /// The services and locks that the drain has yet to remove.
    pub(super) remaining: &'a [String],
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum RebootStep {
    Refuse(String),
    WaitFor(String),
    Take,
    /// End the drain, release the reboot lock, and wait. The string says what the reboot waits for.
    GiveBack(String),
    Drain,
    Reboot,
}

impl Before<'_> {
    pub(super) fn decide(&self) -> RebootStep {
        let is_worker = self.claim.own.is_worker;
        if !is_worker && !self.is_forced && self.voters.len() < VOTERS_MIN {
            return RebootStep::Refuse(format!(
                "a cluster with fewer than {VOTERS_MIN} voters is unavailable while one reboots, and this one has {}; \
                 use --force to reboot anyway",
                self.voters.len()
            ));
        }

        let required_voters = if is_worker { &[] } else { self.voters };
        let unhealthy = required_voters.iter().find_map(|voter| {
            Some(format!(
                "the voter {}: {}",
                voter.name,
                voter.failure.as_ref()?
            ))
        });
        let work = self.work.map(String::from);
        let restraint = self.restraint.map(String::from);

        if !self.claim.is_held() {
            // Wait for uninterruptible work, such as a rollout turn, before taking the reboot lock.
            // Holding the lock during a stuck rollout would block other hosts' reboots.
            let obstacle = restraint
                .or(self.claim.find_obstacle())
                .or(unhealthy)
                .or(work);
            return obstacle.map_or(RebootStep::Take, RebootStep::WaitFor);
        }

        match (restraint.or(unhealthy), work) {
            (Some(reason), _) if !self.is_inherited => RebootStep::GiveBack(reason),
            (Some(reason), _) | (None, Some(reason)) => RebootStep::WaitFor(reason),
            (None, None) if self.needs_drain => RebootStep::Drain,
            (None, None) if self.remaining.is_empty() => RebootStep::Reboot,
            (None, None) => {
                RebootStep::WaitFor(format!("the drain of {}", self.remaining.join(", ")))
            }
        }
    }
}

/// The state of the host after a reboot, from which `decide` chooses the next step in returning it
/// to service.
#[derive(Clone, Copy)]
pub(super) struct After<'a> {
    pub(super) is_held: bool,
    pub(super) has_reboot_drain: bool,
    /// Whether an operator has drained the host. If so, its services are not expected to come back.
    pub(super) has_operator_drain: bool,
    /// The reason why the daemon is not healthy, or `None` if it is healthy.
    pub(super) failure: Option<&'a str>,
    /// The keys that were announced before the reboot, and must come back.
    pub(super) expected: &'a [String],
    pub(super) announced: &'a [String],
}

/// The next step in returning a host to service after a reboot.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Recovery {
    EndDrain,
    WaitFor(String),
    Release,
}

impl After<'_> {
    pub(super) fn decide(&self) -> Recovery {
        if self.has_reboot_drain {
            return Recovery::EndDrain;
        }
        if !self.is_held {
            return Recovery::Release;
        }
        if let Some(failure) = self.failure {
            return Recovery::WaitFor(format!("etcd on this host: {failure}"));
        }

        let missing = self
            .expected
            .iter()
            .filter(|key| !self.announced.contains(key));
        let missing = Vec::from_iter(missing.map(String::as_str));
        if missing.is_empty() || self.has_operator_drain {
            return Recovery::Release;
        }

        Recovery::WaitFor(format!(
            "the announcement of {}; start or repair the service and its announcer, or run etcdctl reboot --release",
            missing.join(", ")
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a worker for a name with `w`, a holder of locksmith for one with `l`, and otherwise a member.
    fn host(name: &str) -> Holder {
        Holder {
            id: format!("id-{name}"),
            name: (!name.starts_with('l')).then(|| name.to_owned()),
            is_worker: name.starts_with('w'),
        }
    }

    fn voters(health: &[bool]) -> Vec<Voter> {
        let voter = |(number, is_healthy): (usize, &bool)| Voter {
            name: format!("n{}", number + 1),
            failure: (!is_healthy).then(|| String::from("down")),
        };
        health.iter().enumerate().map(voter).collect()
    }

    fn before<'a>(own: &'a Holder, holders: &'a [Holder], voters: &'a [Voter]) -> Before<'a> {
        Before {
            claim: Claim {
                own,
                holders,
                available: 1,
            },
            voters,
            is_forced: false,
            is_inherited: false,
            restraint: None,
            work: None,
            needs_drain: true,
            remaining: &[],
        }
    }

    fn wait(reason: &str) -> RebootStep {
        RebootStep::WaitFor(reason.to_owned())
    }

    #[test]
    fn one_member_holds_the_lock_whatever_its_maximum() {
        let voters = voters(&[true; 3]);
        for (own, other, is_taken) in [
            ("n1", "n2", false),
            ("n1", "locksmith", false),
            ("n1", "w1", true),
            ("w1", "n1", true),
            ("w1", "w2", true),
            ("w1", "locksmith", true),
        ] {
            let (own, holders) = (host(own), [host(other)]);
            let mut facts = before(&own, &holders, &voters);
            assert_eq!(
                facts.decide() == RebootStep::Take,
                is_taken,
                "{own:?} {other}"
            );
            facts.claim.available = 0;
            let holder = holders[0].label();
            assert_eq!(
                facts.decide(),
                wait(&format!("the reboot lock, held by {holder}"))
            );
        }
    }

    #[test]
    fn the_same_machine_id_is_not_the_same_host() {
        let own = host("w1");
        for other in ["w2", "locksmith"] {
            let holders = [Holder {
                id: own.id.clone(),
                ..host(other)
            }];
            let step = before(&own, &holders, &[]).decide();
            assert!(
                matches!(&step, RebootStep::WaitFor(why) if why.contains("machine id")),
                "{step:?}"
            );
        }
    }

    #[test]
    fn force_lifts_only_the_number_of_voters() {
        let (member, worker) = (host("n1"), host("w1"));
        for health in [&[][..], &[true], &[true, true]] {
            let voters = voters(health);
            let facts = before(&member, &[], &voters);
            assert!(matches!(facts.decide(), RebootStep::Refuse(_)));
            assert_eq!(
                Before {
                    is_forced: true,
                    ..facts
                }
                .decide(),
                RebootStep::Take
            );
            assert_eq!(before(&worker, &[], &voters).decide(), RebootStep::Take);
        }
        let voters = voters(&[true, false, true, true, true]);
        let facts = Before {
            is_forced: true,
            ..before(&member, &[], &voters)
        };
        assert_eq!(facts.decide(), wait("the voter n2: down"));
        assert_eq!(before(&worker, &[], &voters).decide(), RebootStep::Take);
    }

    #[test]
    fn a_holder_waits_for_its_turns_drains_and_reboots() {
        let (own, voters, remaining) = ([host("n1")], voters(&[true; 3]), [String::from("/web")]);
        let work = Some("its turn");
        let waiting = Before {
            work,
            ..before(&own[0], &[], &voters)
        };
        assert_eq!(waiting.decide(), wait("its turn"));
        let held = before(&own[0], &own, &voters);
        assert_eq!(Before { work, ..held }.decide(), wait("its turn"));
        assert_eq!(held.decide(), RebootStep::Drain);
        let drained = Before {
            needs_drain: false,
            ..held
        };
        assert_eq!(
            Before {
                remaining: &remaining,
                ..drained
            }
            .decide(),
            wait("the drain of /web")
        );
        assert_eq!(Before { work, ..drained }.decide(), wait("its turn"));
        assert_eq!(drained.decide(), RebootStep::Reboot);
    }

    #[test]
    fn a_member_gives_the_lock_back_when_a_voter_fails() {
        let (own, voters) = ([host("n1")], voters(&[true, true, false]));
        let drained = Before {
            needs_drain: false,
            ..before(&own[0], &own, &voters)
        };
        assert_eq!(
            drained.decide(),
            RebootStep::GiveBack(String::from("the voter n3: down"))
        );
        assert_eq!(
            Before {
                is_inherited: true,
                ..drained
            }
            .decide(),
            wait("the voter n3: down")
        );
    }

    #[test]
    fn the_lock_is_released_when_the_host_is_back() {
        let keys = [String::from("/a"), String::from("/b")];
        let booted = After {
            is_held: true,
            has_reboot_drain: true,
            has_operator_drain: false,
            failure: Some("no leader"),
            expected: &keys,
            announced: &keys[..1],
        };
        let wait = |reason: &str| Recovery::WaitFor(reason.to_owned());
        assert_eq!(booted.decide(), Recovery::EndDrain);
        assert_eq!(
            After {
                is_held: false,
                ..booted
            }
            .decide(),
            Recovery::EndDrain
        );
        let resumed = After {
            has_reboot_drain: false,
            ..booted
        };
        assert_eq!(
            After {
                is_held: false,
                ..resumed
            }
            .decide(),
            Recovery::Release
        );
        let kept_out = After {
            has_operator_drain: true,
            ..resumed
        };
        assert_eq!(kept_out.decide(), wait("etcd on this host: no leader"));
        assert_eq!(
            After {
                failure: None,
                ..kept_out
            }
            .decide(),
            Recovery::Release
        );
        let healthy = After {
            failure: None,
            ..resumed
        };
        let advice =
            "start or repair the service and its announcer, or run etcdctl reboot --release";
        assert_eq!(
            healthy.decide(),
            wait(&format!("the announcement of /b; {advice}"))
        );
        assert_eq!(
            After {
                announced: &keys,
                ..healthy
            }
            .decide(),
            Recovery::Release
        );
    }
}
