//! The rules of one rollout: who may begin, and what a failure halts.

use imbl::OrdMap;

use super::messages::{Condition, Obstacle, Phase, Request, RolloutStep, View};
use super::{HaltDetail, HookStanding};

/// The place of a host in the order of turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// It has rolled back. If the next state is bad too, no further host is touched.
    First,
    Normal,
    /// An operator has released it, so that the others can go on.
    Last,
}

/// The record of a host in a rollout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Registration {
    /// The revision of its last change.
    pub(super) revision: u64,
    pub(super) at_once: u32,
    pub(super) recursive: bool,
    pub(super) phase: Phase,
    /// The view that `phase` is about.
    pub(super) view: View,
    /// The reason of a failure; empty in other phases.
    pub(super) reason: String,
    /// The index of the last view that passed.
    pub(super) applied: Option<u64>,
    /// The revision at which it got the turn that it holds.
    pub(super) turn: Option<u64>,
    /// The instance of the host's daemon that holds the turn, if that is known. From cluster version 5 on.
    pub(super) holder: Option<u64>,
    pub(super) rank: Rank,
    pub(super) standing: HookStanding,
}

/// The newest state that has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Halt {
    /// The revision at which it began.
    pub(super) revision: u64,
    pub(super) host: String,
    pub(super) view: View,
    pub(super) reason: String,
    /// Whether no file was replaced, so that its host may try again.
    pub(super) is_harmless: bool,
    /// The lowest later index at which a host has seen other values, or its own host has passed. The halt is kept for hosts that lag.
    pub(super) ended: Option<u64>,
    pub(super) detail: Option<HaltDetail>,
}

/// The hosts of a rollout, and its halt.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Rollout {
    pub(super) hosts: OrdMap<String, Registration>,
    pub(super) halt: Option<Halt>,
    /// The revision of the last request for a confirmation.
    pub(super) probe: u64,
    /// The digests of the files that have passed the hold, the newest first.
    pub(super) held: Vec<String>,
}

impl Registration {
    pub(super) fn new(request: &Request, view: &View, revision: u64) -> Self {
        Self {
            revision,
            at_once: request.at_once,
            recursive: request.recursive,
            phase: Phase::Waiting,
            view: view.clone(),
            reason: String::new(),
            applied: None,
            turn: None,
            holder: None,
            rank: Rank::Normal,
            standing: HookStanding::default(),
        }
    }

    pub(super) fn enter(&mut self, phase: Phase, view: &View, reason: &str) {
        (self.phase, self.view, self.reason) = (phase, view.clone(), reason.to_owned());
    }

    pub(super) fn has_failed_with(&self, view: &View) -> bool {
        self.phase.is_failure() && self.view.has_values_of(view)
    }

    /// Counts a host that is in fact changing or broken, also if a restore has lost its turn.
    pub(super) fn reclaim_turn(&mut self, revision: u64) {
        if self.rank != Rank::Last {
            self.turn.get_or_insert(revision);
        }
    }
}

impl Halt {
    /// Returns whether a view has the failed values, or is older. Older states may have failed too.
    fn covers(&self, view: &View) -> bool {
        view.index <= self.view.index
            || view.has_values_of(&self.view) && self.ended.is_none_or(|end| view.index < end)
    }

    /// Returns whether its own host may try the state again: it has changed nothing, or renders other files.
    fn exempts(&self, host: &str, view: &View) -> bool {
        self.host == host
            && view.has_values_of(&self.view)
            && (self.is_harmless || view.content != self.view.content)
    }

    pub(super) fn note(&mut self, view: &View) {
        if view.index > self.view.index && !view.has_values_of(&self.view) {
            self.ended = Some(self.ended.map_or(view.index, |end| end.min(view.index)));
        }
    }
}

