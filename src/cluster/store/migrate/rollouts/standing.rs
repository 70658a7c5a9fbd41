//! The steps of a hook from cluster version 5 on: their effect on its registration and on the halt.

use super::instances::to_service_keys;
use super::messages::{
    Condition, HookFacts, Obstacle, Phase, Request, RolloutStep, StepOrigin, View,
};
use super::{Halt, HaltDetail, HookStanding, QueueTicket, Rank, Registration, Rollout};

/// The number of renderings for which a rollout remembers that they have passed the hold.
const HELD_MAX: usize = 16;

/// A step with its circumstances.
pub(super) struct RuledStep<'a> {
    pub(super) host: &'a str,
    pub(super) request: &'a Request,
    pub(super) view: &'a View,
    pub(super) origin: &'a StepOrigin,
    pub(super) is_drained: bool,
    pub(super) revision: u64,
}

impl HaltDetail {
    fn covers_file(&self, standing: &HookStanding) -> bool {
        self.file == standing.file
            || (standing.file.as_ref()).is_some_and(|file| self.suspect_files.contains(file))
    }
}

impl HookStanding {
    pub(super) fn leave_queue(&mut self) {
        (self.ticket, self.wanted) = (None, None);
    }

    /// Returns whether the hook's file has changed since it last passed.
    fn is_edited(&self) -> bool {
        self.good_file.is_some() && self.good_file != self.file
    }

    fn to_halt_detail(&self, time: u64) -> HaltDetail {
        HaltDetail {
            time,
            trust: self.trust,
            file: self.file.clone(),
            keys: self.keys.clone(),
            is_new: self.is_new,
            ..HaltDetail::default()
        }
    }
}

impl Registration {
    /// Returns whether the hook runs a command. One that waits has been interrupted.
    pub(super) fn is_running(&self) -> bool {
        self.turn.is_some()
            && self.standing.ticket.is_none()
            && matches!(self.phase, Phase::Changing | Phase::RollingBack)
    }

    /// Returns the last view that passed, also if that was below cluster version 5.
    pub(super) fn good(&self) -> Option<&View> {
        let applied = (self.phase == Phase::Applied).then_some(&self.view);
        (applied.or(self.standing.good.as_ref())).filter(|view| view.state != View::NONE)
    }
}

impl Rollout {
    /// Records a step. A request for a turn only enters the queue.
    pub(super) fn record_step(&mut self, step: &RuledStep<'_>) {
        let &RuledStep {
            host,
            request,
            view,
            revision,
            ..
        } = step;
        let absent = HookFacts::default();
        let facts = request.hook.as_ref().unwrap_or(&absent);
        let mut own = self.describe_hook(step, facts);
        let is_comparable = self.find_wider(host, own.recursive, view).is_none()
            && !self.has_halt_of_other_keys(host, &own);
        if let Some(halt) = self.halt.as_mut().filter(|_| is_comparable) {
            halt.note(view);
        }
        let ticket = own.standing.ticket;
        own.standing.leave_queue();
        // A restore or `host forget` has lost its turn.
        let is_lost = !self.hosts.contains_key(host);
        match &request.step {
            RolloutStep::Applied { .. } => self.record_pass(step, facts, &mut own),
            &RolloutStep::Ask {
                condition,
                is_retry,
                ..
            } => {
                let standing = &mut own.standing;
                standing.ticket = ticket.or(Some(QueueTicket {
                    number: revision,
                    overtaken: 0,
                }));
                (standing.wanted, standing.is_retry) = (Some(view.clone()), is_retry);
                standing.is_idle = condition == Condition::New;
                standing.is_new = facts.has_never_passed || standing.is_idle;
                standing.is_broken =
                    facts.is_broken || condition == Condition::Unfinished && !standing.is_new;
                if condition != Condition::Unfinished {
                    own.turn = None;
                    // The report of a rollback may have been lost.
                    if !own.has_failed_with(view) {
                        own.enter(Phase::Waiting, view, "");
                    } else if !own.phase.is_undone() && !own.standing.is_new {
                        own.phase = Phase::RolledBack;
                    }
                } else if is_lost {
                    own.reclaim_turn(revision);
                }
                // It cannot catch up during a halt, and must not hold up other rollouts for that long.
                own.standing.is_behind &=
                    condition == Condition::Unfinished || self.find_bar(host, &own).is_none();
            }
            RolloutStep::Failed {
                phase,
                reason,
                is_new,
                ..
            } => {
                own.standing.is_new = facts.has_never_passed || *is_new;
                if own.has_failed_with(view) && own.phase == *phase {
                    // A broken host repeats its report while it waits.
                    let wanted = self
                        .hosts
                        .get(host)
                        .and_then(|old| old.standing.wanted.clone());
                    (own.standing.ticket, own.standing.wanted) = (ticket, wanted);
                }
                if is_lost && !own.standing.is_new {
                    own.reclaim_turn(revision);
                }
                self.record_failure(step, facts, &mut own, (*phase, reason));
            }
            RolloutStep::Unable { reason, .. } => {
                own.enter(Phase::Waiting, view, reason);
                (own.turn, own.rank) = (None, own.rank.max(Rank::Normal));
                own.standing.is_behind = false;
            }
            RolloutStep::Leave => {}
        }
        own.turn.take_if(|_| step.is_drained);
        self.hosts.insert(host.to_owned(), own);
        self.drop_halt_of_replaced_file();
    }

