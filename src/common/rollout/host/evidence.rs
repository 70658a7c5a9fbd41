//! Records which of a hook's settings have passed on this host, and decides what an edit leaves untried.

use std::time::Duration;

use oxetcd_fleet::rollout::{Baseline, UntriedSteps};
use serde::{Deserialize, Serialize};

/// The least time that a healthy service gets to pass `verify` after a reload. Two health checks of
/// a site can time out within it.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(7);

/// The settings that have passed. They are part of the hook's state file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HookEvidence {
    /// The digest of the hook file and its local templates when they were last applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sources: Option<String>,
    /// The digest of the hook's command and checks when all of them had last passed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commands: Option<String>,
    /// The digest of the checks alone when they last passed. Kept only for a hook that rolls back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checks: Option<String>,
    /// The time limits of the last change that ran the command and passed. Until then, they are
    /// the limits that the hook first had. Kept only for a hook that rolls back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limits: Option<Limits>,
    /// The time that the steps of that change took.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub durations: Option<Durations>,
    /// The ID of the last `etcdctl restart` for which the command has passed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarted: Option<String>,
    /// The state of the services before the latest turn.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub baseline: Option<Baseline>,
}

/// The present settings of a hook, in the form in which [`HookEvidence`] records them.
#[derive(Clone, Debug, Default)]
pub struct Definition {
    pub commands: String,
    pub checks: String,
    pub limits: Limits,
    pub has_verify: bool,
    pub rolls_back: bool,
}

/// The values of `timeout` and `verify-timeout`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    pub command: Duration,
    pub verify: Duration,
}

/// The time that the steps of a change took.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Durations {
    pub command: Duration,
    /// The time from the end of the command until `verify` first passed.
    pub startup: Duration,
    /// The time of the last successful run of `verify`.
    pub verify: Duration,
}

impl HookEvidence {
    /// Fills in what a new state file, or one of an older release, lacks. `accepted` are the
    /// limits of the last version of the hook that this host has applied.
    pub fn complete(&mut self, present: &Definition, accepted: Limits) {
        if !present.rolls_back {
            self.checks = None;
            self.limits = None;
            self.durations = None;
            return;
        }

        self.limits.get_or_insert(accepted);
        if !self.has_untried_commands(present) {
            self.note_checks(present);
        }
    }

    /// Records that the files in place are those of the hook file and templates with this digest.
    pub(crate) fn note_sources(&mut self, present: &Definition, sources: &str) {
        if self.sources.as_deref() != Some(sources) {
            self.sources = Some(sources.to_owned());
            self.commands
                .get_or_insert_with(|| present.commands.clone());
        }
    }

    /// Records that every check has run and passed.
    pub(crate) fn note_checks(&mut self, present: &Definition) {
        if present.rolls_back {
            self.checks = Some(present.checks.clone());
        }
    }

    /// Records that a change has passed. `durations` is `None` if it did not run the command.
    pub(crate) fn note_change(&mut self, present: &Definition, durations: Option<Durations>) {
        self.commands = Some(present.commands.clone());
        self.note_checks(present);

        if present.rolls_back && durations.is_some() {
            self.limits = Some(present.limits);
            self.durations = durations;
        }
    }

    /// Records that the present command has passed with the last good files.
    pub(crate) fn note_rollback(&mut self, present: &Definition) {
        // A rollback runs no check, so edited checks need their own evidence.
        if self.checks.as_ref() == Some(&present.checks) {
            self.commands = Some(present.commands.clone());
        }
    }

    /// Returns whether the command or a check was edited, and has not passed since.
    pub(crate) fn has_untried_commands(&self, present: &Definition) -> bool {
        let passed = self.commands.as_ref();
        passed.is_some_and(|passed| *passed != present.commands)
    }

    /// Returns whether an edit has made a time limit shorter than its step took in the last change.
    pub(crate) fn has_doubtful_limit(&self, present: &Definition) -> bool {
        self.durations.is_some() && self.find_limit_test(present) != UntriedSteps::None
    }