impl Rollout {
    /// Carries out a step below cluster version 5. If anything changes, the host's record gets `revision`. Returns why the host may not begin.
    pub(super) fn step(
        &mut self,
        (host, instance): (&str, Option<u64>),
        request: &Request,
        is_rebooting: bool,
        revision: u64,
    ) -> Option<Obstacle> {
        let view = request.step.view()?;
        let (before, halt) = (self.hosts.get(host).cloned(), self.halt.clone());
        let mut own = before
            .clone()
            .unwrap_or_else(|| Registration::new(request, view, revision));
        (own.at_once, own.recursive) = (request.at_once, request.recursive);
        let wider = self.find_wider(host, request.recursive, view);
        if let (Some(halt), None) = (&mut self.halt, &wider) {
            halt.note(view);
        }
        let mut obstacle = None;
        match &request.step {
            RolloutStep::Applied { .. } => {
                own.enter(Phase::Applied, view, "");
                (own.applied, own.turn, own.rank) = (Some(view.index), None, Rank::Normal);
                self.withdraw_halt(host, view);
            }
            &RolloutStep::Ask {
                condition,
                is_retry,
                is_overdue,
                ..
            } => {
                match condition {
                    Condition::Working => own.turn = None,
                    Condition::Unfinished => own.reclaim_turn(revision),
                    Condition::New => {}
                }
                let needs_turn = own.turn.is_none() && condition != Condition::New;
                obstacle =
                    (self.find_halt(host, view).or(wider)).filter(|_| !is_retry || needs_turn);
                if obstacle.is_none() && needs_turn {
                    obstacle = (is_rebooting.then_some(Obstacle::Rebooting))
                        .or_else(|| self.find_holder(host, own.at_once))
                        .or_else(|| self.find_earlier(host, own.rank).filter(|_| !is_overdue));
                }
                if obstacle.is_none() {
                    if needs_turn {
                        self.grant(&mut own, is_overdue, revision);
                    }
                    own.enter(Phase::Changing, view, "");
                    // Each permission is a change, which outdates all earlier requests.
                    own.revision = revision;
                } else if condition != Condition::Unfinished && !own.has_failed_with(view) {
                    own.enter(Phase::Waiting, view, "");
                }
            }
            RolloutStep::Failed {
                phase,
                reason,
                is_new,
                ..
            } => {
                // A further report of the same failure must not undo a `resume`.
                if !own.has_failed_with(view) {
                    self.begin_halt(Halt {
                        revision,
                        host: host.to_owned(),
                        view: view.clone(),
                        reason: reason.clone(),
                        is_harmless: *phase == Phase::Rejected,
                        ended: None,
                        detail: None,
                    });
                }
                own.enter(*phase, view, reason);
                if phase.is_undone() {
                    own.turn = None;
                } else if !is_new {
                    own.reclaim_turn(revision);
                }
                if *phase == Phase::RolledBack && own.rank == Rank::Normal {
                    own.rank = Rank::First;
                }
            }
            RolloutStep::Unable { .. } | RolloutStep::Leave => {}
        }
        own.holder = own.turn.and(instance);
        if before.as_ref() != Some(&own) || halt != self.halt {
            own.revision = revision;
            self.hosts.insert(host.to_owned(), own);
        }
        obstacle
    }

    /// Ends the halt, unless it is newer than `seen`. Returns whether it has.
    pub(super) fn resume(&mut self, seen: u64) -> bool {
        let is_meant = |halt: &mut Halt| halt.revision <= seen && halt.ended.is_none();
        self.halt.take_if(is_meant).is_some()
    }

    /// Takes a host's turn or precedence, unless that is newer than `seen`, and lets it go last. Returns whether it has.
    pub(super) fn release(&mut self, host: &str, seen: u64, revision: u64) -> bool {
        let Some(own) = self.hosts.get_mut(host) else {
            return false;
        };
        let since = own
            .turn
            .or((own.rank == Rank::First).then_some(own.revision));
        let is_meant = since.is_some_and(|since| since <= seen);
        if is_meant {
            (own.turn, own.rank, own.revision) = (None, Rank::Last, revision);
            own.holder = None;
            // Only a backup has this phase with a turn, and the host may have other files by now.
            if own.phase == Phase::Applied {
                own.phase = Phase::Waiting;
            }
        }
        is_meant
    }

