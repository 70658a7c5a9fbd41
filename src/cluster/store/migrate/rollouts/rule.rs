//! The changes of the records from cluster version 5 on, where turns, reboots and drains share one queue.

use super::instances::{ListAnnounced, to_service_keys};
use super::limits::{RECORDS_MAX, check_drain};
use super::messages::{
    Cause, Change, Group, Obstacle, Phase, RebootRequest, Refusal, RolloutStep, StepOrigin,
    StepTrust, Verdict,
};
use super::queue::{OVERTAKEN_MAX, WaiterId};
use super::standing::RuledStep;
use super::{HostAbsence, QueueTicket, QueuedReboot, Rank, Records, Registration, TurnQueue};

impl Records {
    /// Carries out a change, as [`Records::apply`] does below cluster version 5.
    pub(super) fn apply_ruled(
        &mut self,
        change: &Change,
        announced: ListAnnounced<'_>,
    ) -> Result<Verdict, Refusal> {
        let next = self.revision.saturating_add(1);
        match change {
            Change::Step {
                group,
                host,
                instance,
                request,
                origin,
            } => {
                let own = self.registration(host, group);
                if own.is_some_and(|own| own.standing.trust == StepTrust::Proven)
                    && origin.as_ref().is_some_and(|one| !one.trust.is_trusted())
                {
                    return Err(Refusal::Unproven);
                }
                let Some(view) = request.step.view() else {
                    return self.apply(change);
                };
                if !self.admit_step(group, host, request)? {
                    return Ok(Verdict::Outdated);
                }
                // The step was proposed before the version was raised.
                let unknown = StepOrigin::default();
                let step = RuledStep {
                    host,
                    request,
                    view,
                    origin: origin.as_ref().unwrap_or(&unknown),
                    is_drained: self.has_drain(host, Cause::Operator),
                    revision: next,
                };
                return Ok(self.take_step(group, &step, *instance, announced));
            }
            Change::Drain {
                host,
                cause,
                reason,
                services,
                ..
            } => {
                let was_drained = self.has_drain(host, *cause);
                if self.apply(change)? == Verdict::Outdated {
                    return Ok(Verdict::Outdated);
                }
                if was_drained != reason.is_some() {
                    self.follow_drain(host, *cause, services.as_deref());
                }
            }
            Change::Reboot(request) => return self.ask_reboot(request, announced),
            Change::Release { group, host, seen } => {
                self.registration(host, group).ok_or(Refusal::Unknown)?;
                self.release_host(host, Some(group), *seen);
            }
            Change::ReleaseHost { host, seen } => self.release_host(host, None, *seen),
            Change::Probe(group) => {
                self.rollouts.get_mut(group).ok_or(Refusal::Unknown)?.probe = next;
                self.revision = next;
            }
            Change::Return { host, seen } => {
                let is_meant = self
                    .absences
                    .get(host)
                    .is_some_and(|one| one.revision <= *seen);
                if is_meant && self.can_return(host) {
                    self.absences.remove(host);
                    self.revision = next;
                }
            }
            Change::NoteServices { host, services } => {
                if self.lacks_services(host, services) {
                    self.revision = next;
                    self.note_absence(host, Cause::Operator, services);
                }
            }
            Change::Resume { .. } | Change::Forget(_) => return self.apply(change),
        }
        Ok(Verdict::Accepted)
    }

    pub(crate) fn has_drain(&self, host: &str, cause: Cause) -> bool {
        !self.drains.is_empty() && self.drains.contains_key(&(host.to_owned(), cause))
    }

    /// Returns whether a host is not drained, and all its hooks have caught up.
    pub(super) fn can_return(&self, host: &str) -> bool {
        let mut hooks = self.rollouts.values().filter_map(|one| one.hosts.get(host));
        !self.has_drain(host, Cause::Operator)
            && !self.has_drain(host, Cause::Reboot)
            && !hooks.any(|own| own.standing.is_behind)
    }

    /// Returns whether an operator has drained a host, and some of these services are not recorded with that.
    fn lacks_services(&self, host: &str, services: &[String]) -> bool {
        let absence = self.absences.get(host);
        let known = absence.map_or(&[][..], |one| &one.services);
        self.has_drain(host, Cause::Operator)
            && absence.is_none_or(|one| !one.is_released)
            && to_service_keys(&[known, services]) != known
    }

