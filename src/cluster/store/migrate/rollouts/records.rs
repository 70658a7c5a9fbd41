//! The replicated rollouts and drains. They are outside both keyspaces, and have no TTL.

use imbl::OrdMap;

use super::limits::{RECORDS_MAX, ROLLOUTS_OF_HOST_MAX, check_drain, check_step};
use super::messages::{Cause, Change, Group, Refusal, Request, RolloutStep, Verdict};
use super::{HostAbsence, QueuedReboot, Rollout};

/// All rollouts and drains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Records {
    /// The number of changes, plus one.
    pub(super) revision: u64,
    /// The revision at which a registration was last removed; it stands for those of absent records.
    pub(super) removed: u64,
    /// The revision at which a drain last changed.
    pub(super) drained: u64,
    pub(super) rollouts: OrdMap<Group, Rollout>,
    /// The reason of each drain, by host and cause.
    pub(super) drains: OrdMap<(String, Cause), String>,
    pub(super) absences: OrdMap<String, HostAbsence>,
    pub(super) reboots: OrdMap<String, QueuedReboot>,
}

impl Default for Records {
    fn default() -> Self {
        Self {
            revision: 1,
            removed: 0,
            drained: 0,
            rollouts: OrdMap::new(),
            drains: OrdMap::new(),
            absences: OrdMap::new(),
            reboots: OrdMap::new(),
        }
    }
}

impl Records {
    /// Returns whether any change was applied.
    pub(crate) fn is_used(&self) -> bool {
        self.revision > 1
    }

    /// Carries out a change by the rules of cluster version 4. The revision rises if, and only if, it has an effect.
    pub(crate) fn apply(&mut self, change: &Change) -> Result<Verdict, Refusal> {
        let next = self.revision.saturating_add(1);
        let has_changed = match change {
            Change::Step {
                group,
                host,
                instance,
                request,
                ..
            } => return self.step(group, (host, *instance), request, next),
            Change::Resume { group, seen } => {
                let rollout = self.rollouts.get_mut(group).ok_or(Refusal::Unknown)?;
                rollout.resume(*seen)
            }
            Change::Release { group, host, seen } => {
                let rollout = self.rollouts.get_mut(group);
                let rollout = rollout.filter(|rollout| rollout.hosts.contains_key(host));
                rollout.ok_or(Refusal::Unknown)?.release(host, *seen, next)
            }
            Change::Drain {
                host,
                cause,
                reason,
                seen,
                ..
            } => {
                check_drain(host, reason.as_deref())?;
                if !(self.drained..=self.revision).contains(seen) {
                    return Ok(Verdict::Outdated);
                }
                self.drain((host.clone(), *cause), reason.clone())?;
                // Also without an effect it outdates earlier requests.
                self.drained = next;
                true
            }
            Change::Forget(host) => self.forget(host, next),
            Change::Reboot(_)
            | Change::ReleaseHost { .. }
            | Change::Probe(_)
            | Change::Return { .. }
            | Change::NoteServices { .. } => return Err(Refusal::OldVersion),
        };
        if has_changed {
            self.revision = next;
        }
        Ok(Verdict::Accepted)
    }

    /// Returns whether a host has any record.
    pub(super) fn has_host(&self, host: &str) -> bool {
        self.rollouts_of(host).next().is_some()
            || self.drains.keys().any(|(drained, _)| drained == host)
            || self.absences.contains_key(host)
            || self.reboots.contains_key(host)
    }

    /// Moves the records of a renamed member, with its turns and halts. From cluster version 5 on.
    pub(crate) fn rename(&mut self, old: &str, new: &str) {
        if old == new || !self.has_host(old) {
            return;
        }
        let next = self.revision.saturating_add(1);
        for (group, mut rollout) in self.rollouts.clone() {
            if let Some(mut own) = rollout.hosts.remove(old) {
                own.revision = next;
                rollout.hosts.insert(new.to_owned(), own);
            }
            if let Some(halt) = rollout.halt.as_mut().filter(|halt| halt.host == old) {
                halt.host = new.to_owned();
            }
            self.rollouts.insert(group, rollout);
        }
        for cause in [Cause::Operator, Cause::Reboot] {
            if let Some(reason) = self.drains.remove(&(old.to_owned(), cause)) {
                self.drains.insert((new.to_owned(), cause), reason);
            }
        }
        if let Some(absence) = self.absences.remove(old) {
            self.absences.insert(new.to_owned(), absence);
        }
        if let Some(reboot) = self.reboots.remove(old) {
            self.reboots.insert(new.to_owned(), reboot);
        }
        (self.revision, self.removed, self.drained) = (next, next, next);
    }

