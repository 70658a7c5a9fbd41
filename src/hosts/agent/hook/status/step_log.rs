//! Records the steps that a state hook takes, for its host's report. This module reads no clock.

use std::time::{Duration, Instant};

use oxetcd_fleet::report::{STEPS_MAX, TimedStep, TurnStep};

/// The time for which ended steps stay in the report, so that a polling client sees short ones too.
const RETENTION: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct StepLog {
    /// The running change, restart or rollback. A command outside one, such as a probe, is no step.
    trial: Option<TrialStyle>,
    records: Vec<StepRecord>,
    last_id: u64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct TrialStyle {
    pub(crate) is_rollback: bool,
    /// Whether the steps stay listed after their end, which costs the members one more report.
    pub(crate) keeps_ended: bool,
}

#[derive(Debug)]
struct StepRecord {
    id: u64,
    step: TurnStep,
    style: TrialStyle,
    started: Instant,
    ended: Option<Instant>,
}

impl StepLog {
    /// Begins a trial. The IDs of its steps exceed `id_min`, which separates them from those of an
    /// earlier process.
    pub(crate) fn begin_trial(&mut self, style: TrialStyle, id_min: u64) {
        self.trial = Some(style);
        self.last_id = self.last_id.max(id_min);
    }

    pub(crate) fn end_trial(&mut self, now: Instant) {
        self.end_step(now);
        self.trial = None;
    }

    /// Ends the running step and begins `step`. Returns false if that is running already.
    pub(crate) fn begin_step(&mut self, step: TurnStep, now: Instant) -> bool {
        let Some(style) = self.trial else {
            return false;
        };
        if self
            .find_running()
            .is_some_and(|running| running.step == step)
        {
            return false;
        }

        self.end_step(now);
        if self.records.len() == STEPS_MAX {
            self.records.remove(0);
        }
        self.last_id += 1;
        self.records.push(StepRecord {
            id: self.last_id,
            step,
            style,
            started: now,
            ended: None,
        });
        true
    }

    pub(crate) fn end_step(&mut self, now: Instant) {
        if let Some(last) = self.records.last_mut() {
            last.ended.get_or_insert(now);
        }
        self.records.retain(|record| record.style.keeps_ended);
    }

    pub(crate) fn is_running(&self) -> bool {
        self.find_running().is_some()
    }

    /// Lists the recent steps. They expire together, so that the report of an idle host changes once.
    pub(crate) fn list(&mut self, now: Instant) -> Vec<TimedStep> {
        let last_end = self.records.last().and_then(|last| last.ended);
        if last_end.is_some_and(|end| now >= end + RETENTION) {
            self.records.clear();
        }

        let to_timed = |record: &StepRecord| {
            let elapsed = record.ended.unwrap_or(now) - record.started;
            TimedStep {
                id: record.id,
                step: record.step,
                elapsed_ms: elapsed.as_millis().try_into().unwrap_or(u64::MAX),
                is_running: record.ended.is_none(),
                is_rollback: record.style.is_rollback,
            }
        };
        self.records.iter().map(to_timed).collect()
    }

    fn find_running(&self) -> Option<&StepRecord> {
        self.records.last().filter(|last| last.ended.is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs `prepare` for 2 s, and then begins the health check twice.
    fn run_turn(keeps_ended: bool) -> (StepLog, impl Fn(u64) -> Instant) {
        let start = Instant::now();
        let at = move |seconds| start + Duration::from_secs(seconds);

        let mut log = StepLog::default();
        assert!(!log.begin_step(TurnStep::Reload, at(0)));
        log.begin_trial(
            TrialStyle {
                is_rollback: false,
                keeps_ended,
            },
            100,
        );
        assert!(log.begin_step(TurnStep::Prepare, at(0)));
        assert!(log.begin_step(TurnStep::Health, at(2)));
        assert!(!log.begin_step(TurnStep::Health, at(3)));
        (log, at)
    }

    fn summarize(steps: &[TimedStep]) -> Vec<(u64, u64, bool)> {
        steps
            .iter()
            .map(|step| (step.id, step.elapsed_ms, step.is_running))
            .collect()
    }

    #[test]
    fn ended_steps_are_listed_until_the_hook_has_been_idle() {
        let (mut log, at) = run_turn(true);
        assert_eq!(
            summarize(&log.list(at(30))),
            [(101, 2000, false), (102, 28_000, true)]
        );

        log.end_trial(at(31));
        assert_eq!(
            summarize(&log.list(at(35))),
            [(101, 2000, false), (102, 29_000, false)]
        );
        assert_eq!(log.list(at(36)), []);
    }

    #[test]
    fn otherwise_only_the_running_step_is_listed() {
        let (mut log, at) = run_turn(false);
        assert_eq!(summarize(&log.list(at(4))), [(102, 2000, true)]);

        log.end_trial(at(4));
        assert_eq!(log.list(at(4)), []);
    }
}
