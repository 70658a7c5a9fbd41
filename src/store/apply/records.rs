//! Rollouts and drains; their rules are in `rollout`.

use crate::cluster::ClusterVersion;
use crate::fleet::rollout::{Change, Records, Refusal, Verdict};
use crate::store::{Action, Code, Error, Event, Store};

impl Store {
    /// Returns the rollouts and drains.
    pub(crate) fn records(&self) -> &Records {
        &self.records
    }

    /// Fails unless the cluster version has rollouts and drains.
    pub(crate) fn check_records(&self) -> Result<(), Refusal> {
        let is_supported = self.version >= ClusterVersion::V4;
        is_supported.then_some(()).ok_or(Refusal::Unsupported)
    }

    /// Applies a change of the records from the log; the index stays. The result tells only whether it was accepted.
    pub(super) fn apply_record_change(&mut self, change: &Change) -> Result<Event, Error> {
        let has_instance = matches!(change, Change::Step { instance, .. } if instance.is_some());
        let is_supported =
            self.check_records().is_ok() && (!has_instance || self.version >= ClusterVersion::V5);
        if is_supported && self.records.apply(change) == Ok(Verdict::Accepted) {
            return Ok(self.answer_without_change(Action::Update));
        }
        Err(Error {
            code: Code::TestFailed,
            cause: String::new(),
            index: self.index,
        })
    }
}