    /// Returns the steps that show whether shortened time limits can be met. A limit that the last
    /// change would have met is not worth a restart.
    pub fn find_limit_test(&self, present: &Definition) -> UntriedSteps {
        let Some(passed) = self.limits else {
            return UntriedSteps::None;
        };
        let Limits { command, verify } = present.limits;
        let is_verify_shorter = present.has_verify && verify < passed.verify;

        match self.durations {
            Some(took) if command < passed.command.min(took.command) => UntriedSteps::Command,
            _ if !is_verify_shorter => UntriedSteps::None,
            None => UntriedSteps::Checks,
            Some(took) if verify < took.verify => UntriedSteps::Checks,
            Some(took) if verify < took.startup => UntriedSteps::Command,
            Some(_) => UntriedSteps::None,
        }
    }

    /// Returns the time that a healthy service gets to pass `verify` after a reload. A service that
    /// was slow to pass in its last change gets twice that time, up to `verify_timeout`.
    pub fn to_reload_timeout(&self, verify_timeout: Duration) -> Duration {
        let startup = self.durations.unwrap_or_default().startup;
        RELOAD_TIMEOUT.max(2 * startup).min(verify_timeout)
    }

    /// Returns the time limits of a rollback, which are at least those that have passed. A longer
    /// limit applies at once, so that an operator can give a failing rollback more time.
    pub fn to_rollback_limits(&self, configured: Limits) -> Limits {
        let passed = self.limits.unwrap_or_default();
        Limits {
            command: configured.command.max(passed.command),
            verify: configured.verify.max(passed.verify),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn define(commands: &str, checks: &str, command: u64, verify: u64) -> Definition {
        Definition {
            commands: commands.to_owned(),
            checks: checks.to_owned(),
            limits: Limits {
                command: Duration::from_secs(command),
                verify: Duration::from_secs(verify),
            },
            has_verify: true,
            rolls_back: true,
        }
    }

    fn pass() -> HookEvidence {
        let durations = Durations {
            command: Duration::from_secs(5),
            startup: Duration::from_secs(8),
            verify: Duration::from_secs(2),
        };
        let mut evidence = HookEvidence::default();
        evidence.note_change(&define("old", "old", 30, 20), Some(durations));
        evidence
    }

    #[test]
    fn only_a_limit_that_the_last_change_would_have_missed_is_tested() {
        for (command, verify, expected) in [
            (60, 60, UntriedSteps::None),
            (6, 9, UntriedSteps::None),
            (4, 20, UntriedSteps::Command),
            (30, 7, UntriedSteps::Command),
            (30, 1, UntriedSteps::Checks),
        ] {
            let edited = define("old", "old", command, verify);
            assert_eq!(pass().find_limit_test(&edited), expected, "{edited:?}");
        }
    }

    #[test]
    fn a_shorter_limit_governs_rollbacks_only_after_a_run_of_the_command() {
        let edited = define("old", "old", 60, 10);
        let mut evidence = pass();
        evidence.complete(&edited, edited.limits);
        evidence.note_change(&edited, None);
        evidence.note_rollback(&edited);
        assert_eq!(
            evidence.to_rollback_limits(edited.limits),
            define("", "", 60, 20).limits
        );

        evidence.note_change(&edited, Some(Durations::default()));
        assert_eq!(evidence.to_rollback_limits(edited.limits), edited.limits);
    }

    #[test]
    fn a_reload_gets_more_time_only_if_the_last_change_was_slow() {
        let seconds = Duration::from_secs;
        for (evidence, configured, expected) in [
            (HookEvidence::default(), 30, 7),
            (pass(), 30, 16),
            (pass(), 12, 12),
        ] {
            let timeout = evidence.to_reload_timeout(seconds(configured));
            assert_eq!(timeout, seconds(expected));
        }
    }

    #[test]
    fn a_rollback_proves_the_command_but_no_check() {
        for (checks, have_checks_run, stays_untried) in [
            ("old", false, false),
            ("new", false, true),
            ("new", true, false),
        ] {
            let edited = define("new", checks, 30, 20);
            let mut evidence = pass();
            evidence.complete(&edited, edited.limits);
            if have_checks_run {
                evidence.note_checks(&edited);
            }
            assert!(evidence.has_untried_commands(&edited));

            evidence.note_rollback(&edited);
            assert_eq!(evidence.has_untried_commands(&edited), stays_untried);
        }
    }
}
