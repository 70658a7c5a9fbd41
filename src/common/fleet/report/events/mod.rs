//! The recent runs of an event hook's command, as its host reports them and as a wait reads them.
//!
//! A host cannot know who waits, so it reports its last few runs for a short time. [`RecentRuns`]
//! also remembers what it has dropped, so that a lost failure is never taken for a success.

#[cfg(test)]
mod tests;

use std::ops::Not;

use serde::{Deserialize, Serialize};

use oxetcd_base::api::Api;

use super::failure::keep_end;
use super::{DETAIL_BYTES_MAX, clean, clean_all};
use crate::rollout::{KeyScope, OUTPUT_BYTES_MAX};

/// The endpoint at which a client waits until event hooks have run for its write.
pub const EVENTS_PATH: &str = "/v2/fleet/events";

/// The maximum number of runs that a hook reports.
const RUNS_MAX: usize = 32;

/// The maximum total size of the outputs that a hook reports.
const OUTPUTS_BYTES_MAX: usize = 4 * OUTPUT_BYTES_MAX;

/// The seconds for which a run is reported. They outlast an election, or the restart of a member.
const RETENTION: u64 = 30;

/// The part of a host's report that only an event hook has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct EventProgress {
    pub scope: KeyScope,
    /// The problem that keeps the hook from running its command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inability: Option<String>,
    #[serde(skip_serializing_if = "Not::not")]
    pub is_running: bool,
    /// Whether the hook has `show-output: readers`.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_for_readers: bool,
    pub recent: RecentRuns,
}

/// The last runs of an event hook, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RecentRuns {
    /// The index that the hook had handled when this list began.
    start: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    runs: Vec<EventRun>,
    /// The highest index of a run that has left the list.
    dropped: u64,
    /// The highest index of a failed run that has left the list.
    dropped_failure: u64,
}

/// The latest attempt of the command for a change of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct EventRun {
    pub key: String,
    /// The index or revision of the change that the command has received.
    pub index: u64,
    /// The index of the first change that was merged into this run, as by `debounce`. Without one, it equals `index`.
    pub first_index: u64,
    /// Whether the change has written the value that the key already had. The history lacks such a write.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_repetition: bool,
    /// The time at which the command has ended, in seconds since 1970.
    pub time: u64,
    /// The exit status, as a shell would report it.
    pub status: u8,
    /// The exit status or timeout of a failed command, such as `exit 1` or `timeout after 5 s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// Whether the host will run the failed command again.
    #[serde(skip_serializing_if = "Not::not")]
    pub will_retry: bool,
    /// The last lines of the command's stdout and stderr.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub output: String,
    /// The reason why `output` is empty although the command has printed something.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub withheld: Option<Withholding>,
}

/// The reason why a run lacks its output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Withholding {
    /// The caller may not read it.
    Permission,
    /// The keys are secret, or the caller has asked to hide values.
    Secret,
    /// The hook has `show-output: none`, the output did not fit into the report, or the write was a plain one.
    #[serde(other)]
    OnHost,
}

/// A request for the results of the event hooks that watch some keys.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct EventQuery {
    pub api: Api,
    /// The keys that are written or removed.
    pub keys: Vec<String>,
    /// The prefixes of a keys file, for [`EventResults::has_hooks`].
    pub prefixes: Vec<String>,
    /// The write to wait for. Without one, the response says which hooks would run.
    pub write: Option<WriteSpan>,
}

/// The indexes or revisions of a write. No other write of its keys lies between them.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct WriteSpan {
    /// An index before the first written key.
    pub after: u64,
    /// The index of the last written key.
    pub index: u64,
}

/// The response to an [`EventQuery`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct EventResults {
    /// The hooks that watch one of the keys, sorted by host and name.
    pub hooks: Vec<EventResult>,
    /// Whether a hook that reports its runs watches one of the keys, or a key below the prefixes.
    pub has_hooks: bool,
    /// Whether the member has started so recently that it may not know all hosts.
    pub lacks_reports: bool,
    /// The member's present index or revision.
    pub index: u64,
}

/// The result of one event hook on one host for a write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EventResult {
    pub host: String,
    pub hook: String,
    pub state: EventState,
    /// Why the hook is unable, or the failure that delays a waiting hook.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    #[serde(default)]
    pub runs: Vec<EventRun>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EventState {
    /// The hook has not read its keys yet, so it might miss a write.
    Starting,
    Waiting,
    /// The hook is running its command, possibly for an earlier change.
    Running,
    Succeeded,
    Failed,
    /// The hook is stopped, or cannot read its keys.
    Unable,
    Silent,
    /// The hook is past the write, but its report does not say how that has ended.
    #[serde(other)]
    Unknown,
}

