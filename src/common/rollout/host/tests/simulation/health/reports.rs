//! The way of a host's reports to the leader. They arrive later than the steps, and not always in order.

use std::collections::VecDeque;

use oxetcd_fleet::rollout::HookProgress;
use oxetcd_fleet::rollout::presence::AnnouncerState;
use oxetcd_testing::random::Random;

use super::super::seeds::skip_draws;
use super::checks::REPORT_LAG;
use super::{Millis, SECOND, STEP, World};

/// The longest time by which the hooks' part of a report is older than the rest. The hook service
/// passes its status to the daemon only periodically.
const PROGRESS_LAG: Millis = 3 * SECOND;

#[derive(Debug, Default)]
pub(super) struct Reporter {
    lag: Millis,
    progress_lag: Millis,
    /// The host's recent states, the newest first.
    recent: VecDeque<Snapshot>,
}

#[derive(Debug)]
struct Snapshot {
    time: Millis,
    announcers: Vec<AnnouncerState>,
    progress: Vec<HookProgress>,
}

impl Reporter {
    pub(super) fn draw(random: &mut Random) -> Self {
        skip_draws(random, 1);
        Self {
            lag: *random.pick(&[0, 0, STEP, REPORT_LAG]),
            progress_lag: *random.pick(&[0, SECOND, PROGRESS_LAG]),
            recent: VecDeque::new(),
        }
    }

    pub(super) fn disconnect(&mut self) {
        self.recent.clear();
    }

    fn remember(&mut self, snapshot: Snapshot) {
        self.recent
            .pop_back_if(|oldest| oldest.time + REPORT_LAG + PROGRESS_LAG < snapshot.time);
        self.recent.push_front(snapshot);
    }

    /// Returns the state that the host had `age` ago, or else the oldest that it has sent.
    fn look_back(&self, age: Millis, now: Millis) -> &Snapshot {
        let found = self.recent.iter().find(|state| state.time + age <= now);
        found.or(self.recent.back()).expect("a recent state")
    }
}

impl World {
    pub(super) fn send_report(&mut self, host: usize) {
        if !self.is_connected(host) {
            return self.hosts[host].reporter.disconnect();
        }

        let instances = self.hosts[host].instances.clone();
        let snapshot = Snapshot {
            time: self.now,
            announcers: instances.map(|id| self.announcer_state(id)).collect(),
            progress: self.list_progress(host),
        };
        self.hosts[host].reporter.remember(snapshot);

        let is_overtaken = self.happens(50, "reordered report");
        let reporter = &self.hosts[host].reporter;
        let (lag, progress_lag) = if is_overtaken {
            (REPORT_LAG, PROGRESS_LAG)
        } else {
            (reporter.lag, reporter.progress_lag)
        };

        let report = reporter.look_back(lag, self.now);
        if report.time + reporter.lag > self.now {
            return;
        }
        let announcers = report.announcers.clone();
        let progress = reporter
            .look_back(lag + progress_lag, self.now)
            .progress
            .clone();
        self.receive_report(host, &announcers);
        self.receive_progress(host, progress);
    }
}
