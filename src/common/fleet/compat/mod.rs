//! Converts between typed results and the forms of older releases.
//!
//! Before 0.7.0, steps and state files have a failure only as text. Before 0.6.0, so do reports. Before 0.8.0,
//! only the output has the result of a health check.

mod participant;

use crate::report::{REFUSAL, split_journals};
use crate::rollout::{
    Baseline, CauseKind, EarlierHealth, FailureCause, HealthResult, HookFacts, TurnStep,
};

/// The messages of a health check up to 0.7.0. Those of the command come first, because its output precedes them.
const HEALTH_MESSAGES: [(&str, HealthResult); 9] = [
    ("command failed (exit status: 126)", HealthResult::Other),
    ("command failed (exit status: 127)", HealthResult::Other),
    ("the `health` command failed", HealthResult::FailedCommand),
    ("is not active", HealthResult::InactiveUnit),
    ("connection refused", HealthResult::ClosedPort),
    ("no response within", HealthResult::Unavailable),
    ("response with status 502", HealthResult::Unavailable),
    ("response with status 503", HealthResult::Unavailable),
    ("response with status 504", HealthResult::Unavailable),
];

/// Fills in the fields that an older host lacks, or that an older member has dropped on the way.
pub fn read_older_facts(mut facts: HookFacts) -> HookFacts {
    let health = match facts.was_failing {
        Some(true) => EarlierHealth::Failing,
        Some(false) => EarlierHealth::Passing,
        None => EarlierHealth::Unknown,
    };
    facts.baseline.get_or_insert(Baseline {
        health,
        restarts: 0,
    });
    facts
        .cause
        .get_or_insert(read_cause(&facts.failed_step, ""));
    facts
}

/// Returns the `was_failing` by which an older leader assigns blame.
pub fn to_was_failing(baseline: Baseline) -> Option<bool> {
    let is_known = baseline.health != EarlierHealth::Unknown;
    is_known.then_some(baseline.health == EarlierHealth::Failing)
}

/// Derives a cause from the `reason` of a failure, and from the name of its `step`, which may be empty.
pub fn read_cause(step: &str, reason: &str) -> FailureCause {
    let mut cause = FailureCause::new(read_kind(reason), read_step(step, reason));

    if cause.kind == CauseKind::MissingOwner {
        cause.step = TurnStep::Users;
    } else if cause.kind == CauseKind::ForeignFile {
        let path = reason.split(REFUSAL).next().unwrap_or_default();
        cause.path = Some(path.trim_end().to_owned());
    } else if cause.kind == CauseKind::Write {
        cause.path = find_between(reason, "cannot write ", ": ").map(str::to_owned);
        cause.errno = find_between(reason, "(os error ", ")").and_then(|text| text.parse().ok());
    }
    cause
}

/// Derives the result of a health check from the `output` of its failure, if an older host or member has omitted it.
pub fn add_health_result(mut cause: FailureCause, output: &str) -> FailureCause {
    let is_of_health = matches!(cause.step, TurnStep::Health | TurnStep::Hold);
    if is_of_health && cause.health.is_none() {
        // Leave out the journals, in which a service may use the same words about its database.
        let (step_output, _) = split_journals(output);
        let mut messages = HEALTH_MESSAGES.into_iter();
        let found = messages.find(|(message, _)| step_output.contains(message));
        cause.health = found.map(|(_, result)| result);
    }
    cause
}

fn read_kind(reason: &str) -> CauseKind {
    if reason.starts_with("template: ") {
        CauseKind::FailCall
    } else if reason.contains(REFUSAL) {
        CauseKind::ForeignFile
    } else if reason.contains("`owner`") || reason.contains("\" not found") {
        CauseKind::MissingOwner
    } else if reason.contains("the unit cannot start") {
        CauseKind::InvalidUnit
    } else if reason.starts_with("file not written") {
        CauseKind::Write
    } else if reason.starts_with("a service has died") {
        CauseKind::ServiceDied
    } else if reason.contains("timeout after ") {
        CauseKind::Timeout
    } else {
        CauseKind::Other
    }
}

