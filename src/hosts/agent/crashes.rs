//! Notices the crashes of a service's further units.
//!
//! A crash of the main unit also ends its announcer. Any other unit can be active again before the
//! next health check, so only systemd's record of its last start shows the crash.

use std::time::{Duration, Instant};

use oxetcd_hookfile::schema::site::find_main_unit;

use crate::unit::UnitState;

/// The time for which a site's unit must stay up after a crash. It is shorter than the wait of
/// `apply` for an instance, so that a single crash fails no apply.
pub(crate) const RECOVERY_TIME: Duration = Duration::from_secs(20);

/// A watch on the service units that are listed beside the main unit.
#[derive(Default)]
pub(crate) struct CrashWatch {
    /// Each unit, with its state at the last query.
    units: Vec<(String, Option<UnitState>)>,
    last_crash: Option<Crash>,
}

pub(crate) struct Crash {
    pub(crate) unit: String,
    restarted_at: Instant,
}

impl CrashWatch {
    pub(crate) fn new(listed: &[String]) -> Self {
        let main = find_main_unit(listed);
        let further = listed
            .iter()
            .filter(|unit| unit.ends_with(".service") && Some(unit.as_str()) != main);

        Self {
            units: further.map(|unit| (unit.clone(), None)).collect(),
            last_crash: None,
        }
    }

    /// Queries the units, and returns the last crash unless its unit has recovered.
    pub(crate) async fn poll(&mut self) -> Option<&Crash> {
        for (unit, known) in &mut self.units {
            let Some(state) = UnitState::query(unit).await else {
                continue;
            };

            if known.as_ref().is_some_and(|known| is_crash(known, &state)) {
                let uptime = state.find_uptime_after_crash().unwrap_or_default();
                let now = Instant::now();
                self.last_crash = Some(Crash {
                    unit: unit.clone(),
                    restarted_at: now.checked_sub(uptime).unwrap_or(now),
                });
            }
            *known = Some(state);
        }

        let last_crash = self.last_crash.as_ref();
        last_crash.filter(|crash| crash.restarted_at.elapsed() < RECOVERY_TIME)
    }

    pub(crate) fn forget_crash(&mut self) {
        self.last_crash = None;
    }
}

/// Returns whether systemd has restarted a unit that ran only briefly. A longer run does not count,
/// because many workers exit on purpose after some time, and systemd keeps no exit status.
fn is_crash(earlier: &UnitState, later: &UnitState) -> bool {
    let period = later.find_restart_period(earlier);
    period.is_some_and(|period| period < RECOVERY_TIME)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to_state(active_at_seconds: u64, restarts: u32) -> UnitState {
        let shown = format!(
            "ActiveState=active\nActiveEnterTimestampMonotonic={active_at_seconds}000000\nNRestarts={restarts}"
        );
        UnitState::parse(&shown).expect("a state")
    }

    #[test]
    fn only_an_automatic_restart_after_a_short_run_is_a_crash() {
        let earlier = to_state(100, 1);
        assert!(is_crash(&earlier, &to_state(106, 2)));

        assert!(!is_crash(&earlier, &to_state(100, 1)));
        assert!(!is_crash(&earlier, &to_state(106, 0)));
        assert!(!is_crash(&earlier, &to_state(160, 2)));
    }
}
