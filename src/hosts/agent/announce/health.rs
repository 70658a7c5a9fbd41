//! Turns a series of check results into a service's health, using thresholds for consecutive
//! failures and successes.

use std::fmt;
use std::time::Duration;

use crate::health::HealthFault;

/// The time between the checks of a service that has not been healthy yet.
const STARTING_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reason {
    pub(crate) fault: HealthFault,
    /// The last line of the check's stdout, and the last line of its stderr.
    pub(crate) output: Vec<String>,
}

impl From<HealthFault> for Reason {
    fn from(fault: HealthFault) -> Self {
        let output = Vec::new();
        Self { fault, output }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "check failed ({})", self.fault)?;
        if !self.output.is_empty() {
            write!(f, ": {}", self.output.join("; "))?;
        }
        Ok(())
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum CheckedHealth {
    /// No check has failed yet, but the success threshold has not been reached either.
    #[default]
    Unknown,
    Passing,
    /// The service is unhealthy. Holds the reason why the last check failed.
    Failing(Reason),
}

/// The numbers of consecutive check results needed to mark a service as failing or as passing.
#[derive(Clone, Copy, Debug)]
pub struct Thresholds {
    pub failures: u64,
    pub successes: u64,
}

/// The intervals between health checks. Until the service first becomes healthy,
/// `STARTING_INTERVAL` is used instead.
#[derive(Clone, Copy, Debug)]
pub struct CheckIntervals {
    pub regular: Duration,
    /// The interval while the service is marked as failing. As soon as one check passes, `regular`
    /// applies again.
    pub withdrawn: Duration,
}

/// A filter that changes a service's health only after enough consecutive checks have passed or
/// failed.
#[derive(Debug)]
pub(crate) struct Hysteresis {
    thresholds: Thresholds,
    health: CheckedHealth,
    /// The number of consecutive check results that contradict `health`: failures while the service
    /// is passing, and successes while it is not.
    streak: u64,
    has_passed: bool,
}

impl Hysteresis {
    pub(crate) fn new(thresholds: Thresholds) -> Self {
        Self {
            thresholds,
            health: CheckedHealth::Unknown,
            streak: 0,
            has_passed: false,
        }
    }

    pub(crate) fn health(&self) -> &CheckedHealth {
        &self.health
    }

    /// Records the result of a health check. If more consecutive results are needed to change the
    /// service's health, returns a log line such as "failure 1 of 3".
    pub(crate) fn record(&mut self, result: Result<(), Reason>) -> Option<String> {
        let Thresholds {
            failures,
            successes,
        } = self.thresholds;
        let is_passing = self.health == CheckedHealth::Passing;
        let streak = std::mem::take(&mut self.streak) + 1;

        match result {
            Ok(()) if !is_passing && streak < successes => {
                self.streak = streak;
                return Some(format!("success {streak} of {successes}: check passed"));
            }
            Err(reason) if is_passing && streak < failures => {
                self.streak = streak;
                return Some(format!("failure {streak} of {failures}: {reason}"));
            }
            Ok(()) => {
                self.health = CheckedHealth::Passing;
                self.has_passed = true;
            }
            Err(reason) => self.health = CheckedHealth::Failing(reason),
        }
        None
    }

    /// Lets the next check decide alone, because the service's process has just ended.
    pub(crate) fn note_end(&mut self) {
        if self.health == CheckedHealth::Passing {
            self.streak = self.thresholds.failures;
        }
    }

    /// Returns the time until the next check. A service that is still starting is checked every second.
    pub(crate) fn pause(&self, intervals: CheckIntervals) -> Duration {
        if !self.has_passed {
            STARTING_INTERVAL
        } else if self.health != CheckedHealth::Passing && self.streak == 0 {
            intervals.withdrawn
        } else {
            intervals.regular
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the health after each result. `+` is a success or passing; a letter is a reason.
    fn follow(failures: u64, successes: u64, results: &str) -> String {
        let mut hysteresis = Hysteresis::new(Thresholds {
            failures,
            successes,
        });
        let mut seen = String::new();
        for result in results.chars() {
            let fault = HealthFault::Unknown(result.to_string());
            hysteresis.record((result == '+').ok_or(fault.into()));
            seen.push_str(&match hysteresis.health() {
                CheckedHealth::Unknown => "?".to_owned(),
                CheckedHealth::Passing => "+".to_owned(),
                CheckedHealth::Failing(reason) => reason.fault.to_string(),
            });
            let pause = hysteresis.pause(CheckIntervals {
                regular: Duration::MAX,
                withdrawn: Duration::ZERO,
            });
            let is_withdrawn = seen.contains('+') && !seen.ends_with('+');
            assert_eq!(pause.is_zero(), is_withdrawn && result != '+');
            assert_eq!(pause == STARTING_INTERVAL, !seen.contains('+'));
        }
        seen
    }

    #[test]
    fn one_check_decides_after_the_end_of_the_process() {
        let failure = || Err(HealthFault::Unknown(String::new()).into());
        let mut hysteresis = Hysteresis::new(Thresholds {
            failures: 3,
            successes: 1,
        });
        hysteresis.record(Ok(()));

        hysteresis.note_end();
        hysteresis.record(Ok(()));
        hysteresis.record(failure());
        assert_eq!(*hysteresis.health(), CheckedHealth::Passing);

        hysteresis.note_end();
        hysteresis.record(failure());
        assert_ne!(*hysteresis.health(), CheckedHealth::Passing);
    }

    #[test]
    fn only_consecutive_results_change_the_health() {
        assert_eq!(follow(1, 1, "a+b+cd++"), "a+b+cd++");
        assert_eq!(follow(3, 1, "a+bc+defg+h"), "a++++++fg++");
        assert_eq!(follow(1, 3, "++a++b+++c+"), "??aaabbb+cc");
        assert_eq!(follow(2, 2, "++ab+c++d+"), "?++bbcc+++");
    }
}
