//! The request and the response of `/v2/history/queue`, which lists the open changes that a guarded
//! change must wait for. The response has no key names, so it also covers changes that the caller
//! may not read.

use serde::{Deserialize, Serialize};

use oxetcd_base::api::Api;

/// A query for the open changes of the hooks that watch any key at or below `keys`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ChangeQueueQuery {
    #[serde(default)]
    pub api: Api,
    pub keys: Vec<String>,
    pub job: Option<QueuedJob>,
}

/// A job that wants to keep its place among the waiting jobs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct QueuedJob {
    /// A random number that identifies the job.
    pub id: u64,
    /// The prefixes of the job's file or its single key, or none if the job gives up its place.
    pub prefixes: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ChangeQueue {
    /// The open changes, oldest first.
    pub ahead: Vec<OpenChange>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unrecorded_write: Option<UnrecordedWrite>,
    /// The number of waiting jobs that share a prefix with the job, and reached the member first.
    pub earlier_jobs: usize,
    /// The ID of the last change of any keys. A job passes it as the `after` of its apply.
    pub last_change: Option<u64>,
    /// Whether `after` is checked when the log entry is applied. Only a cluster that is too old says no.
    pub is_exclusive: bool,
}

/// An unrecorded write that hooks are still applying. It has no ID, because the history lacks it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UnrecordedWrite {
    /// The lowest index that those hooks have applied.
    pub applied: u64,
    /// Whether one of them is in a step that has its own time limit.
    pub is_running: bool,
}

/// A change that is in progress, or that has failed and was neither undone nor corrected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct OpenChange {
    pub id: u64,
    pub state: OpenState,
    pub undoes: Option<u64>,
    /// Whether the change is an ordinary write, as opposed to an apply or an undo.
    pub is_write: bool,
    /// The number of hooks that have not finished with the change, summed over all hosts.
    pub pending: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OpenState {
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
