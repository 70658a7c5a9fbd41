//! Describes a failure outside a turn, as in a retirement or while a balancer follows its backends.

use oxetcd_fleet::report::{StepFailure, StepOutput, bound_output};
use oxetcd_hookfile::schema::turn::ShowOutput;

use super::apply::{ApplyError, Attempt};
use crate::hook::status;

impl Attempt {
    /// Returns `error` with the output of the last command, for the host's report.
    pub(crate) fn explain(&self, error: &ApplyError, index: u64) -> StepFailure {
        let (step, text) = error.explain(&self.output);
        let audience = self.plan.hook.turn.show_output;

        let mut output = StepOutput::default();
        if audience != ShowOutput::Nobody {
            output.is_for_readers = audience == ShowOutput::Readers;
            output.text = text;
            bound_output(&mut output);
        }

        let subjects = self.plan.subjects().into_iter();
        StepFailure {
            step: step.to_owned(),
            reason: error.summary(),
            cause: Some(error.to_cause()),
            time: status::now(),
            index,
            api: self.plan.subject.api,
            keys: subjects.map(|subject| subject.key).collect(),
            output,
        }
    }
}
