//! Tracks the hooks that lack values of a keys file. `catch_up` waits for them.

use std::collections::BTreeSet;

use oxetcd_fleet::rollout::{ChangeProgress, Group, HookResult, HookStage};

use super::hooks::is_unfinished;

/// The hooks that are not known to have applied the awaited prefixes, each with its host.
#[derive(Clone, Default)]
pub(crate) struct LaggingHooks {
    pub(super) hooks: BTreeSet<(Group, String)>,
    /// The hosts that were silent or drained when their hooks were added.
    absent_hosts: BTreeSet<String>,
}

impl LaggingHooks {
    pub(crate) fn add_unfinished(&mut self, hooks: &[HookResult]) {
        let unfinished = hooks.iter().filter(|hook| is_unfinished(hook.stage));
        self.hooks.extend(unfinished.map(to_id));
    }

    /// Adds the hooks of silent and drained hosts. They count only if their host returns.
    pub(super) fn add_absent(&mut self, hooks: &[HookResult]) {
        for hook in hooks {
            if matches!(hook.stage, HookStage::Silent | HookStage::Drained) {
                self.hooks.insert(to_id(hook));
                self.absent_hosts.insert(hook.host.clone());
            }
        }
    }

    /// Returns whether `host` was absent, and `present` has no sign of its return.
    fn is_still_absent(&self, host: &str, present: &ChangeProgress) -> bool {
        let shows_return = |hook: &HookResult| {
            hook.host == host && matches!(hook.stage, HookStage::Applied | HookStage::Removed)
        };
        self.absent_hosts.contains(host) && !present.hooks.iter().any(shows_return)
    }

    pub(super) fn has_rollout(&self, group: &Group) -> bool {
        self.hooks.iter().any(|(lagging, _)| lagging == group)
    }

    /// Lists the results of those services of a site that no longer lag in `present`.
    pub(super) fn list_caught_up(&self, present: &ChangeProgress) -> Vec<HookResult> {
        let mut results = Vec::new();

        for (group, host) in &self.hooks {
            // Skip an absent host, because its hooks also disappear when the cluster forgets it.
            if self.is_still_absent(host, present) {
                continue;
            }

            let listed = present
                .hooks
                .iter()
                .find(|hook| hook.host == *host && hook.group == *group);
            let is_gone = listed.is_none_or(|hook| hook.stage == HookStage::Removed);

            if is_gone && !present.lacks_reports {
                results.push(HookResult {
                    host: host.clone(),
                    group: group.clone(),
                    stage: HookStage::Removed,
                    phase: None,
                    reason: None,
                    changed: Some(true),
                });
            } else if let Some(hook) = listed
                && hook.stage == HookStage::Applied
            {
                results.push(hook.clone());
            }
        }
        results
    }

    pub(crate) fn remove_applied(&mut self, hooks: &[HookResult]) {
        for hook in hooks.iter().filter(|hook| hook.stage == HookStage::Applied) {
            self.hooks.remove(&to_id(hook));
        }
    }
}

pub(super) fn to_id(hook: &HookResult) -> (Group, String) {
    (hook.group.clone(), hook.host.clone())
}