    fn registration(&self, host: &str, group: &Group) -> Option<&Registration> {
        self.rollouts.get(group)?.hosts.get(host)
    }

    fn registration_mut(&mut self, host: &str, group: &Group) -> Option<&mut Registration> {
        self.rollouts.get_mut(group)?.hosts.get_mut(host)
    }

    fn take_step(
        &mut self,
        group: &Group,
        step: &RuledStep<'_>,
        instance: Option<u64>,
        announced: ListAnnounced<'_>,
    ) -> Verdict {
        let host = step.host;
        let rollout = self.rollouts.entry(group.clone()).or_default();
        let (before, halt) = (rollout.hosts.get(host).cloned(), rollout.halt.clone());
        rollout.record_step(step);
        let has_new_halt = rollout.halt != halt;
        let mut admission = None;
        if let RolloutStep::Ask { is_overdue, .. } = step.request.step {
            admission = Some(self.admit((host, Some(group)), is_overdue, announced));
        }
        if let Some(own) = self.registration_mut(host, group) {
            if admission == Some(Verdict::Accepted) {
                if !own.standing.is_idle {
                    own.turn.get_or_insert(step.revision);
                    own.rank = own.rank.min(Rank::Normal);
                }
                own.enter(Phase::Changing, step.view, "");
                own.standing.leave_queue();
                // Each permission is a change, which outdates all earlier requests.
                own.revision = step.revision;
            }
            own.holder = own.turn.and(instance);
            if has_new_halt || before.as_ref() != Some(&*own) {
                own.revision = step.revision;
                self.revision = step.revision;
            }
        }
        admission.unwrap_or(Verdict::Accepted)
    }

    /// Decides whether a waiter may begin. If so, those that it passes age or, if they are absent, lose their places.
    fn admit(
        &mut self,
        (host, group): WaiterId<'_>,
        is_overdue: bool,
        announced: ListAnnounced<'_>,
    ) -> Verdict {
        let queue = TurnQueue::new(self, announced);
        let absent = match queue.find_obstacle(host, group) {
            None => None,
            Some(Obstacle::Precedence { host }) if is_overdue => Some(host),
            Some(obstacle) => return Verdict::Wait(obstacle),
        };
        let passed = queue.list_passed((host, group));
        let behind = absent.as_ref().map(|host| queue.list_behind(host));
        // They may be absent too. Those that are not ask again at once, and keep their places.
        for (host, group) in behind.unwrap_or_default() {
            if let Some(other) = self.registration_mut(&host, &group) {
                other.standing.wanted = None;
            }
        }
        for (host, group, is_ready) in passed {
            let pass = |mut ticket: QueueTicket| {
                ticket.overtaken = match (absent.is_some(), is_ready) {
                    (true, true) => return None,
                    // The host that it waits for may be dead.
                    (true, false) => 0,
                    (false, _) => ticket.overtaken.saturating_add(1).min(OVERTAKEN_MAX),
                };
                Some(ticket)
            };
            if let Some(own) = group.and_then(|group| self.registration_mut(&host, &group)) {
                own.standing.ticket = own.standing.ticket.and_then(pass);
            } else if let Some(reboot) = self.reboots.remove(&host)
                && let Some(ticket) = pass(reboot.ticket)
            {
                self.reboots.insert(host, QueuedReboot { ticket, ..reboot });
            }
        }
        // Otherwise each further host would wait for it again.
        if let Some((absent, group)) = absent.zip(group)
            && let Some(other) = self.registration_mut(&absent, group)
        {
            other.rank = other.rank.max(Rank::Normal);
        }
        Verdict::Accepted
    }

