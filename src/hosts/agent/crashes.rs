//! Notices the crashes of a service's further units.
//!
//! A crash of the main unit also ends its announcer. Any other unit can be active again before the
//! next health check, so only systemd's record of its last start shows the crash.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use oxetcd_fleet::rollout::Baseline;
use oxetcd_hookfile::schema::site::find_main_unit;

use crate::unit::UnitState;

/// The time for which a site's unit must stay up after a crash. It is shorter than the wait of
/// `apply` for an instance, so that a single crash fails no apply.
const RECOVERY_TIME: Duration = Duration::from_secs(20);

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A watch on the service units that are listed beside the main unit.
pub(crate) struct CrashWatch {
    /// Each unit, with its state at the last query.
    units: Vec<(String, Option<UnitState>)>,
    last_crash: Option<Crash>,
}

pub(crate) struct Crash {
    pub(crate) unit: String,
    restarted_at: Instant,
    /// The first restart of the series, in which no run has lasted for `RECOVERY_TIME`.
    first_restarted_at: Instant,
}

impl Crash {
    fn new(unit: &str, restarted_at: Instant, previous: Option<&Self>) -> Self {
        let series = previous.filter(|previous| !previous.has_recovered_at(restarted_at));
        Self {
            unit: unit.to_owned(),
            restarted_at,
            first_restarted_at: series.map_or(restarted_at, |series| series.first_restarted_at),
        }
    }

    fn has_recovered_at(&self, time: Instant) -> bool {
        time - self.restarted_at >= RECOVERY_TIME
    }

    /// Returns whether the crashes have gone on for longer than the restart of a database explains.
    pub(crate) fn is_loop(&self) -> bool {
        self.restarted_at - self.first_restarted_at >= RECOVERY_TIME
    }

    pub(crate) fn describe(&self) -> String {
        format!(
            "{} is not active for more than a few seconds: it ends, and systemd restarts it",
            self.unit
        )
    }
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
                let restarted_at = now.checked_sub(uptime).unwrap_or(now);
                self.last_crash = Some(Crash::new(unit, restarted_at, self.last_crash.as_ref()));
            }

            // A requested start ends the series, because it may follow a repair.
            let last_crash = self.last_crash.as_ref();
            if state.restarts == 0 && last_crash.is_some_and(|crash| crash.unit == *unit) {
                self.last_crash = None;
            }
            *known = Some(state);
        }

        let last_crash = self.last_crash.as_ref();
        last_crash.filter(|crash| !crash.has_recovered_at(Instant::now()))
    }

    pub(crate) fn forget_crash(&mut self) {
        self.last_crash = None;
    }

    /// Lists the units with their states at the last query.
    pub(crate) fn list_states(&self) -> impl Iterator<Item = (&str, &UnitState)> {
        let units = self.units.iter();
        units.filter_map(|(unit, state)| Some((unit.as_str(), state.as_ref()?)))
    }
}

/// Returns whether systemd has restarted a unit by itself within the last `RECOVERY_TIME`.
pub(crate) fn is_recovering(state: &UnitState) -> bool {
    let uptime = state.find_uptime_after_crash();
    uptime.is_some_and(|uptime| uptime < RECOVERY_TIME)
}

/// Counts the automatic restarts in a row of `units`. systemd's counter also includes old restarts,
/// so this watches a unit that has just crashed until it recovers or crashes again.
pub(crate) async fn count_restarts(units: &[String]) -> u32 {
    let deadline = Instant::now() + RECOVERY_TIME;
    let mut restarts = 0;

    for unit in units {
        let mut first_count = None;
        while Instant::now() < deadline
            && let Some(state) = UnitState::query(unit).await
            && (state.is_restarting() || is_recovering(&state) && !state.is_stopped())
        {
            let count = state.count_exits();
            if count > *first_count.get_or_insert(count) {
                return Baseline::CRASH_LOOP;
            }
            restarts = 1;
            sleep(POLL_INTERVAL).await;
        }
    }
    restarts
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

    #[test]
    fn only_a_lasting_series_of_crashes_is_a_loop() {
        let start = Instant::now();
        let mut previous = None;

        // The unit recovers between the seconds 24 and 50.
        for (second, is_loop) in [(0, false), (8, false), (16, false), (24, true), (50, false)] {
            let time = start + Duration::from_secs(second);
            let crash = Crash::new("worker.service", time, previous.as_ref());
            assert_eq!(crash.is_loop(), is_loop, "{second}");
            previous = Some(crash);
        }
    }
}