    /// Returns the halt, or the difference between hooks, that keeps a waiter from the view that it wants.
    pub(super) fn find_bar(&self, host: &str, own: &Registration) -> Option<Obstacle> {
        let standing = &own.standing;
        let view = standing.wanted.as_ref()?;
        if standing.is_retry && (own.turn.is_some() || standing.is_new || own.rank != Rank::Last) {
            return None;
        }
        let halt = self.halt.as_ref().and_then(|halt| {
            let has_other_file = |one: &HaltDetail| one.is_of_file && !one.covers_file(standing);
            if halt.detail.as_ref().is_some_and(has_other_file) {
                return None;
            }
            // Its digests cannot tell whether it has the values that have failed.
            let is_unlike = self.has_halt_of_other_keys(host, own);
            let obstacle = self.find_halt(host, if is_unlike { &halt.view } else { view })?;
            (!self.is_last_good_wanted(own)).then_some(obstacle)
        });
        halt.or_else(|| self.find_wider(host, own.recursive, view))
    }

    pub(super) fn is_last_good_wanted(&self, own: &Registration) -> bool {
        let both = self.find_last_good(own).zip(own.standing.wanted.as_ref());
        both.is_some_and(|(good, wanted)| good.has_values_of(wanted))
    }

    /// Returns the last state that passed before the halt, for a host that has never passed.
    pub(super) fn find_last_good(&self, own: &Registration) -> Option<&View> {
        let halt = self.halt.as_ref().filter(|_| own.standing.is_new)?;
        let alike = self
            .hosts
            .values()
            .filter(|one| one.standing.keys == own.standing.keys);
        let views = alike.filter_map(Registration::good);
        let earlier = views.filter(|view| !view.has_values_of(&halt.view));
        earlier.max_by_key(|view| view.index)
    }

    /// Ends the halt of a hook file once no host is left to apply that file.
    pub(super) fn drop_halt_of_replaced_file(&mut self) {
        let detail = self.halt.as_ref().and_then(|halt| halt.detail.as_ref());
        if detail.is_some_and(|one| one.is_of_file && !self.is_file_pending(one, "")) {
            self.halt = None;
        }
    }

    /// Returns the host's registration, with the settings of its hook brought up to date.
    fn describe_hook(&self, step: &RuledStep<'_>, facts: &HookFacts) -> Registration {
        let (request, known) = (step.request, self.hosts.get(step.host).cloned());
        let mut own = known.unwrap_or_else(|| Registration::new(request, step.view, step.revision));
        (own.at_once, own.recursive) = (request.at_once, request.recursive);
        own.standing.good = own.good().cloned();
        let standing = &mut own.standing;
        standing.trust = step.origin.trust;
        standing.file = request.hook.as_ref().map(|hook| hook.file.clone());
        standing.keys.clone_from(&facts.keys);
        standing.source_keys.clone_from(&facts.source_keys);
        // A higher one is from before a restore.
        standing.confirmed = if facts.confirmed <= self.probe {
            facts.confirmed
        } else {
            0
        };
        // In a turn and on a broken host, announcers are stopped.
        let is_down = own.turn.is_some() || own.phase == Phase::Failed;
        let earlier = if is_down { &standing.services[..] } else { &[] };
        standing.services = to_service_keys(&[earlier, &step.origin.services]);
        own
    }

    fn record_pass(&mut self, step: &RuledStep<'_>, facts: &HookFacts, own: &mut Registration) {
        let (host, view) = (step.host, step.view);
        if facts.has_held && own.phase == Phase::Changing && !self.held.contains(&view.content) {
            self.held.insert(0, view.content.clone());
            self.held.truncate(HELD_MAX);
        }
        own.enter(Phase::Applied, view, "");
        (own.applied, own.turn, own.rank) = (Some(view.index), None, Rank::Normal);
        own.standing.good = own.good().cloned();
        let has_good_file = own.standing.good_file == own.standing.file;
        own.standing.good_file.clone_from(&own.standing.file);
        own.standing.services.clear();
        (own.standing.is_new, own.standing.is_behind) = (false, false);
        let is_current = |halt: &Halt| halt.ended.is_none() && halt.view.has_values_of(view);
        let Some(mut halt) = self.halt.clone().filter(is_current) else {
            return;
        };
        if let Some(detail) = &mut halt.detail
            && halt.host == host
        {
            // The edit was reverted, so those that have reached other hosts since the failure are no corrections.
            if has_good_file && !detail.is_of_file {
                detail.suspect_files = self.list_edited_files(host);
            }
            let passed = own.standing.file.as_ref();
            detail.suspect_files.retain(|file| Some(file) != passed);
        }
        match &mut halt.detail {
            Some(detail) if halt.host != host => {
                // The fault is with the host that has never passed.
                self.halt.take_if(|_| detail.is_new && !detail.is_of_file);
            }
            Some(detail)
                if detail.file != own.standing.file && self.is_file_pending(detail, host) =>
            {
                detail.is_of_file = true;
                self.halt = Some(halt);
            }
            Some(_) | None => {
                self.withdraw_halt(host, view);
                if let Some(moved) = self.halt.as_mut().filter(|moved| moved.host != halt.host) {
                    let heir = self.hosts.get(&moved.host);
                    moved.detail = heir.map(|one| one.standing.to_halt_detail(step.origin.time));
                    self.halt
                        .take_if(|_| heir.is_some_and(|one| one.standing.is_new));
                }
            }
        }
    }

