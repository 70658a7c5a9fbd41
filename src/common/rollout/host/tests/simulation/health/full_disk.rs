//! A change of a service with a primary, while the disk of its balancer is full.
//!
//! Such a balancer works until an instance withdraws. So the cluster grants each turn, and the host must
//! then postpone it. Random faults rarely last long enough for that, so every seed runs this case.

use super::super::seeds::Seeds;
use super::checks::{Promise, Violation};
use super::keys::{Command, Quality};
use super::{Millis, SECOND, STEP, World};

/// The times of a hook's latest turn.
#[derive(Clone, Copy, Default)]
struct TurnTimes {
    is_running: bool,
    began: Millis,
    ended: Millis,
}

impl World {
    /// Returns the first fleet for `seed` that has a primary, and whose hooks withdraw their instances.
    fn for_full_disk(seed: u64) -> Self {
        let seeds = (0..).map(|attempt: u64| seed + (attempt << 32));
        let mut worlds = seeds.filter_map(Self::with_primary);
        let world = worlds.find(|world| world.deployments[0].names_services);
        world.expect("an endless search")
    }

    fn change_beside_full_disk(&mut self) -> Result<(), Violation> {
        self.web_primary.as_mut().expect("a primary").is_steady = true;
        self.repair_faults();
        self.await_completion(None)?;
        self.run_for(self.redundancy_delay() + 30 * SECOND)?;

        self.trace(format_args!("** the disk of the balancer is full"));
        self.balancer.has_full_disk = true;
        let value = self.create_value(Quality::default());
        let key = self.draw_job_key(0);
        self.write_key(0, key, value, Command::ApplyWithUndo);

        let end = self.now + (40 + self.random.below(200)) * SECOND;
        let mut turns = vec![TurnTimes::default(); self.hooks.len()];
        while self.now < end {
            self.run_for(STEP)?;
            self.check_postponed_turns(&mut turns)?;
        }

        self.trace(format_args!("** the balancer has space again"));
        self.balancer.has_full_disk = false;
        self.await_completion(None)
    }

    /// Fails if the primary has a turn, or if a replica begins one too soon after its last.
    fn check_postponed_turns(&self, turns: &mut [TurnTimes]) -> Result<(), Violation> {
        let primary = self.web_primary.as_ref().map(|primary| primary.holder);

        for (id, (hook, times)) in self.hooks.iter().zip(turns).enumerate() {
            let is_running = hook.deployment == 0 && hook.turn.is_some();
            if is_running == std::mem::replace(&mut times.is_running, is_running) {
                continue;
            }
            if !is_running {
                times.ended = self.now;
                continue;
            }

            if hook.instance == primary {
                return Err(Violation {
                    promise: Promise::ChangesPrimaryLast,
                    detail: format!("the primary's hook {id} begins before any replica has passed"),
                });
            }
            if self.now - times.ended < times.ended - times.began {
                return Err(Violation {
                    promise: Promise::PausesAfterPostponement,
                    detail: format!("hook {id} begins again after {} ms", self.now - times.ended),
                });
            }
            times.began = self.now;
        }
        Ok(())
    }
}

#[test]
fn the_primary_waits_while_the_disk_of_the_balancer_is_full() {
    let seeds = Seeds::from_environment();

    for seed in seeds.range() {
        let mut world = World::for_full_disk(seed);
        world.is_traced = seeds.is_traced;

        if let Err(Violation { promise, detail }) = world.change_beside_full_disk() {
            panic!(
                "OXETCD_SEED={seed} breaks {promise:?} at {} ms: {detail}",
                world.now
            );
        }
        assert!(
            world.coverage.contains("postponed turn"),
            "OXETCD_SEED={seed} postpones no turn"
        );
    }
}
