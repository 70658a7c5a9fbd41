//! Makes `apply --undo-on-failure` wait for the open changes of its hooks, so that its own change
//! is the only suspect of a failure.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use oxetcd_base::api::Api;
use oxetcd_fleet::history::{PlannedChange, WantedKeys};
use oxetcd_fleet::rollout::{
    ChangeQueue, ChangeQueueQuery, OpenChange, OpenState, QueuedJob, UnrecordedWrite,
};

use super::revert::list_reverted;
use crate::Exit;
use crate::frame::session::Session;
use crate::wait::change::report::ChangeReport;
use crate::wait::change::verb::Verb;
use crate::wait::deadline::WaitDeadline;
use crate::wait::explain::RESPONSE_TIMEOUT;
use crate::wait::follow::POLL_INTERVAL;
use crate::wait::progress::{print_progress, print_warning};

/// The grace period before a job overtakes a stuck change. The restart of a hook service or a
/// follower's retry also makes a change look stuck for a moment.
const STUCK_GRACE: Duration = Duration::from_secs(5);

/// The maximum number of times that a job waits for further ordinary writes. Those do not queue, so
/// a program that keeps writing a watched key would otherwise block the job forever.
const WRITE_WAITS_MAX: usize = 10;

/// A job's wait for the changes ahead of it.
#[derive(Default)]
pub(crate) struct QueueWait {
    /// Whether the job has `--now`.
    is_urgent: bool,
    /// The open changes that the job takes back.
    reverted: Vec<u64>,
    /// The number of the job's writes that were refused because another write came first.
    pub(super) conflicts: usize,
    limit: Option<Duration>,
    /// The ID under which the job has taken a place at the member.
    job: Option<u64>,
    /// The deadline of the job, once it has had to wait.
    deadline: Option<WaitDeadline>,
    /// The awaited changes by ID, each with its lowest number of pending hooks so far.
    awaited: BTreeMap<u64, usize>,
    stuck_since: BTreeMap<u64, Instant>,
    write_waits: usize,
    /// The last write that the job has waited for, and that the history lacks.
    unrecorded_write: Option<UnrecordedWrite>,
}

impl QueueWait {
    pub(crate) fn new(is_urgent: bool, limit: Option<Duration>) -> Self {
        Self {
            is_urgent,
            limit,
            ..Self::default()
        }
    }

    pub(crate) fn is_urgent(&self) -> bool {
        self.is_urgent
    }

    /// Returns whether the job restores the state before an open change.
    pub(super) fn is_revert(&self) -> bool {
        !self.reverted.is_empty()
    }

    /// Returns the verb of the job that has passed this queue.
    pub(crate) fn to_verb(&self, undo_on_failure: bool) -> Verb {
        if self.is_revert() {
            Verb::Revert
        } else {
            Verb::Apply { undo_on_failure }
        }
    }

    /// Returns false once the job has had to wait. It must not cancel a job that came before it, and
    /// that has only written its change since.
    pub(crate) fn may_revert(&self) -> bool {
        self.deadline.is_none()
    }

    pub(super) fn skips_queue(&self) -> bool {
        self.is_urgent || self.is_revert()
    }

