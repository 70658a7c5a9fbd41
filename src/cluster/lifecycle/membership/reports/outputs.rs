//! The output that came with failed steps. Each member keeps it in memory, and asks the others for theirs.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use oxetcd_fleet::report::{StepOutput, bound_output, digest, to_json};
use oxetcd_fleet::rollout::Group;
use oxetcd_replication::transport::timeouts::scaled;

use super::{Query, Reports, lock};

/// The largest number of outputs. A further one displaces the oldest, those of unproven steps first.
const OUTPUTS_MAX: usize = 1024;

/// The longest delay of a listing by a member that does not respond.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The identity of one host's failure with one state of the keys.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FailureId {
    digest: u64,
    /// Whether the step was proven, so that an unproven one cannot replace its output.
    is_proven: bool,
}

/// The outputs, each with the time at which a member received it.
#[derive(Default)]
pub(super) struct Outputs(BTreeMap<FailureId, (Instant, StepOutput)>);

/// An output as one member sends it to another.
#[derive(Serialize, Deserialize)]
pub(super) struct SharedOutput {
    age: Duration,
    output: StepOutput,
}

impl FailureId {
    pub fn new(group: &Group, host: &str, state: &str, is_proven: bool) -> Self {
        let digest = digest(&to_json(&(group.label(), &group.hook, host, state)));
        Self { digest, is_proven }
    }
}

impl Outputs {
    pub(super) fn share(&self, failure: FailureId) -> Option<SharedOutput> {
        let (received, output) = self.0.get(&failure)?;
        Some(SharedOutput {
            age: received.elapsed(),
            output: output.clone(),
        })
    }

    /// Stores an output, unless that of a later attempt is known.
    fn insert(&mut self, failure: FailureId, received: Instant, mut output: StepOutput) {
        let known = self.0.get(&failure);
        if known.is_some_and(|(time, _)| *time > received) {
            return;
        }

        bound_output(&mut output);
        self.0.insert(failure, (received, output));

        if self.0.len() > OUTPUTS_MAX {
            let entries = self.0.iter();
            let oldest = entries.min_by_key(|(id, (time, _))| (id.is_proven, *time));
            if let Some((&id, _)) = oldest {
                self.0.remove(&id);
            }
        }
    }
}

impl Reports {
    /// Keeps the output of a step that this member has received.
    pub fn keep_output(&self, failure: FailureId, output: StepOutput) {
        lock(&self.outputs).insert(failure, Instant::now(), output);
    }

    /// Returns the latest output of a failure that any member has.
    pub async fn gather_output(&self, failure: FailureId) -> Option<StepOutput> {
        let query = Query::Output(failure);
        let requests = self.list_others().into_iter().map(async |member| {
            let response = self.ask::<Option<SharedOutput>>(&member, &query).await;
            if let Ok((Some(shared), asked)) = response
                && let Some(received) = asked.checked_sub(shared.age)
            {
                lock(&self.outputs).insert(failure, received, shared.output);
            }
        });
        let _ = timeout(scaled(TIMEOUT), join_all(requests)).await;

        Some(lock(&self.outputs).share(failure)?.output)
    }
}
