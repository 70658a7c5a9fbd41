//! Describes a failure for the host's report.

use oxetcd_fleet::report::{FailureCause, StepFailure, StepOutput, bound_output};
use oxetcd_hookfile::schema::turn::ShowOutput;

use super::ApplyError;
use crate::hook::plan::state::StatePlan;
use crate::hook::status;
use crate::hook::status::tail::OutputTail;

impl StatePlan {
    /// Returns `error` with the output of the last command, for the host's report.
    pub(crate) fn explain(
        &self,
        error: &ApplyError,
        output: &OutputTail,
        index: u64,
    ) -> StepFailure {
        let text = error.take_output(output);
        let mut failure = self.describe_failure(error.to_cause(), error.summary(), text, output);
        failure.index = index;
        failure
    }

    /// Returns a failure that quotes `text` from `tail` as its output, as far as `show-output` allows.
    pub(crate) fn describe_failure(
        &self,
        cause: FailureCause,
        reason: String,
        text: String,
        tail: &OutputTail,
    ) -> StepFailure {
        let audience = self.hook.turn.show_output;

        let mut output = StepOutput::default();
        if audience != ShowOutput::Nobody {
            output.is_for_readers = audience == ShowOutput::Readers;
            output.text = text;
            output.masked_keys = tail.secrets().list_keys();
            bound_output(&mut output);
        }

        StepFailure {
            step: cause.step.to_failure_name().to_owned(),
            reason,
            cause: Some(cause),
            time: status::now(),
            index: 0,
            api: self.subject.api,
            keys: self.list_keys(),
            output,
        }
    }
}