    fn record_failure(
        &mut self,
        step: &RuledStep<'_>,
        facts: &HookFacts,
        own: &mut Registration,
        (phase, reason): (Phase, &str),
    ) {
        let (host, view, is_new) = (step.host, step.view, own.standing.is_new);
        let is_local = step.is_drained
            || is_new
                && self
                    .others(host)
                    .filter_map(|(_, one)| one.good())
                    .any(|good| good.has_values_of(view));
        // A further report of the same failure must not undo a `resume`.
        if !is_local && !own.has_failed_with(view) {
            self.held.retain(|content| *content != view.content);
            // This failure says more about the state than one that another host's success would refute.
            self.halt.take_if(|old| {
                let is_weaker = |one: &HaltDetail| one.is_of_file || one.is_new && !is_new;
                old.view.has_values_of(view)
                    && old.ended.is_none()
                    && old.detail.as_ref().is_some_and(is_weaker)
            });
            let detail = HaltDetail {
                step: facts.failed_step.clone(),
                output: facts.output.clone(),
                suspect_files: self.list_suspect_files(host, &own.standing),
                ..own.standing.to_halt_detail(step.origin.time)
            };
            self.begin_halt(Halt {
                revision: step.revision,
                host: host.to_owned(),
                view: view.clone(),
                reason: reason.to_owned(),
                is_harmless: phase == Phase::Rejected,
                ended: None,
                detail: Some(detail),
            });
        }
        own.enter(phase, view, reason);
        own.standing.is_behind = false;
        own.turn
            .take_if(|_| phase.is_undone() || is_new && phase == Phase::Failed);
        // The first run of a new hook has broken a live service, which must be repaired before the next is touched.
        let is_first_victim = is_new
            && phase == Phase::Failed
            && !own.standing.is_idle
            && self.others(host).all(|(_, one)| one.good().is_none());
        if (phase == Phase::RolledBack || is_first_victim) && !is_local {
            if own.rank == Rank::Normal {
                own.rank = Rank::First;
            }
        } else if is_new {
            // The others would wait for it between its tries.
            own.rank = own.rank.max(Rank::Normal);
        }
    }

    /// Returns whether another host, whose hook has other keys, halts the rollout and can end that halt.
    fn has_halt_of_other_keys(&self, host: &str, own: &Registration) -> bool {
        self.halt.as_ref().is_some_and(|halt| {
            (halt.detail.as_ref()).is_some_and(|detail| detail.keys != own.standing.keys)
                && halt.ended.is_none()
                && halt.host != host
                && self.hosts.contains_key(&halt.host)
        })
    }

    /// Lists the hook files that may have the edit with which a host has just failed. Digests cannot tell, since each
    /// file may have its host's own paths or addresses.
    fn list_suspect_files(&self, host: &str, failed: &HookStanding) -> Vec<String> {
        let earlier = self
            .halt
            .as_ref()
            .filter(|halt| halt.host == host && halt.ended.is_none());
        match earlier.and_then(|halt| halt.detail.as_ref()) {
            // A retry says nothing about the files that were corrected meanwhile.
            Some(detail) if detail.file == failed.file => detail.suspect_files.clone(),
            _ if failed.is_edited() => self.list_edited_files(host),
            Some(_) | None => Vec::new(),
        }
    }

    fn list_edited_files(&self, except: &str) -> Vec<String> {
        let edited = self
            .others(except)
            .filter(|(_, one)| one.standing.is_edited());
        let mut files = Vec::from_iter(edited.filter_map(|(_, one)| one.standing.file.clone()));
        files.sort();
        files.dedup();
        files
    }

    /// Returns whether a host other than `except` has yet to apply the hook file that has failed, or a suspect one.
    fn is_file_pending(&self, detail: &HaltDetail, except: &str) -> bool {
        let mut pending = self
            .others(except)
            .filter(|(_, one)| one.phase != Phase::Applied);
        detail.file.is_some() && pending.any(|(_, one)| detail.covers_file(&one.standing))
    }
}
