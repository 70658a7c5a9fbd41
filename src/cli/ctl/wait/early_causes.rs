//! Prints why a site's service has failed before the rollback and the undo. The final error comes
//! only after both, which can take minutes.

use std::collections::BTreeSet;

use oxetcd_fleet::rollout::{Group, HookResult, HookStage, Phase};

use super::explain::indent;
use super::failures::describe_failure;
use super::followed::FollowedChange;
use super::hooks::{DETAILED_FAILURES_MAX, summarize_hook};
use super::progress::print_progress;
use super::suspects::read_change;
use crate::Output;
use crate::frame::session::Session;
use crate::frame::site_names::name_keys_of;
use crate::frame::terminal::repeats::fold_repeats;

#[derive(Default)]
pub(super) struct EarlyCauses {
    /// The services and hosts whose failure was looked up.
    handled: BTreeSet<(Group, String)>,
}

impl EarlyCauses {
    pub(crate) async fn print(&mut self, session: &Session, followed: &mut FollowedChange) {
        if session.output == Output::Json {
            return;
        }

        for hook in &followed.progress.hooks {
            let is_wanted = precedes_wait(hook, followed)
                && hook.group.to_site().is_some()
                && self.handled.len() < DETAILED_FAILURES_MAX;
            if !is_wanted || !self.handled.insert((hook.group.clone(), hook.host.clone())) {
                continue;
            }

            // The change's index keeps an earlier failure from being shown as the cause.
            let Some(change) = read_change(session, followed.id).await else {
                continue;
            };
            let cause = describe_failure(session, &hook.host, &hook.group.hook, change.index).await;
            if !cause.is_empty() {
                let mut lines = vec![summarize_hook(hook)];
                lines.extend(indent(fold_repeats(&cause.join("\n"))));
                print_progress(session, &name_keys_of(&hook.group, &lines.join("\n")));
                followed.printed_causes.extend(cause);
            }
        }
    }
}

/// Returns whether `hook` has failed, and the hosts have something to take back.
fn precedes_wait(hook: &HookResult, followed: &FollowedChange) -> bool {
    let has_new_files = |other: &HookResult| {
        other.stage == HookStage::Applied && other.changed == Some(true)
            || other.stage == HookStage::Failed && !other.phase.is_some_and(Phase::is_undone)
    };
    let has_slow_undo =
        followed.is_undone_by_cluster() && followed.progress.hooks.iter().any(has_new_files);

    hook.stage == HookStage::RollingBack || hook.stage == HookStage::Failed && has_slow_undo
}
