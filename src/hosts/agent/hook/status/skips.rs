//! The occasions on which an event hook has had to skip changes.

use serde::{Deserialize, Serialize};

use oxetcd_base::util::plural::counted;
use oxetcd_fleet::report::{SKIPPED, format_time};

/// The time, in seconds, for which a hook warns of skipped changes.
const WARNS_FOR: u64 = 24 * 3600;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum SkipCause {
    /// The cluster had dropped events before the hook read them.
    #[default]
    History,
    /// The hook has given up a change for which its command had not succeeded.
    Failure,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Skips {
    /// The number of occasions. A gap in the history counts once, because its length is not known.
    pub count: u64,
    /// The Unix time of the last occasion, in seconds.
    time: u64,
    cause: SkipCause,
}

impl Skips {
    pub(crate) fn add(&mut self, cause: SkipCause, now: u64) {
        self.count += 1;
        self.time = now;
        self.cause = cause;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the warning, if the hook has recently skipped changes.
    pub(super) fn describe(&self, now: u64) -> Option<String> {
        if self.is_empty() || now >= self.time + WARNS_FOR {
            return None;
        }

        let times = counted(self.count, "time", "times");
        let time = format_time(self.time);
        let cause = match self.cause {
            SkipCause::History => {
                "the cluster had dropped their events, so the command did not run for each of them"
            }
            SkipCause::Failure => "the command had not succeeded for a change",
        };
        Some(format!("{SKIPPED} {times}, last at {time}: {cause}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_ends_after_a_day_and_the_count_stays() {
        let mut skips = Skips::default();
        assert_eq!(skips.describe(5), None);

        skips.add(SkipCause::Failure, 10);
        skips.add(SkipCause::History, 100);
        let warning = skips.describe(86_499).expect("a warning");
        assert!(warning.starts_with("skipped changes 2 times"), "{warning}");
        assert!(warning.contains("dropped their events"), "{warning}");

        assert_eq!(skips.describe(86_500), None);
        assert_eq!(skips.count, 2);
    }
}
