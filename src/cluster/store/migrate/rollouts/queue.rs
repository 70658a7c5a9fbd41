//! The one rule of cluster version 5: which hosts are out, and which waiters may go out next.
//!
//! All turns and reboots wait in one order. A waiter yields only to an earlier one that can begin now, or that waits for a
//! host which comes back by itself, so waiters cannot form a cycle.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use super::instances::{ListAnnounced, ServicePattern};
use super::messages::{Cause, Group, Obstacle, OutCause, Phase};
use super::{QueueTicket, Rank, Records, Registration, Rollout};

/// The number of later waiters that may pass a blocked one. With none, a hook of the whole fleet would slow down all others.
pub(super) const OVERTAKEN_MAX: u8 = 8;

/// A host, with the rollout in which it waits; without one it waits to reboot.
pub(super) type WaiterId<'a> = (&'a str, Option<&'a Group>);

/// One reason for which a host is out or drained.
#[derive(Clone)]
struct Outage<'a> {
    host: &'a str,
    cause: OutCause,
    /// The rollout that causes it.
    group: Option<&'a Group>,
    has_turn: bool,
    /// Whether a command runs, or a reboot.
    is_running: bool,
    is_trusted: bool,
    services: &'a [String],
}

struct Waiter<'a> {
    /// The outage that it asks for.
    wish: Outage<'a>,
    ticket: QueueTicket,
    rank: Rank,
    /// None for a reboot.
    hook: Option<(&'a Rollout, &'a Registration)>,
    at_once: usize,
    /// The halt, or another reason that room does not remove.
    bar: Option<Obstacle>,
    /// A host of its rollout that has rolled back, and has yet to ask for the next state.
    canary: Option<&'a str>,
}

/// The verdicts for all waiters at one moment.
pub(super) struct TurnQueue<'a> {
    records: &'a Records,
    list_announced: ListAnnounced<'a>,
    /// The results of `list_announced`.
    listings: RefCell<BTreeMap<&'a str, Vec<String>>>,
    outages: Vec<Outage<'a>>,
    /// The hosts whose last change has failed, and was not undone.
    broken: BTreeSet<&'a str>,
    waiters: Vec<Waiter<'a>>,
    verdicts: BTreeMap<WaiterId<'a>, Option<Obstacle>>,
}

impl Outage<'_> {
    /// Returns whether the host is on its way back, for which it may need a turn.
    fn is_return(&self) -> bool {
        !self.is_running && matches!(self.cause, OutCause::Reboot | OutCause::Resumed)
    }

    fn to_obstacle(&self) -> Obstacle {
        Obstacle::Out {
            host: self.host.to_owned(),
        }
    }
}

impl<'a> Waiter<'a> {
    fn id(&self) -> WaiterId<'a> {
        (self.wish.host, self.wish.group)
    }

    fn needs_room(&self) -> bool {
        (self.hook).is_none_or(|(_, own)| own.turn.is_none() && !own.standing.is_idle)
    }
}

impl<'a> TurnQueue<'a> {
    pub(super) fn new(records: &'a Records, list_announced: ListAnnounced<'a>) -> Self {
        let mut queue = Self {
            records,
            list_announced,
            listings: RefCell::default(),
            outages: Vec::new(),
            broken: BTreeSet::new(),
            waiters: Vec::new(),
            verdicts: BTreeMap::new(),
        };
        for (group, rollout) in &records.rollouts {
            queue.add_rollout(group, rollout);
        }
        queue.add_hosts();
        (queue.waiters).sort_by_key(|one| (one.rank, one.ticket.number));
        queue.verdicts = queue.decide();
        queue
    }

    /// Returns the reason why a waiter may not begin.
    pub(super) fn find_obstacle(&self, host: &str, group: Option<&Group>) -> Option<Obstacle> {
        self.verdicts.get(&(host, group))?.clone()
    }