fn read_step(step: &str, reason: &str) -> TurnStep {
    // The reason names the command, where one reported step covers several.
    let first_word = reason.split(':').next().unwrap_or_default();
    if let Some(step) = TurnStep::of_command(first_word) {
        return step;
    }

    match if step.is_empty() { first_word } else { step } {
        "template" => TurnStep::Template,
        "prepare" => TurnStep::Prepare,
        "check" => TurnStep::Check,
        "withdraw" => TurnStep::Withdrawal,
        "write" => TurnStep::Files,
        "command" => TurnStep::Command,
        "verify" => TurnStep::Health,
        "hold" => TurnStep::Hold,
        "return" => TurnStep::Return,
        "contact" => TurnStep::Contact,
        _ => TurnStep::Other,
    }
}

fn find_between<'t>(text: &'t str, start: &str, end: &str) -> Option<&'t str> {
    let (_, rest) = text.split_once(start)?;
    Some(rest.split_once(end)?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_texts_of_release_0_5_0_have_their_causes() {
        use {CauseKind as Kind, TurnStep as Step};

        for (step, reason, kind, expected) in [
            ("prepare", "prepare: exit 1", Kind::Other, Step::Prepare),
            ("", "check: timeout after 60 s", Kind::Timeout, Step::Check),
            ("command", "exit 3", Kind::Other, Step::Command),
            ("", "verify: exit 1", Kind::Other, Step::Health),
            (
                "hold",
                "verify: exit 1 after passing for 2 s",
                Kind::Other,
                Step::Hold,
            ),
            (
                "return",
                "a service has died",
                Kind::ServiceDied,
                Step::Return,
            ),
            ("", "template: no backends", Kind::FailCall, Step::Template),
        ] {
            assert_eq!(
                read_cause(step, reason),
                FailureCause::new(kind, expected),
                "{reason}"
            );
        }
    }

    #[test]
    fn the_outputs_of_release_0_7_0_have_their_health_results() {
        use HealthResult::{ClosedPort, FailedCommand, InactiveUnit, Other, Unavailable};

        for (output, expected) in [
            ("10.0.0.4:80: connection refused", Some(ClosedPort)),
            (
                "http://10.0.0.4:80/: response with status 503",
                Some(Unavailable),
            ),
            (
                "http://10.0.0.4:80/: no response within 3 s",
                Some(Unavailable),
            ),
            ("http://10.0.0.4:80/: response with status 404", None),
            ("nginx.service is not active: failed", Some(InactiveUnit)),
            (
                "the `health` command failed (exit status: 127)",
                Some(Other),
            ),
            (
                "the replica is not active\n\nthe `health` command failed (exit status: 1)",
                Some(FailedCommand),
            ),
            (
                "response with status 500\n-- journal of shop --\ndb:5432: connection refused",
                None,
            ),
        ] {
            let cause = add_health_result(read_cause("verify", "verify: exit 1"), output);
            assert_eq!(cause.health, expected, "{output}");
        }
    }

    #[test]
    fn a_reported_health_result_stays_even_if_it_is_unknown() {
        let json = r#"{"kind":"other","step":"health","health":"of-a-later-release"}"#;
        let reported = serde_json::from_str(json).expect("a cause");
        let cause = add_health_result(reported, "connection refused");
        assert_eq!(cause.health, Some(HealthResult::Other));
    }

    #[test]
    fn a_path_and_an_error_number_are_found() {
        let reason =
            "file not written: cannot write /srv/a b: No space left on device (os error 28)";
        let cause = read_cause("write", reason);
        assert_eq!(
            (cause.path.as_deref(), cause.errno),
            (Some("/srv/a b"), Some(28))
        );

        let cause = read_cause(
            "check",
            "/etc/motd differs, and the site has not written it; move it",
        );
        assert_eq!(
            (cause.kind, cause.path.as_deref()),
            (CauseKind::ForeignFile, Some("/etc/motd"))
        );
    }
}