    /// Returns the rollouts in which a host is registered.
    pub(super) fn rollouts_of<'a>(
        &'a self,
        host: &'a str,
    ) -> impl Iterator<Item = (&'a Group, &'a Rollout)> {
        let all = self.rollouts.iter();
        all.filter(move |(_, rollout)| rollout.hosts.contains_key(host))
    }

    /// Checks a step against the limits. Returns false if it is outdated.
    pub(super) fn admit_step(
        &self,
        group: &Group,
        host: &str,
        request: &Request,
    ) -> Result<bool, Refusal> {
        check_step(group, host, request)?;
        let rollout = self.rollouts.get(group);
        let known = rollout.and_then(|rollout| Some(rollout.hosts.get(host)?.revision));
        if !(known.unwrap_or(self.removed)..=self.revision).contains(&request.seen) {
            return Ok(false);
        }
        if known.is_none() && request.step != RolloutStep::Leave {
            let total: usize = self.rollouts.values().map(|one| one.hosts.len()).sum();
            if total >= RECORDS_MAX || self.rollouts_of(host).count() >= ROLLOUTS_OF_HOST_MAX {
                return Err(Refusal::TooMany);
            }
        }
        Ok(true)
    }

    fn step(
        &mut self,
        group: &Group,
        (host, instance): (&str, Option<u64>),
        request: &Request,
        next: u64,
    ) -> Result<Verdict, Refusal> {
        if !self.admit_step(group, host, request)? {
            return Ok(Verdict::Outdated);
        }
        if request.step == RolloutStep::Leave {
            if (self.rollouts.get(group)).is_some_and(|one| one.hosts.contains_key(host)) {
                self.unregister(group, host, next);
                self.revision = next;
            }
            return Ok(Verdict::Accepted);
        }
        let is_rebooting = self.drains.contains_key(&(host.to_owned(), Cause::Reboot));
        let rollout = self.rollouts.entry(group.clone()).or_default();
        let obstacle = rollout.step((host, instance), request, is_rebooting, next);
        if (rollout.hosts.get(host)).is_some_and(|own| own.revision == next) {
            self.revision = next;
        }
        Ok(obstacle.map_or(Verdict::Accepted, Verdict::Wait))
    }

    fn drain(&mut self, key: (String, Cause), reason: Option<String>) -> Result<(), Refusal> {
        match reason {
            Some(_) if self.drains.len() >= RECORDS_MAX && !self.drains.contains_key(&key) => {
                return Err(Refusal::TooMany);
            }
            Some(reason) => self.drains.insert(key, reason),
            None => self.drains.remove(&key),
        };
        Ok(())
    }

    /// Returns whether the host had any record.
    fn forget(&mut self, host: &str, next: u64) -> bool {
        let groups = self.rollouts_of(host).map(|(group, _)| group.clone());
        for group in groups.collect::<Vec<_>>() {
            self.unregister(&group, host, next);
        }
        for cause in [Cause::Operator, Cause::Reboot] {
            if self.drains.remove(&(host.to_owned(), cause)).is_some() {
                self.drained = next;
            }
        }
        if self.absences.remove(host).is_some() | self.reboots.remove(host).is_some() {
            self.drained = next;
        }
        self.removed == next || self.drained == next
    }

    fn unregister(&mut self, group: &Group, host: &str, next: u64) {
        if let Some(rollout) = self.rollouts.get_mut(group) {
            rollout.hosts.remove(host);
            // Only its own success could have refuted the failure of a host that has never passed.
            rollout.halt.take_if(|halt| {
                halt.host == host && halt.detail.as_ref().is_some_and(|one| one.is_new)
            });
            rollout.drop_halt_of_replaced_file();
            if rollout.hosts.is_empty() {
                self.rollouts.remove(group);
            }
        }
        self.removed = next;
    }
}
