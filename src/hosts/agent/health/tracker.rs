//! Judges a service by its units and its port.
//!
//! A crash of the main unit normally ends its announcer. Any other unit can be active again before the
//! next check, so only systemd's record of its last start shows the crash.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use tokio::time::sleep;

use oxetcd_fleet::report::{AnnouncerFacts, HealthRedirect};
use oxetcd_fleet::rollout::Baseline;
use oxetcd_hookfile::schema::probe::Probe;
use oxetcd_hookfile::schema::site::find_main_unit;

use super::fault::HealthFault;
use super::port::check_port;
use super::tcp::TcpCheck;
use crate::systemd::{Activity, UnitState, UnitWatch};

/// The time for which a site's unit must stay up after a crash. It is shorter than the wait of
/// `apply` for an instance, so that a single crash fails no apply.
const RECOVERY_TIME: Duration = Duration::from_secs(20);

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct HealthTracker {
    watch: UnitWatch,
    tcp: TcpCheck,
    /// The last known states of the main unit and of the other listed service units.
    daemons: BTreeMap<String, Arc<UnitState>>,
    /// The last crash of a unit other than the main one.
    last_crash: Option<Crash>,
}

/// An automatic restart after a short run. Its times are on the monotonic clock.
struct Crash {
    unit: String,
    restarted_at: Duration,
    /// The first restart of the series, in which no run has lasted for `RECOVERY_TIME`.
    first_restarted_at: Duration,
}

impl HealthTracker {
    /// Returns a tracker that shares what `tcp` learns about the port.
    pub(crate) fn with_tcp_check(tcp: &TcpCheck) -> Self {
        Self {
            tcp: tcp.clone(),
            ..Self::default()
        }
    }

    /// Checks everything in `probe` but its command, at this host's `address`. Returns the redirect if
    /// the check has passed with nothing better.
    ///
    /// # Errors
    ///
    /// [`HealthFault`] unless the service is known to be healthy.
    pub async fn check(
        &mut self,
        probe: &Probe,
        address: Option<&str>,
    ) -> Result<Option<HealthRedirect>, HealthFault> {
        // Treat a worker in a crash loop like a dead one, so that a rollout knows that this host is broken.
        self.observe(&probe.units).await?;
        if let Some(crash) = self.find_recent_crash()
            && crash.is_loop()
        {
            return Err(HealthFault::Crash(crash.unit.clone()));
        }

        for unit in &probe.units {
            self.check_unit(unit).await?;
        }
        match probe.port {
            Some(port) => {
                Box::pin(check_port(probe, address, port, &self.tcp, &mut self.watch)).await
            }
            None => Ok(None),
        }
    }

    /// Notes the states of the `listed` units, and any crash since the last call.
    pub(crate) async fn observe(&mut self, listed: &[String]) -> Result<(), HealthFault> {
        for unit in listed {
            let is_main = find_main_unit(listed) == Some(unit);
            if !is_main && !unit.ends_with(".service") {
                continue;
            }

            let state = self.read(unit).await?;
            let earlier = self.daemons.insert(unit.clone(), Arc::clone(&state));
            let last_crash = self.last_crash.as_ref();
            if !is_main && earlier.is_some_and(|earlier| is_crash(&earlier, &state)) {
                self.last_crash = Some(Crash::new(unit, state.active_at, last_crash));
            } else if state.restarts == 0 && last_crash.is_some_and(|crash| crash.unit == *unit) {
                // A requested start ends the series, because it may follow a repair.
                self.last_crash = None;
            }
        }
        Ok(())
    }

    /// Returns a crash of the `listed` units since the last call, even a single one.
    pub(crate) async fn take_crash(&mut self, listed: &[String]) -> Option<HealthFault> {
        self.observe(listed).await.ok()?;
        Some(HealthFault::Crash(self.last_crash.take()?.unit))
    }

    /// Returns whether systemd, which has reported the observed `unit`, supports `StopPropagatedFrom=`.
    pub(crate) fn can_propagate_stop(&self, unit: &str) -> bool {
        self.daemons
            .get(unit)
            .is_some_and(|known| known.can_propagate_stop)
    }

    /// Waits until the observed run of `unit` has ended, unless systemd would stop its announcer then.
    pub(crate) async fn wait_for_end(&mut self, unit: &str) {
        let started_at = match self.daemons.get(unit) {
            Some(known) if known.restarts_directly || !known.can_propagate_stop => known.started_at,
            Some(_) | None => return pending().await,
        };

        loop {
            if let Ok(state) = self.read(unit).await
                && (!state.is_active() || state.started_at != started_at)
            {
                return;
            }
            sleep(POLL_INTERVAL).await;
            self.watch.wait_for_change().await;
        }
    }