impl EventState {
    /// Returns whether a result is still to come.
    pub fn is_pending(self) -> bool {
        matches!(self, Self::Starting | Self::Waiting | Self::Running)
    }
}

impl EventRun {
    fn covers(&self, write: WriteSpan) -> bool {
        self.index > write.after && self.first_index <= write.index
    }

    /// Removes the output, if there is any, and records why.
    pub fn withhold(&mut self, reason: Withholding) {
        if !std::mem::take(&mut self.output).is_empty() {
            self.withheld = Some(reason);
        }
    }
}

impl RecentRuns {
    /// Creates the list of a hook that has handled all changes up to `start`.
    pub fn starting_at(start: u64) -> Self {
        Self {
            start,
            ..Self::default()
        }
    }

    /// Adds a run, which replaces an earlier attempt for the same change.
    pub fn add(&mut self, run: EventRun) {
        self.expire(run.time);
        self.runs
            .retain(|earlier| earlier.key != run.key || earlier.index != run.index);
        self.runs.push(run);
        self.shrink();
    }

    /// Returns whether runs follow each other so quickly that they displace each other.
    pub fn is_full(&self) -> bool {
        self.runs.len() >= RUNS_MAX
    }

    /// Drops the runs that are too old at `now`.
    pub fn expire(&mut self, now: u64) {
        while let Some(oldest) = self.runs.first()
            && now.abs_diff(oldest.time) > RETENTION
        {
            self.drop_run(0);
        }
    }

    /// Drops all runs.
    pub(super) fn clear(&mut self) {
        while !self.runs.is_empty() {
            self.drop_run(0);
        }
    }

    /// Lists the runs for `write`, of any key.
    pub fn list(&self, write: WriteSpan) -> impl Iterator<Item = &EventRun> {
        self.runs.iter().filter(move |run| run.covers(write))
    }

    /// Lists the failed runs that the hook is going to repeat.
    pub fn list_retried(&self) -> impl Iterator<Item = &EventRun> {
        self.runs.iter().filter(|run| run.will_retry)
    }

    /// Returns how the command has ended for a write of `keys`, or `None` if that is still to come.
    /// The hook has handled all changes up to the index `handled`.
    pub fn judge<'k>(
        &self,
        keys: impl Iterator<Item = &'k str> + Clone,
        write: WriteSpan,
        handled: u64,
    ) -> Option<EventState> {
        // The first failure is the result, so that a wait does not sit through the retries.
        let mut failed = self.list(write).filter(|run| run.failure.is_some());
        if failed.any(|run| keys.clone().any(|key| key == run.key)) {
            return Some(EventState::Failed);
        }

        let has_run = |key: &str| self.list(write).any(|run| run.key == key);
        if keys.clone().all(has_run) {
            return Some(EventState::Succeeded);
        }
        if handled < write.index {
            return None;
        }

        let has_seen_write = self.start <= write.after;
        let has_dropped_only_successes =
            self.dropped > write.after && self.dropped_failure <= write.after;
        if has_seen_write && has_dropped_only_successes {
            Some(EventState::Succeeded)
        } else {
            Some(EventState::Unknown)
        }
    }

    /// Keeps the list within its limits. Failures and recent runs give way last.
    fn shrink(&mut self) {
        while self.runs.len() > RUNS_MAX {
            let earlier = &self.runs[..RUNS_MAX];
            let success = earlier.iter().position(|run| run.failure.is_none());
            self.drop_run(success.unwrap_or(0));
        }

        let mut runs = Vec::from_iter(self.runs.iter_mut().rev());
        runs.sort_by_key(|run| run.failure.is_none());
        let mut size = 0;
        for run in runs {
            size += run.output.len();
            if size > OUTPUTS_BYTES_MAX {
                run.withhold(Withholding::OnHost);
            }
        }
    }

    fn drop_run(&mut self, position: usize) {
        let run = self.runs.remove(position);
        self.dropped = self.dropped.max(run.index);
        if run.failure.is_some() {
            self.dropped_failure = self.dropped_failure.max(run.index);
        }
    }
}

impl EventProgress {
    pub(super) fn bound(&mut self) {
        // Leave the keys intact, because they select the runs and decide who may read them.
        clean_all(&mut self.inability, DETAIL_BYTES_MAX);
        for run in &mut self.recent.runs {
            if let Some(failure) = &mut run.failure {
                clean(failure, DETAIL_BYTES_MAX);
            }
            keep_end(&mut run.output, OUTPUT_BYTES_MAX);
        }
        self.recent.shrink();
    }
}