    pub(super) fn others<'a>(
        &'a self,
        host: &'a str,
    ) -> impl Iterator<Item = (&'a String, &'a Registration)> {
        self.hosts.iter().filter(move |(name, _)| *name != host)
    }

    /// Returns the halt that keeps a host from a view.
    pub(super) fn find_halt(&self, host: &str, view: &View) -> Option<Obstacle> {
        let halt = self.halt.as_ref()?;
        (halt.covers(view) && !halt.exempts(host, view)).then(|| Obstacle::Halted {
            host: halt.host.clone(),
        })
    }

    /// Returns a host with a recursive hook, if this view is not recursive and no such host has seen its state.
    pub(super) fn find_wider(&self, host: &str, recursive: bool, view: &View) -> Option<Obstacle> {
        let wider = || self.others(host).filter(|(_, one)| one.recursive);
        if recursive || wider().any(|(_, one)| one.view.state == view.state) {
            return None;
        }
        let host = wider().next()?.0.clone();
        Some(Obstacle::Recursive { host })
    }

    /// Returns a holder, if all turns are taken.
    fn find_holder(&self, host: &str, at_once: u32) -> Option<Obstacle> {
        let turns = (self.others(host)).fold(at_once, |least, (_, one)| least.min(one.at_once));
        let mut holders = self.others(host).filter(|(_, one)| one.turn.is_some());
        let (last, _) = holders.nth(usize::try_from(turns.saturating_sub(1)).ok()?)?;
        Some(Obstacle::Busy { host: last.clone() })
    }

    /// Returns a host that goes before one of this rank.
    fn find_earlier(&self, host: &str, rank: Rank) -> Option<Obstacle> {
        let (first, _) = self.others(host).find(|(_, one)| {
            let wants_turn = one.rank == Rank::First || one.phase == Phase::Waiting;
            one.rank < rank && wants_turn && one.turn.is_none()
        })?;
        let host = first.clone();
        Some(Obstacle::Precedence { host })
    }

    fn grant(&mut self, own: &mut Registration, is_overdue: bool, revision: u64) {
        own.turn = Some(revision);
        if is_overdue && own.rank != Rank::First {
            // Otherwise each further host would wait for them again.
            let is_absent = |one: &Registration| one.rank == Rank::First && one.turn.is_none();
            for (name, one) in self.hosts.clone() {
                if is_absent(&one) {
                    let rank = Rank::Normal;
                    self.hosts.insert(name, Registration { rank, ..one });
                }
            }
        }
        own.rank = own.rank.min(Rank::Normal);
    }

    /// Halts a state, unless another host's failure covers it already.
    pub(super) fn begin_halt(&mut self, mut new: Halt) {
        match &mut self.halt {
            Some(old) if old.covers(&new.view) => {
                if old.host == new.host && old.view.has_values_of(&new.view) {
                    if old.view.state != new.view.state {
                        old.view.index = old.view.index.max(new.view.index);
                    }
                    (old.view.state, old.view.content) = (new.view.state, new.view.content);
                    (old.reason, old.detail) = (new.reason, new.detail);
                    old.is_harmless = new.is_harmless;
                }
            }
            Some(_) | None => {
                let has_recursive = self.hosts.values().any(|one| one.recursive);
                let keys = new
                    .detail
                    .as_ref()
                    .map(|detail| detail.keys.clone())
                    .unwrap_or_default();
                let widest = self
                    .hosts
                    .values()
                    .filter(|one| one.recursive == has_recursive && one.standing.keys == keys);
                widest.for_each(|one| new.note(&one.view));
                self.halt = Some(new);
            }
        }
    }

    /// Ends the halt if its host has passed with that state after all. It passes to another host that has failed with it.
    pub(super) fn withdraw_halt(&mut self, host: &str, view: &View) {
        let is_refuted = |halt: &mut Halt| {
            halt.host == host && halt.view.has_values_of(view) && halt.ended.is_none()
        };
        let Some(mut halt) = self.halt.take_if(is_refuted) else {
            return;
        };
        if halt.view.state != view.state {
            // The directories were at fault, and a host that lags may still have them.
            halt.ended = (view.index > halt.view.index).then_some(view.index);
            self.halt = Some(halt);
            return;
        }
        let other = self.others(host).find(|(_, one)| one.has_failed_with(view));
        self.halt = other.map(|(name, one)| {
            (halt.host, halt.reason) = (name.clone(), one.reason.clone());
            halt.view.content.clone_from(&one.view.content);
            halt.is_harmless = one.phase == Phase::Rejected;
            halt
        });
    }
}
