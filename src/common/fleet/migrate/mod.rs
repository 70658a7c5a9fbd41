//! Reads what earlier releases have stored.
//!
//! Before 0.7.0, the state files of hooks have a failure only as text, from which [`read_cause`] derives its type.

mod participant;

use crate::report::REFUSAL;
use crate::rollout::{CauseKind, FailureCause, TurnStep};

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
