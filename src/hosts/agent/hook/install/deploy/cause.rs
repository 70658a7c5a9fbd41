//! Gives each error of a change the type that the host reports beside its text.

use oxetcd_fleet::report::{CauseKind, FailureCause, HealthResult, TurnStep};
use oxetcd_rollout::host::turn::Loss;

use super::ApplyError;
use crate::hook::process::command::Outcome;

impl ApplyError {
    pub(crate) fn to_cause(&self) -> FailureCause {
        let plain = |step| FailureCause::new(CauseKind::Other, step);

        match self {
            Self::Prepare(error) if error.fail_message().is_some() => {
                FailureCause::new(CauseKind::FailCall, TurnStep::Template)
            }
            Self::Prepare(_) | Self::Held(_) => plain(TurnStep::Template),

            Self::Packages(_) => plain(TurnStep::Packages),
            Self::MissingOwner(_) => FailureCause::new(CauseKind::MissingOwner, TurnStep::Users),
            Self::NewOwner => plain(TurnStep::Users),
            Self::PrepareCommand(name, outcome) => {
                explain_outcome(TurnStep::of_command(name).unwrap_or_default(), outcome)
            }

            Self::Check(_, outcome)
            | Self::HookCheck(outcome)
            | Self::CheckWithoutFiles(outcome) => explain_outcome(TurnStep::Check, outcome),
            Self::Unit(_) => FailureCause::new(CauseKind::InvalidUnit, TurnStep::Check),
            Self::Foreign { path, .. } => FailureCause {
                path: Some(path.display().to_string()),
                ..FailureCause::new(CauseKind::ForeignFile, TurnStep::Check)
            },

            Self::Write(error) => error.to_cause(),
            Self::Record(path, error) => FailureCause {
                path: Some(path.display().to_string()),
                errno: error.raw_os_error(),
                ..FailureCause::new(CauseKind::Write, TurnStep::Files)
            },
            Self::Lost(_) => FailureCause::new(CauseKind::Write, TurnStep::Files),

            Self::Postponed(_) | Self::Cancelled => plain(TurnStep::Withdrawal),
            Self::Command(_, outcome) => explain_outcome(TurnStep::Command, outcome),
            Self::Interrupted => plain(TurnStep::Command),
            Self::Verify(limit, outcome) => FailureCause {
                limit_ms: limit.as_millis().try_into().ok(),
                ..explain_health(TurnStep::Health, outcome)
            },
            Self::Superseded => plain(TurnStep::Health),
            Self::Relapse(_, outcome) => explain_health(TurnStep::Hold, outcome),
            Self::Return(Loss::Died(_)) => {
                FailureCause::new(CauseKind::ServiceDied, TurnStep::Return)
            }
            Self::Return(_) => plain(TurnStep::Return),
            Self::Contact(_) => plain(TurnStep::Contact),
        }
    }
}

/// Returns the cause of a health check that has failed in `step`.
fn explain_health(step: TurnStep, outcome: &Outcome) -> FailureCause {
    let mut cause = explain_outcome(step, outcome);

    // Always state a result, because a client searches the output of a host that omits it.
    cause.health = Some(HealthResult::Other);
    if let Outcome::Unhealthy(result) = outcome {
        cause.health = Some(*result);
    }
    cause
}

/// Returns the cause of a command that has failed in `step`, or in a step that `outcome` names.
fn explain_outcome(step: TurnStep, outcome: &Outcome) -> FailureCause {
    if let Outcome::InStep(name, inner) = outcome {
        return explain_outcome(TurnStep::of_command(name).unwrap_or(step), inner);
    }
    let Outcome::TimedOut(limit) = outcome else {
        return FailureCause::new(CauseKind::Other, step);
    };

    FailureCause {
        limit_ms: limit.as_millis().try_into().ok(),
        ..FailureCause::new(CauseKind::Timeout, step)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use oxetcd_fleet::migrate::read_cause;

    use super::*;

    /// The replicated records keep only the text, so that must lead to the same cause.
    #[test]
    fn the_type_and_the_text_of_a_failure_agree() {
        use CauseKind as Kind;

        let limit = Duration::from_secs(3);
        let migration = Outcome::InStep("before-start", Box::new(Outcome::TimedOut(limit)));
        let foreign = ApplyError::Foreign {
            path: "/etc/motd".into(),
            diff: String::new(),
            remedy: "move it",
        };

        for (error, kind, step) in [
            (
                ApplyError::PrepareCommand("packages", Outcome::Exited(100)),
                Kind::Other,
                TurnStep::Packages,
            ),
            (
                ApplyError::HookCheck(Outcome::Exited(1)),
                Kind::Other,
                TurnStep::Check,
            ),
            (foreign, Kind::ForeignFile, TurnStep::Check),
            (
                ApplyError::Command("sh".to_owned(), migration),
                Kind::Timeout,
                TurnStep::BeforeStart,
            ),
            (
                ApplyError::Verify(limit, Outcome::Exited(1)),
                Kind::Other,
                TurnStep::Health,
            ),
            (
                ApplyError::Return(Loss::Died("web".to_owned())),
                Kind::ServiceDied,
                TurnStep::Return,
            ),
        ] {
            let cause = FailureCause {
                limit_ms: None,
                health: None,
                ..error.to_cause()
            };
            assert_eq!((cause.kind, cause.step), (kind, step), "{error}");

            let name = step.to_failure_name();
            assert_eq!(read_cause(name, &error.summary()), cause, "{error}");
        }
    }
}
