//! The cluster's side, reboots and drains, and the check of the rule.

use super::*;

impl Fleet {
    pub(super) fn deliver(
        &mut self,
        number: usize,
        action: Option<u64>,
        request: Request,
    ) -> Result<(), String> {
        let FleetHook { host, rollout, .. } = self.hooks[number];
        let (group, before) = (self.rollouts[rollout].group.clone(), self.records.revision);
        let is_ask = matches!(request.step, RolloutStep::Ask { .. });
        let is_broken = self.hooks[number].is_new && self.hooks[number].is_down;
        let is_working = !is_broken
            && matches!(
                request.step,
                RolloutStep::Ask {
                    condition: Condition::Working,
                    ..
                }
            );
        self.coverage
            .extend(matches!(request.step, RolloutStep::Unable { .. }).then_some("full disk"));
        self.coverage.extend(
            matches!(
                request.step,
                RolloutStep::Ask {
                    is_overdue: true,
                    ..
                }
            )
            .then_some("overdue"),
        );
        let origin = Some(self.origin(host));
        let mut verdict = self.apply(&Change::Step {
            group,
            host: name(host),
            instance: None,
            request,
            origin,
        })?;
        if verdict != Verdict::Outdated {
            self.hooks[number].is_granted = false;
        }
        if is_ask && verdict == Verdict::Accepted {
            self.check_permission(host, Some(rollout), is_working)?;
            self.hooks[number].is_granted = true;
        }
        let revision = self.records.revision;
        // Like a member, which learns from the log only whether a change was accepted.
        if verdict != Verdict::Accepted && revision != before {
            verdict = Verdict::Outdated;
        }
        let queue_status = (verdict != Verdict::Outdated)
            .then(|| self.serve_watches(Some(number)))
            .flatten();
        if let Some(action) = action {
            let response = Finished::Send(Ok(Response {
                revision,
                verdict,
                queue_status,
                blocker: None,
            }));
            self.schedule(5, FleetEvent::Continue(number, action, response));
        }
        Ok(())
    }

    /// Wakes the hooks whose queue status differs, and returns the queue status for one that has sent a step. As at a member, a waiter
    /// hears only later that another goes first.
    pub(super) fn serve_watches(&mut self, sender: Option<usize>) -> Option<QueueStatus> {
        let (announced, now) = (|_: &str| self.list_announced(), self.instant());
        let queue = TurnQueue::new(&self.records, &announced);
        let read = |hook: &FleetHook| {
            queue.queue_status(&name(hook.host), Some(&self.rollouts[hook.rollout].group))
        };
        let own = sender.map(|number| read(&self.hooks[number]));
        let woken = Vec::from_iter(self.hooks.iter().enumerate().filter_map(|(number, hook)| {
            let known = hook
                .machine
                .as_ref()?
                .queue_status()
                .filter(|_| hook.is_asleep)?;
            let queue_status =
                (sender.is_none() || known.place != QueuePlace::Absent).then(|| read(hook))?;
            let is_early = sender.is_some() && queue_status.place == QueuePlace::Preceded;
            (queue_status.differs_from(known) && !is_early).then_some((number, queue_status))
        }));
        for (number, queue_status) in woken {
            self.hooks[number].machine.as_mut()?.hear(queue_status, now);
            self.wake(number);
        }
        own
    }

    pub(super) fn toggle_drain(&mut self, host: usize) -> Result<(), String> {
        let own = &mut self.hosts[host];
        (own.is_drained, own.is_resuming) = (!own.is_drained, own.is_drained);
        own.starts_until = own.starts_until.max(self.now + 1500);
        for hook in self.hooks.iter_mut().filter(|hook| hook.host == host) {
            hook.is_granted = false;
        }
        self.drain(host, Cause::Operator, self.hosts[host].is_drained)
    }

    /// Takes the next step of a host's reboot, and of its return.
    pub(super) fn advance_host(&mut self, host: usize) -> Result<(), String> {
        let own = &self.hosts[host];
        match own.reboot {
            RebootStage::Wanted
                if (0..HOSTS).filter(|one| self.is_rebooting(*one)).count() < self.reboots_max =>
            {
                self.ask_reboot(host)?
            }
            RebootStage::Down if own.starts_until <= self.now => {
                let own = &mut self.hosts[host];
                (own.reboot, own.starts_until) = (RebootStage::Returning, self.now + 1500);
                self.drain(host, Cause::Reboot, false)?;
            }
            RebootStage::Returning if own.is_drained || self.is_announced(host) => {
                self.hosts[host].reboot = RebootStage::None
            }
            RebootStage::None
            | RebootStage::Wanted
            | RebootStage::Down
            | RebootStage::Returning => {}
        }
        let is_back = self.is_announced(host) && !self.is_rebooting(host);
        if !self.records.absences.is_empty() && (is_back || self.bug == Some(FleetBug::EarlyReturn))
        {
            self.apply(&Change::Return {
                host: name(host),
                seen: self.records.revision,
            })?;
            self.hosts[host].is_resuming &= self.records.absences.contains_key(&name(host));
        }
        Ok(())
    }

    fn ask_reboot(&mut self, host: usize) -> Result<(), String> {
        let request = RebootRequest {
            host: name(host),
            reason: Some(String::new()),
            seen: self.records.revision,
            is_overdue: self.hosts[host].preceded >= 30,
            origin: self.origin(host),
        };
        let preceded = std::mem::take(&mut self.hosts[host].preceded);
        if self.bug == Some(FleetBug::HastyReboot) {
            self.drain(host, Cause::Reboot, true)?;
        } else if let Verdict::Wait(obstacle) = self.apply(&Change::Reboot(request))? {
            self.coverage.insert("reboot waits");
            if matches!(obstacle, Obstacle::Precedence { .. }) {
                self.hosts[host].preceded = preceded + 1;
            }
            return Ok(());
        }
        if !self.hosts[host].is_drained {
            self.check_permission(host, None, true)?;
        }
        (self.hosts[host].reboot, self.hosts[host].starts_until) =
            (RebootStage::Down, self.now + 2000);
        for hook in 0..self.hooks.len() {
            if self.hooks[hook].host == host {
                self.kill(hook, 1500);
            }
        }
        Ok(())
    }

