//! The request and the response of `/v2/history/queue`, which lists the open changes that a guarded
//! change must wait for. The response has no key names, so it also covers changes that the caller
//! may not read.

use serde::{Deserialize, Serialize};

use crate::api::Api;

/// A query for the open changes of the hooks that watch any key at or below `keys`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ChangeQueueQuery {
    #[serde(default)]
    pub(crate) api: Api,
    pub(crate) keys: Vec<String>,
    pub(crate) job: Option<QueuedJob>,
}

/// A job that wants to keep its place among the waiting jobs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct QueuedJob {
    /// A random number that identifies the job.
    pub(crate) id: u64,
    /// The prefixes of the job's file, or none if the job gives up its place.
    pub(crate) prefixes: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ChangeQueue {
    /// The open changes, oldest first.
    pub(crate) ahead: Vec<OpenChange>,
    /// The number of waiting jobs that share a prefix with the job, and reached the member first.
    pub(crate) earlier_jobs: usize,
    /// The ID of the last change of any keys. A job passes it as the `after` of its apply.
    pub(crate) last_change: Option<u64>,
    /// Whether `after` is checked when the log entry is applied, as it is from cluster version 7
    /// on. Otherwise it only excludes the jobs that use the same member.
    pub(crate) is_exclusive: bool,
}

/// A change that is in progress, or that has failed and was neither undone nor corrected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct OpenChange {
    pub(crate) id: u64,
    pub(crate) state: OpenState,
    pub(crate) undoes: Option<u64>,
    /// Whether the change is an ordinary write, as opposed to an apply or an undo.
    pub(crate) is_write: bool,
    /// The number of hooks that have not finished with the change, summed over all hosts.
    pub(crate) pending: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum OpenState {
    /// A hook is in a step that has its own time limit.
    Running,
    Paused,
    /// The change cannot end without a repair or an operator's command.
    Stuck,
    Failed,
    /// No hook is at work, but the change is expected to continue.
    #[default]
    #[serde(other)]
    Waiting,
}