    /// Lists the earlier waiters that one passes if it begins, each with whether it could begin too. Of the blocked
    /// waiters of a rollout only the first counts.
    pub(super) fn list_passed(&self, id: WaiterId<'_>) -> Vec<(String, Option<Group>, bool)> {
        let Some(at) = self.waiters.iter().position(|one| one.id() == id) else {
            return Vec::new();
        };
        let (own, mut groups) = (&self.waiters[at], BTreeSet::new());
        let rivals = self.waiters[..at].iter();
        let rivals = rivals.filter(|one| own.needs_room() && self.competes(own, one));
        let passed = rivals.filter_map(|one| {
            let verdict = self.verdicts.get(&one.id())?;
            let is_first = one.wish.group.is_none_or(|group| groups.insert(group));
            let counts = (verdict.as_ref()).is_none_or(|why| is_first && self.is_passing(why));
            let (host, group) = one.id();
            counts.then(|| (host.to_owned(), group.cloned(), verdict.is_none()))
        });
        passed.collect()
    }

    /// Lists the hooks that wait only because this host goes first.
    pub(super) fn list_behind(&self, first: &str) -> Vec<(String, Group)> {
        let behind = self.verdicts.iter().filter(
            |(_, verdict)| matches!(verdict, Some(Obstacle::Precedence { host }) if host == first),
        );
        let hooks =
            behind.filter_map(|(&(host, group), _)| Some((host.to_owned(), group?.clone())));
        hooks.collect()
    }

    fn add_rollout(&mut self, group: &'a Group, rollout: &'a Rollout) {
        let records = self.records;
        let (first, mut at_once, mut canary) = (self.waiters.len(), u32::MAX, None);
        for (host, own) in &rollout.hosts {
            at_once = at_once.min(own.at_once);
            let (standing, is_failed) = (&own.standing, own.phase == Phase::Failed);
            let has_served =
                !standing.is_new || own.rank == Rank::First && !standing.services.is_empty();
            let is_down = own.turn.is_some()
                || (is_failed || own.phase == Phase::RollingBack)
                    && has_served
                    && own.rank != Rank::Last;
            if is_failed && has_served && standing.trust.is_trusted() {
                self.broken.insert(host);
            }
            if !is_down && standing.ticket.is_none() && own.rank != Rank::First {
                continue;
            }
            let wish = Outage {
                host,
                cause: OutCause::Turn,
                group: Some(group),
                has_turn: true,
                is_running: true,
                is_trusted: standing.trust.is_trusted(),
                services: &standing.services,
            };
            let is_drained = records.has_drain(host, Cause::Operator);
            let is_rebooting = records.has_drain(host, Cause::Reboot);
            if is_down && !is_drained {
                let mut outage = wish.clone();
                (outage.has_turn, outage.is_running) = (own.turn.is_some(), own.is_running());
                if is_failed {
                    outage.cause = OutCause::Broken;
                }
                self.outages.push(outage);
            }
            let halt = rollout.find_bar(host, own);
            let has_asked = standing.ticket.is_some() && halt.is_none();
            if own.rank == Rank::First && !(has_asked || is_down || is_drained || is_rebooting) {
                canary = Some(host.as_str());
            }
            let reboot = (is_rebooting && !standing.is_idle).then_some(Obstacle::Rebooting);
            let ticket = standing.ticket.filter(|_| standing.wanted.is_some());
            self.waiters.extend(ticket.map(|ticket| Waiter {
                wish,
                ticket,
                rank: if standing.is_behind {
                    Rank::First
                } else {
                    own.rank
                },
                hook: Some((rollout, own)),
                at_once: 1,
                bar: is_drained.then_some(Obstacle::Drained).or(halt).or(reboot),
                canary: None,
            }));
        }
        for waiter in &mut self.waiters[first..] {
            waiter.at_once = usize::try_from(at_once).unwrap_or(usize::MAX);
            let is_untried = || {
                waiter
                    .hook
                    .is_some_and(|(_, own)| !rollout.is_last_good_wanted(own))
            };
            waiter.canary = canary.filter(|_| waiter.rank != Rank::First && is_untried());
        }
    }

