//! The process of a hook: it carries out the actions of its machine.

use super::*;

impl World {
    /// Gives a process the result of its action, and starts the next. It may crash before and after each effect.
    pub(super) fn resume(
        &mut self,
        number: usize,
        ticket: u64,
        finished: Finished,
    ) -> Result<(), String> {
        let host = &mut self.hosts[number];
        if host.ticket != ticket || host.machine.is_none() {
            return Ok(());
        }
        if host.paused_until > self.now {
            self.coverage.insert("pause");
            let delay = host.paused_until - self.now;
            self.finish_after(number, delay, finished);
            return Ok(());
        }
        (host.ticket, host.is_asleep) = (ticket + 1, false);
        let (chance, [before, after]) = match finished {
            Finished::Sleep => (0, ["", ""]),
            Finished::Save(_) => (40, ["crash before a save", "crash after a save"]),
            Finished::Send(_) => (8, ["crash in a request", "crash after a request"]),
            Finished::Apply(_) => (60, ["crash in a change", "crash after a change"]),
            Finished::RollBack => (100, ["crash in a rollback", "crash after a rollback"]),
        };
        if !self.happens(chance, before) {
            self.complete(number, finished);
            if !self.happens(chance, after) {
                return self.act(number);
            }
        }
        self.crash(number);
        Ok(())
    }

    fn complete(&mut self, number: usize, finished: Finished) {
        let is_unlucky = match finished {
            Finished::Sleep | Finished::Send(_) => false,
            Finished::Save(_) => self.happens(30, "full disk"),
            Finished::Apply(_) => self.happens(60, "failure of a good value"),
            Finished::RollBack => self.happens(350, "failed rollback"),
        };
        let luck = if is_unlucky {
            Err("bad luck".to_owned())
        } else {
            Ok(())
        };
        let now = self.start + Duration::from_millis(self.now);
        let host = &mut self.hosts[number];
        let machine = host.machine.as_mut().expect("running");
        match finished {
            Finished::Sleep => {}
            Finished::Save(progress) => {
                // A write that fails may have reached the disk.
                if !is_unlucky || self.random.permille(300) {
                    host.progress = progress;
                }
                host.is_new &= host.good.is_none() || host.progress != Progress::Settled;
                machine.saved(luck, now);
            }
            Finished::Send(response) => machine.responded(response, now),
            Finished::Apply(value) if value % 10 == FAILS_CHECK => {
                machine.applied(TrialOutcome::Untouched("check".to_owned()), now);
            }
            Finished::Apply(value) if value % 10 == BREAKS || is_unlucky => {
                if self.proven.contains(&value) {
                    (host.is_faulty, host.has_lasting_fault) = (true, true);
                }
                machine.applied(TrialOutcome::Failed("verify".to_owned()), now);
            }
            Finished::Apply(value) => {
                (host.good, host.is_down) = (Some(value), false);
                (host.is_faulty, host.has_lasting_fault) = (false, false);
                self.proven.insert(value);
                machine.applied(TrialOutcome::Passed, now);
            }
            Finished::RollBack => {
                host.is_down = is_unlucky;
                host.has_lasting_fault &= host.is_down;
                machine.rolled_back(luck, now);
            }
        }
    }

    fn act(&mut self, number: usize) -> Result<(), String> {
        let now = self.start + Duration::from_millis(self.now);
        let host = &mut self.hosts[number];
        let machine = host.machine.as_mut().expect("running");
        if std::mem::take(&mut host.has_queue_status) {
            host.position = self.history.len() - 1;
            let (index, value) = self.history[host.position];
            let facts = HookFacts {
                has_never_passed: host.good.is_none(),
                ..HookFacts::default()
            };
            machine.describe(facts, now);
            machine.observe(Target {
                // Other keys have changed too.
                view: view(index + self.random.below(10), &value.to_string()),
                is_current: host.files == Some(value),
                is_new: host.files.is_none(),
                can_roll_back: host.rolls_back && host.good.is_some(),
                keeps_first_files: false,
            });
        }
        let (value, duration) = (self.history[host.position].1, 100 + self.random.below(900));
        match machine.next(now) {
            Action::Wait(until) => {
                host.is_asleep = true;
                if let Some(until) = until {
                    let delay = u64::try_from((until - now).as_millis()).expect("short");
                    self.finish_after(number, delay, Finished::Sleep);
                }
            }
            Action::Save(progress) => self.finish_after(number, 10, Finished::Save(progress)),
            Action::Send(request) => {
                let (group, waiter) = (group(), Some((number, host.ticket)));
                let host = name(number);
                self.transmit(
                    Change::Step {
                        group,
                        host,
                        instance: None,
                        origin: Some(StepOrigin {
                            trust: StepTrust::Open,
                            ..StepOrigin::default()
                        }),
                        request,
                    },
                    waiter,
                );
                self.finish_after(number, TIMEOUT, Finished::Send(Err("timeout".to_owned())));
            }
            Action::Apply => {
                *self.attempts.entry((value, number)).or_default() += 1;
                host.was_broken = host.has_lasting_fault;
                if value % 10 != FAILS_CHECK {
                    (host.files, host.is_down) = (Some(value), true);
                }
                self.finish_after(number, duration, Finished::Apply(value));
                return self.check_limit();
            }
            Action::RollBack => {
                (host.files, host.is_down) = (host.good, true);
                self.finish_after(number, duration, Finished::RollBack);
                return self.check_limit();
            }
        }
        Ok(())
    }

    /// Fails if too many hosts are changing or broken. Those that have never served, and those released, do not count.
    fn check_limit(&self) -> Result<(), String> {
        let counts = |number: &usize| {
            let is_released = self.records.is_released(&name(*number), &group()) == Some(true);
            let host = &self.hosts[*number];
            host.is_down && !host.is_new && !host.is_faulty && !is_released
        };
        let down: Vec<usize> = (0..self.hosts.len()).filter(counts).collect();
        if down.len() > self.at_once && !self.is_unbounded {
            return Err(format!("too many hosts are down: {down:?}"));
        }
        Ok(())
    }
}
