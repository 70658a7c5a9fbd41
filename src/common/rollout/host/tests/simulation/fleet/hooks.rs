//! The processes of the hooks: each carries out the actions of its machine.

use super::*;

impl Fleet {
    pub(super) fn start_hook(&mut self, number: usize) {
        let hook = &mut self.hooks[number];
        let options = Options {
            at_once: Some(self.rollouts[hook.rollout].at_once),
            recursive: true,
        };
        // As the real hook, if no command is pending.
        if matches!(hook.progress, Progress::Changing(_)) && !hook.is_down {
            hook.progress = Progress::Settled;
        }
        hook.machine = Some(Machine::new(options, hook.progress.clone()));
        hook.has_new_keys = true;
        self.finish_after(number, 0, Finished::Sleep);
    }

    pub(super) fn kill(&mut self, number: usize, downtime: u64) {
        let hook = &mut self.hooks[number];
        if hook.machine.take().is_some() {
            (hook.action, hook.is_asleep) = (hook.action + 1, false);
            self.schedule(downtime, FleetEvent::Start(number));
        }
    }

    pub(super) fn wake(&mut self, number: usize) {
        if std::mem::take(&mut self.hooks[number].is_asleep) {
            self.finish_after(number, 5, Finished::Sleep);
        }
    }

    /// Gives a hook the result of its action, and starts the next.
    pub(super) fn resume(
        &mut self,
        number: usize,
        action: u64,
        finished: Finished,
    ) -> Result<(), String> {
        if self.hooks[number].action != action {
            return Ok(());
        }
        if self.happens(15, "crash") {
            self.kill(number, 1000);
            return Ok(());
        }
        let is_unlucky =
            matches!(finished, Finished::RollBack) && self.happens(300, "failed rollback");
        let now = self.instant();
        let hook = &mut self.hooks[number];
        let machine = hook.machine.as_mut().expect("running");
        (hook.action, hook.is_asleep) = (action + 1, false);
        match finished {
            Finished::Sleep => {}
            Finished::Save(_) if self.hosts[hook.host].full_until > self.now => {
                machine.saved(Err("no space"), now)
            }
            Finished::Save(progress) => {
                hook.progress = progress;
                machine.saved(Ok::<(), &str>(()), now);
            }
            Finished::Send(response) => machine.responded(response, now),
            Finished::Apply(value) if value % 10 == 0 => {
                (hook.good, hook.is_down, hook.is_new) = (value, false, false);
                machine.applied(TrialOutcome::Passed, now);
            }
            Finished::Apply(_) => machine.applied(TrialOutcome::Failed("verify".to_owned()), now),
            Finished::RollBack => {
                (hook.is_down, hook.has_new_keys) = (is_unlucky, true);
                machine.rolled_back(if is_unlucky { Err("bad luck") } else { Ok(()) }, now);
            }
        }
        self.act(number)
    }

    fn act(&mut self, number: usize) -> Result<(), String> {
        let (now, duration) = (self.instant(), 100 + self.random.below(500));
        let hook = &mut self.hooks[number];
        let (machine, rollout) = (
            hook.machine.as_mut().expect("running"),
            &self.rollouts[hook.rollout],
        );
        if std::mem::take(&mut hook.has_new_keys) {
            hook.target = rollout.value;
            let facts = HookFacts {
                has_never_passed: hook.is_new,
                ..HookFacts::default()
            };
            machine.describe(facts, now);
            machine.observe(Target {
                view: view(rollout.index, &rollout.value.to_string()),
                is_current: hook.files == rollout.value && !hook.is_down && !hook.is_new,
                is_new: false,
                can_roll_back: rollout.rolls_back,
            });
        }
        match machine.next(now) {
            Action::Wait(until) => {
                hook.is_asleep = true;
                if let Some(until) = until {
                    let delay = u64::try_from((until - now).as_millis()).expect("short");
                    self.finish_after(number, delay, Finished::Sleep);
                }
            }
            Action::Save(progress) => self.finish_after(number, 10, Finished::Save(progress)),
            Action::Send(request) => {
                let (action, request) = (hook.action, Box::new(request));
                if self.happens(50, "late duplicate") {
                    self.schedule(
                        10 * duration,
                        FleetEvent::Deliver(number, None, request.clone()),
                    );
                }
                let is_lost = self.happens(30, "lost response");
                self.schedule(
                    5,
                    FleetEvent::Deliver(number, (!is_lost).then_some(action), request),
                );
                if is_lost {
                    self.finish_after(number, TIMEOUT, Finished::Send(Err("timeout".to_owned())));
                }
            }
            Action::Apply => {
                let (value, skips_hold) = (
                    hook.target,
                    machine
                        .queue_status()
                        .is_some_and(|queue_status| queue_status.skips_hold),
                );
                if skips_hold && value % 10 == DIES_LATE {
                    return Err(format!("{value} is not held, and dies after its turn"));
                }
                (hook.files, hook.is_down) = (value, true);
                self.attempts.insert((value, number));
                self.coverage.extend(skips_hold.then_some("no hold"));
                let hold = if skips_hold || value % 10 == BREAKS {
                    0
                } else {
                    1000
                };
                self.finish_after(number, duration + hold, Finished::Apply(value));
            }
            Action::RollBack => {
                hook.files = hook.good;
                self.finish_after(number, duration, Finished::RollBack);
            }
        }
        Ok(())
    }

    fn finish_after(&mut self, hook: usize, delay: u64, finished: Finished) {
        self.schedule(
            delay,
            FleetEvent::Continue(hook, self.hooks[hook].action, finished),
        );
    }
}
