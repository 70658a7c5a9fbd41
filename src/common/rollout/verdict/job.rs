//! Describes the change that a command waits for, and the queries that the command sends meanwhile.

use std::collections::BTreeSet;

use oxetcd_fleet::rollout::{ChangeProgress, Group, HookResult, HookStage};

use super::instances::AwaitedInstances;

/// A hook, and the name of its host.
pub(super) type HookId = (Group, String);

/// A command that waits for the hosts.
#[derive(Clone, Debug, Default)]
pub struct Job {
    pub goal: Goal,
    /// The ID of the change that the command has written, if any key differed.
    pub change: Option<u64>,
    /// The state of the hooks just before the write. It lists the changes that were in progress,
    /// which the cluster no longer does once they have failed.
    pub start: ChangeProgress,
    /// Whether the keys can be in force without any hook, as before the first host of a role boots.
    pub allows_no_hooks: bool,
    /// Whether the command reports which hosts it has altered, and so must wait for them to tell.
    pub lists_effects: bool,
    pub instances: Option<AwaitedInstances>,
}

/// The keys that must be in force for a job to succeed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Goal {
    /// No keys: the job only checks instances.
    #[default]
    Instances,
    /// The keys of the change, for which the leader must have recorded a success.
    Outcome,
    /// The keys of an undo, which must not be undone itself.
    Undo,
    /// All keys of a file or a site, including those that already had their values.
    File,
    /// The keys that some rollouts have when the job begins, whoever has written them.
    Rollouts,
}

/// An observation that a verdict lacks. Each has a `record_` method in `JobObservations`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Question {
    /// The hooks' progress with this change.
    Change(u64, ChangeRole),
    /// What this change has left behind according to the reports: its effects, and the paths of an undo.
    Leftovers(u64),
    /// The overlap of this change with the keys of the file that the job has left as they were.
    Overlap(u64),
    /// The present hooks, and the changes in progress.
    Present,
    /// The progress of the lagging hooks.
    Lagging,
    /// The hosts' confirmation of the present keys.
    Keys,
    /// The writes that have taken those keys back during the wait.
    Reversals,
    /// The other jobs that have run, and may have failed the confirmation of the keys.
    OtherJobs,
    /// The keys that differ from the file now, and the changes that have written them.
    Values,
    /// The hosts that were altered when they caught up with earlier changes.
    Effects,
    /// The healthy instances.
    Instances,
}

/// The reason why a job follows a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChangeRole {
    Own,
    /// The change has replaced values of the change with this ID, and the hooks have applied it instead.
    Replaces(u64),
    /// The change was in progress, and the job has no change with an outcome of its own.
    Adopted,
    /// The change has written other keys of the job's file.
    OtherKeys,
}

/// Lists the hooks that may have lacked values when a job began.
pub fn list_lagging_at_start(start: &ChangeProgress) -> BTreeSet<(Group, String)> {
    let absent = start.behind.iter().filter(|hook| is_absent(hook));
    list_unfinished(start.list_lagging())
        .chain(absent.map(to_id))
        .collect()
}

pub(super) fn list_unfinished(hooks: &[HookResult]) -> impl Iterator<Item = HookId> {
    hooks.iter().filter(|hook| is_unfinished(hook)).map(to_id)
}

pub(super) fn is_unfinished(hook: &HookResult) -> bool {
    hook.stage.is_unfinished()
}

/// Returns whether the hook counts only if its host returns.
pub(super) fn is_absent(hook: &HookResult) -> bool {
    matches!(hook.stage, HookStage::Silent | HookStage::Drained)
}

pub(super) fn to_id(hook: &HookResult) -> HookId {
    (hook.group.clone(), hook.host.clone())
}
