//! The way of a request through the network and the cluster, and the check of each grant against the halt.

use super::replica::Proposal;
use super::*;
use crate::coordinator::{HookReports, Observations};
use crate::tests::key_log::KeyLog;

impl World {
    /// Sends a request, which may be late, lost or duplicated.
    pub(super) fn transmit(&mut self, change: Change, waiter: Option<(usize, u64)>) {
        if self.happens(100, "duplicate") {
            let delay = self.random.below(6000);
            self.schedule(delay, Event::Deliver(change.clone(), None));
        }
        let limit = if self.happens(40, "late request") {
            6000
        } else {
            20
        };
        let delay = self.random.below(limit);
        if !self.happens(20, "lost request") {
            self.schedule(delay, Event::Deliver(change, waiter));
        }
    }

    pub(super) fn deliver(
        &mut self,
        mut change: Change,
        waiter: Option<(usize, u64)>,
    ) -> Result<(), String> {
        if self.now < self.quorum_at {
            // An entry that is in a log can be committed by the next leader.
            if self.happens(300, "lost quorum") {
                self.schedule(self.quorum_at - self.now, Event::Deliver(change, None));
            }
            return Ok(());
        }

        if let (Some(Bug::Unfenced), Change::Step { request, .. }) = (self.bug, &mut change) {
            request.seen = self.records.revision();
        }
        let reports_failure = |number: &usize| {
            matches!(&change, Change::Step { host, request, .. }
            if *host == name(*number) && matches!(request.step, RolloutStep::Failed { .. }))
        };
        let failed = (0..self.hosts.len()).find(reports_failure);
        let ends_change = failed
            .and_then(|host| self.record(host))
            .is_some_and(|own| own.phase == Phase::Changing);

        let mut response = match self.decide(Some(&FleetRequest::Change(Box::new(change.clone()))))
        {
            Ok(response) => response,
            Err(Refusal::Unknown) => return Ok(()),
            Err(refusal) => return Err(refusal.to_string()),
        };
        if response.verdict == Verdict::Accepted {
            let must_halt = ends_change && failed.is_some_and(|host| !self.may_blame_host(host));
            self.check_halt(&change, must_halt)?;
        }

        if let Some((host, ticket)) = waiter
            && !self.happens(50, "lost response")
        {
            if response.verdict != Verdict::Outdated {
                response.queue_status = Some(
                    self.records
                        .view(&|_| Vec::new())
                        .queue_status(&name(host), &group()),
                );
            }
            self.schedule(
                5,
                Event::Continue(host, ticket, Finished::Send(Ok(response))),
            );
        }
        Ok(())
    }

    /// Lets the leader decide on its timer, and wakes the hosts whose queue status differs.
    pub(super) fn tick(&mut self) {
        self.schedule(500, Event::Tick);
        if self.now < self.quorum_at {
            return;
        }
        self.decide(None).expect("a tick is never refused");

        let records = self.records.clone();
        let member = records.view(&|_| Vec::new());
        for number in 0..self.hosts.len() {
            let host = &mut self.hosts[number];
            let queue_status = member.queue_status(&name(number), &group());
            if host.is_asleep
                && let Some(machine) = &mut host.machine
                && machine
                    .queue_status()
                    .is_some_and(|known| queue_status.differs_from(known))
            {
                machine.hear(queue_status, self.start + Duration::from_millis(self.now));
                self.finish_after(number, 0, Finished::Sleep);
            }
        }
    }

    fn decide(&mut self, request: Option<&FleetRequest>) -> Result<Response, Refusal> {
        let observed = Observations {
            now: Duration::from_millis(self.now),
            unix_time: self.now / 1000,
            hosts: &BTreeMap::new(),
            voters: &[],
            list_announcements: &|_| Vec::new(),
            find_failing_follower: &|_| None,
            history: &KeyLog::default(),
            hook_reports: &HookReports::default(),
            holds_reboot_lock: &|_| false,
        };

        let Proposal {
            response, replica, ..
        } = self
            .records
            .decide(&mut self.coordinator, &observed, request)?;
        if let Some(replica) = replica {
            self.records = replica;
        }
        Ok(response)
    }

    /// Returns whether a host's failure with the current value need not halt it, because that value has worked before.
    /// Nor is a value blamed for a host that was already down by its own fault.
    fn may_blame_host(&self, host: usize) -> bool {
        let has_worked = self
            .history
            .last()
            .is_some_and(|(_, value)| self.proven.contains(value));
        has_worked || self.hosts[host].was_broken
    }

    /// Fails if a host may begin the current value for the first time, although that has broken another.
    fn check_halt(&mut self, accepted: &Change, must_halt: bool) -> Result<(), String> {
        let Change::Step { host, request, .. } = accepted else {
            self.halted = self
                .halted
                .filter(|_| !matches!(accepted, Change::Resume { .. }));
            return Ok(());
        };
        let last = self.history.len() - 1;
        let (index, value) = self.history[last];
        let is_current = request.step.view().is_some_and(|view| view.index >= index);
        let has_tried = self
            .attempts
            .keys()
            .any(|(old, one)| *old == value && name(*one) == *host);
        match request.step {
            RolloutStep::Applied { .. } if has_tried => self.halted = None,
            RolloutStep::Failed { .. } if is_current && must_halt => self.halted = Some(last),
            // A host that a crash has interrupted, and that cannot roll back, finishes its change.
            RolloutStep::Ask {
                is_retry: false, ..
            } if is_current && self.halted == Some(last) && !has_tried => {
                return Err(format!("{host} may begin the halted value {value}"));
            }
            RolloutStep::Applied { .. }
            | RolloutStep::Failed { .. }
            | RolloutStep::Ask { .. }
            | RolloutStep::Unable { .. }
            | RolloutStep::Leave => {}
        }
        Ok(())
    }
}
