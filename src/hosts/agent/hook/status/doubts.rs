//! The reasons to doubt that a hook has its effect. They are shown beside its state, and never change it.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{HookStatus, Statuses, now};

/// A kind of doubt: its name in the summary, and a test of whether a hook has it.
type Kind = (&'static str, fn(&HookStatus) -> bool);

const KINDS: [Kind; 7] = [
    ("skipped changes", |hook| {
        hook.skips.describe(now()).is_some()
    }),
    ("a unit that is down", |hook| {
        !hook.list_down_units().is_empty()
    }),
    ("a key that looks like a mistake", |hook| {
        hook.odd_key.is_some()
    }),
    ("keys only in another keyspace or spelling", |hook| {
        hook.elsewhere.is_some()
    }),
    ("unwatched keys", |hook| hook.unwatched.is_some()),
    ("an edit that is not in force", |hook| {
        hook.refused_edit.is_some()
    }),
    ("a process outside a unit", |hook| {
        hook.stray_process.is_some()
    }),
];

/// A process that a hook's command has left behind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrayProcess {
    pub(in crate::hook) program: String,
    /// Whether the process has ended with an earlier hook service, and the command has not run since.
    pub(in crate::hook) was_killed: bool,
}

impl fmt::Display for StrayProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let program = &self.program;
        let fate = if self.was_killed {
            "which has ended with the previous hook service and is not started again"
        } else {
            "which systemd kills when the hook service stops or restarts"
        };
        write!(
            f,
            "its command has left the process {program} behind, {fate}; give that program a unit for `restart`, \
             or start it with systemd-run"
        )
    }
}

impl HookStatus {
    /// Lists the warnings that the hook may lack its effect although it is up to date.
    pub fn list_doubts(&self) -> Vec<String> {
        if self.process.is_none() {
            return Vec::new();
        }

        let mut doubts = self.list_down_units().to_vec();
        let others = [
            &self.odd_key,
            &self.elsewhere,
            &self.unwatched,
            &self.refused_edit,
        ];
        doubts.extend(others.into_iter().flatten().cloned());
        doubts.extend(self.stray_process.iter().map(StrayProcess::to_string));
        doubts.extend(self.skips.describe(now()));
        doubts
    }

    /// Lists none while the command runs, because that command may be restarting the units.
    fn list_down_units(&self) -> &[String] {
        if self.running_since.is_some() {
            return &[];
        }
        &self.down_units
    }
}

/// Counts the running hooks with each kind of doubt, and names the first of them.
pub(super) fn summarize(hooks: &Statuses) -> impl Iterator<Item = String> {
    KINDS.into_iter().filter_map(|(kind, applies)| {
        let mut doubtful = hooks
            .iter()
            .filter(|(_, hook)| hook.process.is_some() && applies(hook));
        let (name, _) = doubtful.next()?;

        let count = doubtful.count() + 1;
        let more = if count > 1 { ", ..." } else { "" };
        Some(format!("{count} with {kind} ({name}{more})"))
    })
}