    fn add_hosts(&mut self) {
        let records = self.records;
        let outage = |host: &'a String, cause, is_running, services: &'a [String]| Outage {
            host,
            cause,
            group: None,
            has_turn: false,
            is_running,
            is_trusted: true,
            services,
        };
        for (host, absence) in records.absences.iter().filter(|(_, one)| !one.is_released) {
            let (cause, is_running) = match absence.cause {
                _ if records.has_drain(host, Cause::Operator) => (OutCause::Drained, false),
                _ if records.has_drain(host, Cause::Reboot) => (OutCause::Reboot, true),
                Cause::Reboot => (OutCause::Reboot, false),
                Cause::Operator => (OutCause::Resumed, false),
            };
            (self.outages).push(outage(host, cause, is_running, &absence.services));
        }
        for (host, reboot) in &records.reboots {
            let mut wish = outage(host, OutCause::Reboot, true, &reboot.services);
            wish.is_trusted = reboot.is_trusted && !records.has_drain(host, Cause::Operator);
            self.waiters.push(Waiter {
                wish,
                ticket: reboot.ticket,
                rank: Rank::Normal,
                hook: None,
                at_once: 1,
                bar: None,
                canary: None,
            });
        }
    }

    /// Goes through the waiters in their order, as if each one that may begin had begun.
    fn decide(&self) -> BTreeMap<WaiterId<'a>, Option<Obstacle>> {
        let mut planned = self.outages.clone();
        let (mut ready, mut starving) = (Vec::<&Waiter<'a>>::new(), Vec::<&Waiter<'a>>::new());
        let verdicts = self.waiters.iter().map(|waiter| {
            // A reboot keeps no room free while it cannot have the lock.
            let reserves = waiter.hook.is_some()
                || !planned
                    .iter()
                    .any(|one| one.cause == OutCause::Reboot && one.is_trusted);
            let obstacle = (waiter.bar.clone()).or_else(|| self.check(waiter, &self.outages));
            if let Some(obstacle) = obstacle {
                if waiter.ticket.overtaken >= OVERTAKEN_MAX
                    && reserves
                    && self.is_passing(&obstacle)
                {
                    starving.push(waiter);
                }
                return (waiter.id(), Some(obstacle));
            }
            if !waiter.needs_room() {
                return (waiter.id(), None);
            }
            let displaced = self.check(waiter, &planned);
            planned.push(waiter.wish.clone());
            let earlier = displaced.as_ref().and_then(Obstacle::host).or_else(|| {
                let host = waiter.wish.host;
                let is_in = !self.broken.contains(host) && !self.is_returning(host);
                let mut foreign = ready
                    .iter()
                    .filter(|one| one.wish.group != waiter.wish.group);
                let rival =
                    (foreign.find(|one| self.check(one, &planned).is_some())).or_else(|| {
                        starving
                            .iter()
                            .find(|one| is_in && self.competes(waiter, one))
                    });
                rival
                    .map(|one| one.wish.host)
                    .or(waiter.canary.filter(|_| is_in))
            });
            if earlier.is_none() && reserves {
                ready.push(waiter);
            } else {
                planned.pop();
            }
            let earlier = earlier.map(str::to_owned);
            (
                waiter.id(),
                earlier.map(|host| Obstacle::Precedence { host }),
            )
        });
        verdicts.collect()
    }

    /// Returns the reason why these outages leave no room for a waiter.
    fn check(&self, waiter: &Waiter<'a>, outages: &[Outage<'a>]) -> Option<Obstacle> {
        let (host, group) = waiter.id();
        let standing = waiter.hook.map(|(_, own)| &own.standing);
        if standing.is_some_and(|own| own.is_idle) || self.records.has_drain(host, Cause::Operator)
        {
            return None;
        }
        let is_same = |one: &Outage<'_>| group.is_some() && one.group == group;
        let counted = outages.iter().filter(|one| one.is_trusted || is_same(one));
        let mut own = counted.clone().filter(|one| one.host == host);
        if let Some(other) = own.find(|one| one.is_running && one.group != group) {
            return Some(other.to_obstacle());
        }
        if !waiter.needs_room() {
            return None;
        }
        // Hosts that return together must not wait for each other.
        let is_returning = self.is_returning(host);
        let all = counted.filter(|one| one.host != host);
        let others = all.clone().filter(|one| !(is_returning && one.is_return()));
        let mut holders = others.clone().filter(|one| one.has_turn && is_same(one));
        if let Some(last) = holders.nth(waiter.at_once.saturating_sub(1)) {
            return Some(Obstacle::Busy {
                host: last.host.to_owned(),
            });
        }
        if self.broken.contains(host) {
            return None;
        }
        // The hook's own claim gives it room, but an instance that is announced is not down.
        if !standing.is_some_and(|own| own.is_broken) {
            let mut hosts = BTreeSet::new();
            let out = others.clone().filter(|one| self.takes_room(one, waiter));
            let mut distinct = out.filter(|one| hosts.insert(one.host));
            if let Some(last) = distinct.nth(waiter.at_once.saturating_sub(1)) {
                return Some(last.to_obstacle());
            }
        }
        let others = Vec::from_iter(all);
        let mut keys = waiter.wish.services.iter();
        keys.find_map(|key| self.check_instance(waiter, key, &others))
    }

    /// Returns whether the outage of another host counts against a waiter.
    fn takes_room(&self, outage: &Outage<'_>, waiter: &Waiter<'_>) -> bool {
        if let Some((rollout, _)) = waiter.hook {
            return outage.cause != OutCause::Drained && rollout.hosts.contains_key(outage.host);
        }
        let is_shared = |rollout: &Rollout| {
            let mut both = [outage.host, waiter.wish.host].into_iter();
            both.all(|host| {
                (rollout.hosts.get(host)).is_some_and(|one| one.standing.trust.is_trusted())
            })
        };
        outage.group.is_some() && self.records.rollouts.values().any(is_shared)
    }

    /// Returns an obstacle if a key is the last announced instance of its service, and one of `others` has another.
    fn check_instance(
        &self,
        waiter: &Waiter<'a>,
        key: &'a str,
        others: &[&Outage<'a>],
    ) -> Option<Obstacle> {
        let host = waiter.wish.host;
        let service = others.first().and_then(|_| ServicePattern::of(key, host))?;
        let has_instance =
            |one: &&&Outage<'_>| one.services.iter().any(|key| service.has_instance(key));
        // The last one is a planned outage, if there is any.
        let other = others.iter().rfind(has_instance)?;
        let mut listings = self.listings.borrow_mut();
        let announced = (listings.entry(service.directory))
            .or_insert_with(|| (self.list_announced)(service.directory));
        let is_returning = self.is_returning(host);
        let away = others
            .iter()
            .copied()
            .filter(|one| !(is_returning && one.is_return()));
        let gone = BTreeSet::from_iter(away.chain([&waiter.wish]).flat_map(|one| one.services));
        let remains = |one: &String| service.has_instance(one) && !gone.contains(one);
        let is_last = announced.iter().any(|one| one == key) && !announced.iter().any(remains);
        is_last.then(|| Obstacle::LastInstance {
            host: other.host.to_owned(),
        })
    }

    /// Returns whether a later waiter would take room that an earlier one needs.
    fn competes(&self, later: &Waiter<'a>, earlier: &Waiter<'a>) -> bool {
        let (one, other) = (&later.wish, &earlier.wish);
        let is_shared = |key: &String| {
            ServicePattern::of(key, one.host)
                .is_some_and(|service| other.services.iter().any(|key| service.has_instance(key)))
        };
        (one.is_trusted && other.is_trusted || other.group.is_some() && one.group == other.group)
            && (one.host == other.host
                || self.takes_room(one, earlier)
                || self.takes_room(other, later)
                || one.services.iter().any(is_shared))
    }

    /// Returns whether an obstacle from outside the waiter's rollout ends without a further turn.
    fn is_passing(&self, obstacle: &Obstacle) -> bool {
        let (Obstacle::Out { host } | Obstacle::LastInstance { host }) = obstacle else {
            return false;
        };
        let mut causes = self.outages.iter().filter(|one| one.host == host);
        causes.all(|one| one.is_running || one.cause == OutCause::Reboot)
    }

    fn is_returning(&self, host: &str) -> bool {
        self.outages
            .iter()
            .any(|one| one.host == host && one.is_return())
    }
}