    /// Fails if the rule forbids a turn or, without a rollout, a reboot.
    fn check_permission(
        &mut self,
        host: usize,
        rollout: Option<usize>,
        is_working: bool,
    ) -> Result<(), String> {
        let at_once = rollout.map_or(1, |one| self.rollouts[one].at_once as usize);
        let granted = || self.hooks.iter().filter(|one| one.is_granted);
        if granted().filter(|one| Some(one.rollout) == rollout).count() >= at_once
            || granted().any(|one| one.host == host)
            || self.hosts[host].is_drained
        {
            return Err(format!("a turn too many, on {host}"));
        }
        // The cluster may not have heard yet that a failed host has recovered.
        let mut reported = self
            .records
            .rollouts
            .values()
            .filter_map(|one| one.hosts.get(&name(host)));
        if !is_working || reported.any(|own| own.phase == Phase::Failed) {
            self.coverage.insert("broken host");
            return Ok(());
        }
        let has_hook = |host, rollout| {
            self.hooks
                .iter()
                .any(|one| (one.host, one.rollout) == (host, rollout))
        };
        let is_returning = |host: usize| {
            let own = &self.hosts[host];
            own.reboot == RebootStage::Returning
                || own.is_resuming && own.reboot != RebootStage::Down
        };
        // A change that was granted before a drain has no turn any more.
        let has_turn = |host: usize| {
            let is_void = self.hosts[host].is_drained || self.hosts[host].is_resuming;
            self.hooks.iter().any(|one| {
                one.host == host && (one.is_granted || one.is_down && !one.is_new && !is_void)
            })
        };
        let is_out = |other: usize| {
            let is_away = self.hosts[other].reboot == RebootStage::Down
                || is_returning(other) && !is_returning(host);
            has_turn(other) || is_away && !self.hosts[other].is_drained
        };
        let others = || (0..HOSTS).filter(|other| *other != host);
        if let Some(rollout) = rollout {
            if others()
                .filter(|one| has_hook(*one, rollout) && is_out(*one))
                .count()
                >= at_once
            {
                return Err(format!("no room for a turn of {host} in {rollout}"));
            }
        } else if others().any(|other| {
            has_turn(other)
                && (0..self.rollouts.len()).any(|one| has_hook(host, one) && has_hook(other, one))
        }) {
            return Err(format!("no room to reboot {host}"));
        }
        // Such a host gives its turn back between its tries.
        let has_failed_first_run = |host| {
            (self.hooks.iter())
                .any(|one| one.host == host && one.is_new && one.is_down && !one.is_granted)
        };
        let peers = || others().filter(|one| self.hosts[*one].service == self.hosts[host].service);
        if self.is_announced(host)
            && peers().any(|one| !has_failed_first_run(one))
            && peers().all(|one| is_out(one) || !self.is_announced(one))
        {
            return Err(format!("the last instance goes out, on {host}"));
        }
        Ok(())
    }

    fn apply(&mut self, change: &Change) -> Result<Verdict, String> {
        let mut records = std::mem::take(&mut self.records);
        let verdict = records.apply_ruled(change, &|_| self.list_announced());
        self.records = records;
        if self.is_traced {
            println!("{} {change:?}: {verdict:?}", self.now);
        }
        if let Ok(Verdict::Wait(obstacle)) = &verdict {
            self.coverage.insert(match obstacle {
                Obstacle::Halted { .. } | Obstacle::Recursive { .. } => "halted",
                Obstacle::Busy { .. } => "busy",
                Obstacle::Precedence { .. } => "preceded",
                Obstacle::Rebooting => "rebooting",
                Obstacle::Out { .. } => "out",
                Obstacle::LastInstance { .. } => "last instance",
                Obstacle::Drained => "drained",
            });
        }
        verdict.map_err(|refusal| refusal.to_string())
    }

    fn drain(&mut self, host: usize, cause: Cause, begins: bool) -> Result<(), String> {
        let (reason, seen) = (begins.then(String::new), self.records.revision);
        let services = Some(vec![self.key(host)]);
        self.apply(&Change::Drain {
            host: name(host),
            cause,
            reason,
            seen,
            services,
        })
        .map(drop)
    }

    fn origin(&self, host: usize) -> StepOrigin {
        let key = (self.bug != Some(FleetBug::UnknownServices)).then(|| self.key(host));
        StepOrigin {
            time: self.now / 1000,
            trust: StepTrust::Proven,
            services: Vec::from_iter(key),
        }
    }

    fn key(&self, host: usize) -> String {
        format!("services/{}/{host}", self.hosts[host].service)
    }

    fn list_announced(&self) -> Vec<String> {
        (0..HOSTS)
            .filter(|host| self.is_announced(*host))
            .map(|host| self.key(host))
            .collect()
    }

    fn is_announced(&self, host: usize) -> bool {
        let own = &self.hosts[host];
        !own.is_drained
            && own.reboot != RebootStage::Down
            && own.starts_until <= self.now
            && !self.hooks.iter().any(|one| one.host == host && one.is_down)
    }

    fn is_rebooting(&self, host: usize) -> bool {
        matches!(
            self.hosts[host].reboot,
            RebootStage::Down | RebootStage::Returning
        )
    }
}