    /// Waits until no open change blocks the job. If none did, returns the queue, and the job may
    /// write. Returns `None` after a wait, because the job must then compare its file again.
    pub(crate) async fn wait(
        &mut self,
        session: &Session,
        wanted: &WantedKeys,
        plan: &PlannedChange,
        watched: &[String],
    ) -> Result<Option<ChangeQueue>, Exit> {
        let id = *self
            .job
            .get_or_insert_with(|| RandomState::new().hash_one(std::process::id()));
        let query = ChangeQueueQuery {
            api: wanted.api,
            keys: list_affected_keys(wanted, plan, watched),
            job: Some(QueuedJob {
                id,
                prefixes: wanted.list_roots(),
            }),
        };
        let mut deadline = self.deadline();
        let mut has_waited = false;

        loop {
            let read = || session.client.fetch_change_queue(&query);
            let mut queue = deadline.retry(session, read).await?;
            // A job that changes nothing follows the open changes instead of waiting for them here.
            // After an undo, it would only repeat the failure.
            if plan.keys.is_empty() {
                queue.ahead.clear();
                queue.unrecorded_write = None;
            }

            if self.may_revert() {
                self.reverted = Box::pin(list_reverted(session, &queue.ahead, &plan.keys)).await;
            }
            if self.skips_queue() || self.write_waits > WRITE_WAITS_MAX {
                queue.unrecorded_write = None;
            }

            let blocking = self.list_blocking(&queue, Instant::now());
            let awaits_job = queue.earlier_jobs > 0 && !self.skips_queue();
            let obstacle = match blocking.first() {
                Some(change) => format!("change {}", change.id),
                None if queue.unrecorded_write.is_some() => "an earlier write".to_owned(),
                None if awaits_job => "another job".to_owned(),
                None if has_waited => return Ok(None),
                None => return Ok(Some(queue)),
            };

            if awaits_job && !has_waited {
                print_progress(session, "waiting for an earlier job of the same prefixes");
            }
            for change in &blocking {
                if !self.awaited.contains_key(&change.id) {
                    print_progress(session, &describe_wait(change));
                }
            }
            if let Some(write) = queue.unrecorded_write {
                if self.unrecorded_write.is_none() {
                    let line = "waiting for an earlier write, which the hooks are still applying (--now skips the queue)";
                    print_progress(session, line);
                }
                if self.note_unrecorded_wait(write) {
                    deadline.note_progress();
                }
            }
            // An earlier job has a deadline of its own, so the wait for it counts as progress.
            if self.note_wait(&blocking) || awaits_job {
                deadline.note_progress();
            }

            if deadline.remaining().is_zero() {
                return Err(Exit::incomplete(format!(
                    "{obstacle}, which is ahead in the queue, is {}; see etcdctl rollout status\n\
                     nothing was changed; repeat the command, or skip the queue with --now",
                    deadline.describe()
                )));
            }
            self.deadline = Some(deadline.clone());
            has_waited = true;
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Gives up the job's place. Ignores a failure, because the place also expires by itself.
    pub(crate) async fn leave(&self, session: &Session, api: Api, prefixes: &[String]) {
        let Some(id) = self.job else {
            return;
        };

        let query = ChangeQueueQuery {
            api,
            keys: prefixes.to_vec(),
            job: Some(QueuedJob {
                id,
                prefixes: Vec::new(),
            }),
        };
        let _ = timeout(RESPONSE_TIMEOUT, session.client.fetch_change_queue(&query)).await;
    }

    /// Returns the deadline for the job's next wait. The time in the queue counts towards
    /// `--timeout`.
    pub(crate) fn deadline(&self) -> WaitDeadline {
        let running = self.deadline.clone();
        let mut deadline = running.unwrap_or_else(|| WaitDeadline::new(self.limit));
        deadline.note_progress();
        deadline
    }

    /// Reports the changes that the job has waited for, and warns of those in `passed`, the queue
    /// at the time of its write.
    pub(crate) fn report(
        &self,
        session: &Session,
        passed: &ChangeQueue,
        report: &mut ChangeReport,
    ) {
        for id in &self.reverted {
            let line = format!("reverting change {id}, so that it reaches no further host");
            print_progress(session, &line);
        }

        let others = passed.ahead.iter();
        let others = others.filter(|change| !self.reverted.contains(&change.id));
        let warnings = Vec::from_iter(others.map(describe_skip));
        for warning in &warnings {
            print_warning(session, warning);
        }

        let json = json!({
            "waitedFor": Vec::from_iter(self.awaited.keys()),
            "skipped": Vec::from_iter(passed.ahead.iter().map(|change| change.id)),
            "warnings": warnings,
        });
        report.add_json("queue", json);
    }

    fn list_blocking<'a>(&mut self, queue: &'a ChangeQueue, now: Instant) -> Vec<&'a OpenChange> {
        let was_stuck = std::mem::take(&mut self.stuck_since);
        let mut blocking = Vec::new();

        for change in &queue.ahead {
            let may_end = match change.state {
                OpenState::Running | OpenState::Waiting => true,
                OpenState::Paused | OpenState::Failed => false,
                OpenState::Stuck => {
                    let since = was_stuck.get(&change.id).copied().unwrap_or(now);
                    self.stuck_since.insert(change.id, since);
                    now < since + STUCK_GRACE
                }
            };
            let is_endless = change.is_write && self.write_waits > WRITE_WAITS_MAX;
            if may_end && !is_endless && !self.skips_queue() {
                blocking.push(change);
            }
        }
        blocking
    }