    fn ask_reboot(
        &mut self,
        request: &RebootRequest,
        announced: ListAnnounced<'_>,
    ) -> Result<Verdict, Refusal> {
        let RebootRequest {
            host,
            reason,
            origin,
            ..
        } = request;
        check_drain(host, reason.as_deref())?;
        if !(self.drained..=self.revision).contains(&request.seen) {
            return Ok(Verdict::Outdated);
        }
        let next = self.revision.saturating_add(1);
        let Some(reason) = reason else {
            if self.reboots.remove(host).is_some() {
                (self.revision, self.drained) = (next, next);
            }
            return Ok(Verdict::Accepted);
        };
        if self.has_drain(host, Cause::Reboot) {
            return Ok(Verdict::Accepted);
        }
        if self.reboots.len().max(self.drains.len()) >= RECORDS_MAX {
            return Err(Refusal::TooMany);
        }
        let new = QueueTicket {
            number: next,
            overtaken: 0,
        };
        let is_trusted = origin.trust.is_trusted();
        let queued = QueuedReboot {
            ticket: self.reboots.get(host).map_or(new, |old| old.ticket),
            services: to_service_keys(&[&origin.services]),
            is_trusted,
        };
        if self.reboots.insert(host.clone(), queued.clone()) != Some(queued) {
            self.revision = next;
        }
        let verdict = self.admit((host, None), request.is_overdue, announced);
        if verdict == Verdict::Accepted {
            self.reboots.remove(host);
            self.drains
                .insert((host.clone(), Cause::Reboot), reason.clone());
            (self.revision, self.drained) = (next, next);
            self.follow_drain(host, Cause::Reboot, is_trusted.then_some(&origin.services));
        }
        Ok(verdict)
    }

    /// Updates a host whose drain has just begun or ended. `services` is none if the caller does not count.
    fn follow_drain(&mut self, host: &str, cause: Cause, services: Option<&[String]>) {
        let (is_drained, revision) = (self.has_drain(host, cause), self.revision);
        let is_released = self.absences.get(host).is_some_and(|one| one.is_released);
        // A reboot does not undo the release of a host that is down for long.
        if cause == Cause::Reboot
            && is_released
            && (!is_drained || self.has_drain(host, Cause::Operator))
        {
            return;
        }
        let mut services = services.map(<[String]>::to_vec);
        if cause == Cause::Operator {
            let services = services.get_or_insert_default();
            self.change_hooks(host, None, &mut |own| {
                if own.standing.trust.is_trusted() {
                    services.extend_from_slice(&own.standing.services);
                    own.standing.is_behind = !is_drained;
                }
                (own.turn, own.holder, own.revision) = (None, None, revision);
            });
        }
        if let Some(services) = services {
            self.note_absence(host, cause, &services);
        }
    }

    fn note_absence(&mut self, host: &str, cause: Cause, services: &[String]) {
        let known = self.absences.get(host).map_or(&[][..], |one| &one.services);
        let absence = HostAbsence {
            revision: self.revision,
            cause,
            services: to_service_keys(&[known, services]),
            is_released: false,
        };
        self.absences.insert(host.to_owned(), absence);
    }

    /// Ends what a host holds up since `seen` or earlier: in one rollout or in all, and by a drain or a reboot.
    fn release_host(&mut self, host: &str, only: Option<&Group>, seen: u64) {
        let (next, mut has_changed) = (self.revision.saturating_add(1), false);
        self.change_hooks(host, only, &mut |own| {
            let is_broken = own.phase.is_failure() && !own.phase.is_undone();
            let holds_up = own.rank == Rank::First
                || own.standing.is_behind
                || own.rank != Rank::Last && (is_broken || own.standing.ticket.is_some());
            let since = own.turn.or(holds_up.then_some(own.revision));
            if since.is_some_and(|since| since <= seen) {
                if own.phase == Phase::Applied && own.turn.is_some() {
                    own.phase = Phase::Waiting;
                }
                (own.turn, own.holder, own.rank, own.revision) = (None, None, Rank::Last, next);
                own.standing.leave_queue();
                (own.standing.is_behind, has_changed) = (false, true);
            }
        });
        let absence = self.absences.get_mut(host);
        if let Some(absence) = absence.filter(|one| one.revision <= seen && !one.is_released) {
            (absence.is_released, has_changed) = (true, true);
        }
        if self.reboots.remove(host).is_some() || has_changed {
            self.revision = next;
        }
    }

    fn change_hooks(
        &mut self,
        host: &str,
        only: Option<&Group>,
        change: &mut dyn FnMut(&mut Registration),
    ) {
        let groups = self.rollouts_of(host).map(|(group, _)| group.clone());
        for group in Vec::from_iter(groups.filter(|one| only.is_none_or(|only| only == one))) {
            if let Some(own) = self.registration_mut(host, &group) {
                change(own);
            }
        }
    }
}
