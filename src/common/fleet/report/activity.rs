//! The steps that a hook is running, as its host reports them and as the API shows them.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use super::{NAME_BYTES_MAX, clean_all};
use crate::rollout::{Group, TurnStep};

/// The endpoint that lists the present steps of the hooks on all hosts.
pub const ACTIVITY_PATH: &str = "/v2/fleet/activity";

/// The header with which a caller asks for output that may quote a secret. It grants no permission.
pub const SHOW_OUTPUT_HEADER: &str = "x-oxetcd-show-output";

/// The maximum number of steps that a hook reports. It has room for a turn and its rollback.
pub const STEPS_MAX: usize = 24;

/// One run of a step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TimedStep {
    /// A number that distinguishes this run from the hook's others.
    pub id: u64,
    pub step: TurnStep,
    /// The time that the step has taken so far. It is a duration, because the clocks of hosts differ.
    pub elapsed_ms: u64,
    #[serde(skip_serializing_if = "Not::not")]
    pub is_running: bool,
    #[serde(skip_serializing_if = "Not::not")]
    pub is_rollback: bool,
}

/// The current activity of a hook. An idle hook reports none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Activity {
    /// The recent steps, oldest first. Those that have ended let a client list steps between its polls.
    pub steps: Vec<TimedStep>,
    /// The last line that the running step has printed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
    /// Whether the hook has `show-output: readers`.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_for_readers: bool,
}

/// The activity of one hook on one host, with its output only if the caller may read that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListedActivity {
    pub host: String,
    #[serde(flatten)]
    pub group: Group,
    /// All keys that the hook watches.
    pub keys: Vec<String>,
    pub steps: Vec<TimedStep>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
    /// Whether the caller would get `output` with [`SHOW_OUTPUT_HEADER`].
    #[serde(default, skip_serializing_if = "Not::not")]
    pub is_output_on_request: bool,
}

impl Activity {
    pub(super) fn bound(&mut self) {
        let excess = self.steps.len().saturating_sub(STEPS_MAX);
        self.steps.drain(..excess);

        clean_all(&mut self.output, NAME_BYTES_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_step_of_a_later_release_is_read() {
        let json = r#"{"steps":[{"id":7,"step":"reboot","elapsedMs":20,"isRunning":true}]}"#;
        let activity: Activity = serde_json::from_str(json).expect("the JSON is valid");

        assert_eq!(activity.steps[0].step, TurnStep::Other);
        assert!(activity.steps[0].is_running);
    }
}
