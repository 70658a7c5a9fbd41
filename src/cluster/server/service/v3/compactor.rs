//! Implements etcd's `auto-compaction-*` options. Only the leader schedules compactions, and it
//! proposes them through Raft. All members therefore compact at the same revisions, even if their
//! settings differ.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use oxetcd_base::access::Principal;
use oxetcd_replication::consensus::Role;
use oxetcd_store::mvcc::Revision;
use oxetcd_system::config::AutoCompaction;

use crate::service::Service;

/// The maximum interval between periodic compactions. The interval equals the configured retention
/// period, up to this limit.
const PERIOD_MAX: Duration = Duration::from_secs(3600);

/// The minimum interval at which the compactor records the current revision, to learn later which
/// revisions are old enough to compact.
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The interval between compactions when the retention is set as a number of revisions. It is the
/// same as in etcd, because clients may count on old revisions staying readable for minutes, even
/// with a small retention.
const REVISIONS_INTERVAL: Duration = Duration::from_secs(300);

/// The schedule of automatic compactions. It does no I/O and reads no clock.
struct Schedule {
    rule: AutoCompaction,
    /// Recent revisions with their times, the oldest first.
    samples: VecDeque<(Duration, Revision)>,
    /// The earliest time for the next periodic compaction.
    next: Duration,
}

impl Schedule {
    fn interval(&self) -> Duration {
        match self.rule {
            AutoCompaction::Periodic(period) => {
                // Sample the current revision ten times between compactions, as etcd does. The
                // samples show which revisions are old enough to compact.
                (period.min(PERIOD_MAX) / 10).max(SAMPLE_INTERVAL_MIN)
            }
            AutoCompaction::Revisions(_) => REVISIONS_INTERVAL,
        }
    }

    /// Records the current revision. If a compaction is due, returns the revision to compact at.
    fn sample(&mut self, now: Duration, current: Revision) -> Option<Revision> {
        let period = match self.rule {
            AutoCompaction::Periodic(period) => period,
            AutoCompaction::Revisions(_) if now < REVISIONS_INTERVAL => return None,
            AutoCompaction::Revisions(count) => return current.checked_sub(count),
        };

        self.samples.push_back((now, current));
        let mut aged = None;
        while let Some((_, revision)) = self.samples.pop_front_if(|(time, _)| *time + period <= now)
        {
            aged = Some(revision);
        }

        if now < self.next {
            return None;
        }
        let due = aged?;
        self.next = now + period.min(PERIOD_MAX);
        Some(due)
    }
}

impl Service {
    /// Compacts according to `rule` whenever this member is the leader. Never returns.
    pub(crate) async fn compact_automatically(self: Arc<Self>, rule: AutoCompaction) {
        let started = Instant::now();
        let mut schedule = Schedule {
            rule,
            samples: VecDeque::new(),
            next: Duration::ZERO,
        };

        loop {
            let due = {
                let applied = self.applied();
                let keyspace = applied.store.keyspace();
                let due = schedule.sample(started.elapsed(), keyspace.revision());
                let is_leader = applied.raft_status.role == Role::Leader;
                due.filter(|revision| is_leader && *revision > keyspace.compacted().max(1))
            };

            if let Some(revision) = due {
                match self.compact(&Principal::Root, revision, false).await {
                    Ok(_) => info!(revision, "compacted automatically"),
                    Err(error) => warn!(revision, %error, "automatic compaction failed"),
                }
            }
            sleep(schedule.interval()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the minutes and the revisions of the compactions in five hours with one revision a minute.
    fn compactions(rule: AutoCompaction) -> Vec<(u64, Revision)> {
        let (samples, next) = (VecDeque::new(), Duration::ZERO);
        let mut schedule = Schedule {
            rule,
            samples,
            next,
        };
        let minutes = (0..=300).step_by(6);
        let sample = |minute: u64| {
            Some((
                minute,
                schedule.sample(Duration::from_secs(minute * 60), minute.try_into().ok()?)?,
            ))
        };
        minutes.filter_map(sample).collect()
    }

    #[test]
    fn the_retention_is_kept_and_a_long_one_is_applied_hourly() {
        let hours = |count: u64| AutoCompaction::Periodic(Duration::from_secs(count * 3600));
        assert_eq!(compactions(hours(3)), [(180, 0), (240, 60), (300, 120)]);
        assert_eq!(compactions(hours(6)), []);
        assert_eq!(
            compactions(AutoCompaction::Revisions(100)).last(),
            Some(&(300, 200))
        );
    }
}