    /// Records that the job waits for `blocking`. Returns whether those changes are making progress.
    fn note_wait(&mut self, blocking: &[&OpenChange]) -> bool {
        let has_new_write = blocking
            .iter()
            .any(|change| change.is_write && !self.awaited.contains_key(&change.id));
        self.write_waits += usize::from(has_new_write);

        let mut has_progress = false;
        for change in blocking {
            let fewest = self.awaited.entry(change.id).or_insert(usize::MAX);
            // A change has no pending hooks until the leader has processed it.
            if (1..*fewest).contains(&change.pending) {
                *fewest = change.pending;
                has_progress = true;
            }
            has_progress |= change.state == OpenState::Running;
        }
        has_progress
    }

    /// Records that the job waits for `write`. Returns whether the hooks are making progress with it.
    fn note_unrecorded_wait(&mut self, write: UnrecordedWrite) -> bool {
        let last = self.unrecorded_write.replace(write);
        let is_new = last.is_none_or(|last| last.applied != write.applied);
        self.write_waits += usize::from(is_new);
        is_new || write.is_running
    }
}

/// Lists the keys that select the hooks of a planned change: the changed keys, and those that its
/// new hook definitions will watch.
fn list_affected_keys(
    wanted: &WantedKeys,
    plan: &PlannedChange,
    watched: &[String],
) -> Vec<String> {
    if plan.keys.is_empty() {
        return wanted.list_roots();
    }

    let changed = plan.keys.iter().map(|diff| diff.key.to_text().into_owned());
    changed.chain(watched.iter().cloned()).collect()
}

fn describe_wait(change: &OpenChange) -> String {
    let id = change.id;
    match change.undoes {
        Some(undone) => format!("waiting for change {id}, the undo of change {undone}"),
        None => {
            format!("waiting for change {id}, which is still in progress (--now skips the queue)")
        }
    }
}

fn describe_skip(change: &OpenChange) -> String {
    let state = match change.state {
        OpenState::Running | OpenState::Waiting => "is still in progress",
        OpenState::Paused => "is paused",
        OpenState::Stuck => "needs an operator",
        OpenState::Failed => "has failed",
    };
    format!(
        "not waiting for change {}, which {state}; an automatic undo may be impossible",
        change.id
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to_queue(id: u64, state: OpenState, is_write: bool) -> ChangeQueue {
        ChangeQueue {
            ahead: vec![OpenChange {
                id,
                state,
                is_write,
                ..OpenChange::default()
            }],
            ..ChangeQueue::default()
        }
    }

    #[test]
    fn a_change_is_passed_only_if_it_stays_stuck() {
        let start = Instant::now();
        let mut wait = QueueWait::new(false, None);

        for (second, state, count) in [
            (0, OpenState::Stuck, 1),
            (4, OpenState::Running, 1),
            (6, OpenState::Stuck, 1),
            (10, OpenState::Stuck, 1),
            (11, OpenState::Stuck, 0),
        ] {
            let queue = to_queue(1, state, false);
            let blocking = wait.list_blocking(&queue, start + Duration::from_secs(second));
            assert_eq!(blocking.len(), count, "second {second}");
        }
    }

    #[test]
    fn a_stream_of_writes_is_passed_but_a_stream_of_jobs_is_not() {
        for (is_write, expected) in [(true, 11), (false, 50)] {
            let mut wait = QueueWait::new(false, None);
            for id in 0..50 {
                let queue = to_queue(id, OpenState::Running, is_write);
                let blocking = wait.list_blocking(&queue, Instant::now());
                wait.note_wait(&blocking);
            }
            assert_eq!(wait.awaited.len(), expected);
        }
    }
}