    /// Updates what an announcer reports about its units.
    pub(crate) fn describe_units(&self, facts: &mut AnnouncerFacts) {
        let crash = self.find_recent_crash();
        let main = facts.unit.as_ref().and_then(|unit| self.daemons.get(unit));
        facts.is_recovering = crash.is_some() || main.is_some_and(|main| main.is_recovering());
        facts.failed_unit = crash.map(|crash| crash.unit.clone());

        let daemons = self.daemons.iter();
        let cannot_reload = daemons.filter(|(_, state)| !state.is_missing && !state.can_reload);
        facts.cannot_reload = cannot_reload.map(|(unit, _)| unit.clone()).collect();
    }

    async fn check_unit(&mut self, unit: &str) -> Result<(), HealthFault> {
        let state = self.read(unit).await?;
        if !state.is_active() {
            return Err(HealthFault::Inactive {
                unit: unit.to_owned(),
                state: state.active_state.clone(),
            });
        }

        // An umbrella unit, such as Debian's postgresql.service, stays active when its server fails.
        for name in &state.parts {
            // The announcer is a part too, but its failure says nothing about the service.
            if name.starts_with("etcd-announce@") {
                continue;
            }

            // A timer's job does not count, because it stays failed until its next run.
            let part = self.read(name).await?;
            if part.activity == Activity::Failed && !part.is_job() {
                return Err(HealthFault::Inactive {
                    unit: name.clone(),
                    state: format!("failed, and it is part of {unit}"),
                });
            }
        }
        Ok(())
    }

    async fn read(&mut self, unit: &str) -> Result<Arc<UnitState>, HealthFault> {
        let state = self.watch.read(unit).await;
        state.map_err(|error| {
            HealthFault::Unknown(format!("the state of {unit} is unknown: {error}"))
        })
    }

    fn find_recent_crash(&self) -> Option<&Crash> {
        let crash = self.last_crash.as_ref();
        crash.filter(|crash| is_recent(crash.restarted_at))
    }
}

impl Crash {
    fn new(unit: &str, restarted_at: Duration, previous: Option<&Self>) -> Self {
        let series =
            previous.filter(|previous| restarted_at < previous.restarted_at + RECOVERY_TIME);
        Self {
            unit: unit.to_owned(),
            restarted_at,
            first_restarted_at: series.map_or(restarted_at, |series| series.first_restarted_at),
        }
    }

    /// Returns whether the crashes have gone on for longer than the restart of a database explains.
    fn is_loop(&self) -> bool {
        self.restarted_at >= self.first_restarted_at + RECOVERY_TIME
    }
}

impl UnitState {
    /// Returns whether systemd has restarted the unit by itself within the last `RECOVERY_TIME`.
    pub(crate) fn is_recovering(&self) -> bool {
        self.restarts > 0 && is_recent(self.active_at)
    }
}

/// Counts the automatic restarts in a row of `units`. systemd's counter also includes old restarts,
/// so this watches a unit that has just crashed until it recovers or crashes again.
pub(crate) async fn count_restarts(units: &[String]) -> u32 {
    let deadline = Instant::now() + RECOVERY_TIME;
    let mut watch = UnitWatch::default();
    let mut restarts = 0;

    for unit in units {
        let mut first_count = None;
        while Instant::now() < deadline
            && let Some(state) = watch.query(unit).await
            && (state.is_restarting() || state.is_recovering() && !state.is_stopped())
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

fn is_recent(time: Duration) -> bool {
    let now = Duration::try_from(clock_gettime(ClockId::Monotonic));
    now.is_ok_and(|now| now < time + RECOVERY_TIME)
}

/// Returns whether systemd has restarted a unit that ran only briefly. A longer run does not count,
/// because many workers exit on purpose after some time, and systemd keeps no exit status.
fn is_crash(earlier: &UnitState, later: &UnitState) -> bool {
    let period = later.active_at.saturating_sub(earlier.active_at);
    later.restarts > 0 && !period.is_zero() && period < RECOVERY_TIME
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to_state(active_at_seconds: u64, restarts: u32) -> UnitState {
        let mut state = UnitState::parse("ActiveState=active");
        state.active_at = Duration::from_secs(active_at_seconds);
        state.restarts = restarts;
        state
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
        let mut previous = None;

        // The unit recovers between the seconds 24 and 50.
        for (second, is_loop) in [(0, false), (8, false), (16, false), (24, true), (50, false)] {
            let time = Duration::from_secs(second);
            let crash = Crash::new("worker.service", time, previous.as_ref());
            assert_eq!(crash.is_loop(), is_loop, "{second}");
            previous = Some(crash);
        }
    }
}
