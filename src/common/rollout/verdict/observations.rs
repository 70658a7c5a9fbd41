//! Accumulates a job's observations of the cluster.
//!
//! A job keeps the first evidence that a change has ended, or that a hook has caught up. So later
//! changes by other jobs cannot prolong its wait.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use oxetcd_fleet::history::{ByteString, HistoryEntry};
use oxetcd_fleet::rollout::{ChangeOutcome, ChangeProgress, HookResult, HookStage, Supersession};
use oxetcd_fleet::services::view::ServiceView;

use super::job::{
    ChangeRole, HookId, Job, Question, is_absent, is_unfinished, list_lagging_at_start,
    list_unfinished, to_id,
};
use super::keys::{KeysProgress, Reversal};

#[derive(Clone, Debug, Default)]
pub struct JobObservations {
    pub(super) job: Job,
    /// The time since the wait began.
    now: Duration,
    /// The time at which each question was first asked.
    asked_at: BTreeMap<Question, Duration>,
    /// The questions for which the job's time is over.
    overdue: BTreeSet<Question>,
    changes: BTreeMap<u64, ChangeProgress>,
    /// For each change, the ID of the last change of any keys while it was in progress.
    last_concurrent: BTreeMap<u64, u64>,
    pub(super) overlaps: BTreeMap<u64, bool>,
    pub(super) present: Option<ChangeProgress>,
    pub(super) lag: Option<Lag>,
    pub(super) keys: Option<KeysProgress>,
    pub(super) reversals: Option<Vec<Reversal>>,
    /// The IDs of a change that was in progress when the hosts were probed, and of its later undo.
    pub(super) undo: Option<(u64, u64)>,
    /// The IDs of other jobs' changes, each with whether the keys were checked again after it.
    other_jobs: BTreeMap<u64, bool>,
    /// The keys that differ from the file, and the changes since the job's write.
    pub(super) values: Option<(Vec<ByteString>, Vec<HistoryEntry>)>,
    /// The results of the services that were behind at the start, and have caught up.
    pub(super) effects: Option<Vec<HookResult>>,
    pub(super) instances: Option<ServiceView>,
}

/// The state of the hooks that lack awaited values, for which the job has no outcome.
#[derive(Clone, Debug)]
pub(super) struct Lag {
    /// The hooks that have not caught up since the job began.
    pub(super) remaining: BTreeSet<HookId>,
    /// Their last results, as far as the member has their hosts' reports.
    pub(super) results: Vec<HookResult>,
    /// The last time at which not all of them had failed.
    pub(super) pending_at: Duration,
}

impl JobObservations {
    pub fn new(job: Job) -> Self {
        Self {
            job,
            ..Self::default()
        }
    }

    pub fn job(&self) -> &Job {
        &self.job
    }

    /// Sets the clock before an attempt to answer `question`. Returns the time since the first attempt.
    pub fn begin_attempt(&mut self, question: Question, now: Duration) -> Duration {
        self.now = now;
        self.asked_at.entry(question).or_insert(now);
        self.measure_wait(question)
    }

    /// Records that the job's time is over, so that the last answer to `question` must do.
    pub fn give_up(&mut self, question: Question) {
        self.overdue.insert(question);
    }

    /// Records the progress of a change, or the leftovers of an undo.
    pub fn record_change(&mut self, id: u64, progress: ChangeProgress) {
        if progress.outcome == Some(ChangeOutcome::InProgress) {
            self.last_concurrent.insert(id, progress.last_change);
        }
        self.changes.insert(id, progress);
    }

    pub fn record_overlap(&mut self, id: u64, has_other_key: bool) {
        self.overlaps.insert(id, has_other_key);
    }

    pub fn record_present(&mut self, present: ChangeProgress) {
        self.present = Some(present);
    }

    /// Records the present state of the hooks. Returns whether a lagging hook has caught up.
    pub fn record_lagging(&mut self, present: &ChangeProgress) -> bool {
        let before = self.list_lagging();
        let mut results = present.list_lagging().to_vec();
        results.retain(|hook| is_unfinished(hook) && before.contains(&to_id(hook)));

        // A hook has caught up if the member lists it as finished, or knows that it is gone.
        let mut remaining = BTreeSet::from_iter(results.iter().map(to_id));
        if present.lacks_reports {
            let listed = BTreeSet::from_iter(present.hooks.iter().map(to_id));
            remaining.extend(before.difference(&listed).cloned());
        }
        let has_advanced = remaining.len() < before.len();

        self.note_lag(remaining, results);
        has_advanced
    }

    fn note_lag(&mut self, remaining: BTreeSet<HookId>, results: Vec<HookResult>) {
        let is_pending = results.is_empty() || results.iter().any(|hook| hook.stage.is_pending());
        let pending_at = match &self.lag {
            Some(lag) if !is_pending => lag.pending_at,
            Some(_) | None => self.now,
        };
        self.lag = Some(Lag {
            remaining,
            results,
            pending_at,
        });
    }

    pub fn record_keys(&mut self, keys: KeysProgress) {
        let mut results = keys.results.clone();
        results.retain(is_unfinished);
        self.note_lag(results.iter().map(to_id).collect(), results);
        self.keys = Some(keys);
    }

    /// Records the reversals whose keys have changed, and the history since the changes that were `open` at first.
    pub fn record_reversals(
        &mut self,
        reversals: Vec<Reversal>,
        open: &[u64],
        mut history: Vec<HistoryEntry>,
    ) {
        // Do not rely on `undone_by`, which is set only after the leader has processed the undo.
        history.retain(|entry| !open.contains(&entry.id));
        let mut undos = history
            .iter()
            .filter_map(|entry| Some((entry.undoes?, entry.id)));
        self.undo = undos.find(|(undone, _)| open.contains(undone));
        self.reversals = Some(reversals);
    }

    /// Records the changes of other jobs that are in progress.
    pub fn record_open_jobs(&mut self, open: impl IntoIterator<Item = u64>) {
        for id in open {
            self.other_jobs.entry(id).or_insert(false);
        }
    }

    /// Records that no other job is at work, and which later changes the cluster has undone.
    ///
    /// No job queues behind one that has no change. If the next job fails and is undone, the
    /// confirmation of the keys fails too, although the file is in force again. So each other job
    /// earns one more confirmation.
    pub fn record_ended_jobs(&mut self, undone: impl IntoIterator<Item = u64>) {
        self.record_open_jobs(undone);
        if self.other_jobs.values().all(|is_checked| *is_checked) {
            self.give_up(Question::OtherJobs);
            return;
        }

        self.keys = None;
        self.lag = None;
        self.reversals = None;
        self.asked_at.remove(&Question::Keys);
        self.overdue.remove(&Question::Keys);
        for is_checked in self.other_jobs.values_mut() {
            *is_checked = true;
        }
    }

    /// Records the keys that differ from the file, and their changes since the job's write, newest first.
    pub fn record_values(&mut self, differing: Vec<ByteString>, later: Vec<HistoryEntry>) {
        self.values = Some((differing, later));
    }

    /// Records the results of the services that no longer lag in `present`, or have been retired.
    pub fn record_effects(&mut self, present: &ChangeProgress) {
        let has_returned = |host: &str| {
            present.hooks.iter().any(|hook| {
                hook.host == host && matches!(hook.stage, HookStage::Applied | HookStage::Removed)
            })
        };

        let mut effects = Vec::new();
        for behind in self.list_behind() {
            // Skip an absent host, because its hooks also disappear when the cluster forgets it.
            if is_absent(behind) && !has_returned(&behind.host) {
                continue;
            }

            let mut hooks = present.hooks.iter();
            let listed = hooks.find(|hook| hook.host == behind.host && hook.group == behind.group);
            let is_gone = listed.is_none_or(|hook| hook.stage == HookStage::Removed);
            if is_gone && !present.lacks_reports {
                effects.push(HookResult {
                    stage: HookStage::Removed,
                    phase: None,
                    reason: None,
                    changed: Some(true),
                    ..behind.clone()
                });
            } else if let Some(hook) = listed
                && hook.stage == HookStage::Applied
            {
                effects.push(hook.clone());
            }
        }
        self.effects = Some(effects);
    }

    pub fn record_instances(&mut self, mut view: ServiceView) {
        if let Some(awaited) = &self.job.instances {
            awaited.select(&mut view);
        }
        self.instances = Some(view);
    }

    /// Returns whether a later write has replaced a value of the job's file.
    pub fn has_replaced_value(&self) -> bool {
        let values = self.values.as_ref();
        values.is_some_and(|(differing, _)| !differing.is_empty())
    }

    /// Returns the last view of the awaited instances.
    pub fn instances(&self) -> Option<&ServiceView> {
        self.instances.as_ref()
    }

    /// Returns the last results of the hooks that have not caught up.
    pub fn lagging_results(&self) -> &[HookResult] {
        self.lag.as_ref().map_or(&[], |lag| &lag.results)
    }

    /// Lists the results of the job's own change, and of the services that have caught up with earlier ones.
    pub fn list_results(&self) -> Vec<HookResult> {
        let effects = self.effects.iter().flatten();
        self.own_results().iter().chain(effects).cloned().collect()
    }

    /// Returns the job's own change, or the one that the hooks have applied instead, once that has ended.
    pub fn find_own_change(&self) -> Option<u64> {
        let (id, _) = self.follow(self.job.change?, ChangeRole::Own).ok()?;
        Some(id)
    }

    /// Returns the last progress of a change that has ended or is overdue, or else the question to ask.
    pub(super) fn find_ended(
        &self,
        id: u64,
        role: ChangeRole,
    ) -> Result<&ChangeProgress, Question> {
        let question = Question::Change(id, role);
        match self.changes.get(&id) {
            Some(progress) if has_ended(progress) || self.is_overdue(question) => Ok(progress),
            Some(_) | None => Err(question),
        }
    }

    /// Does the same as [`Self::find_ended`], but goes on to the change that the hooks have applied instead.
    pub(super) fn follow(
        &self,
        mut id: u64,
        mut role: ChangeRole,
    ) -> Result<(u64, &ChangeProgress), Question> {
        loop {
            let progress = self.find_ended(id, role)?;
            match progress.outcome {
                Some(ChangeOutcome::Superseded {
                    by,
                    result: Supersession::LaterApplied,
                }) if by > id => (id, role) = (by, ChangeRole::Replaces(id)),
                Some(_) | None => return Ok((id, progress)),
            }
        }
    }

    /// Lists the changes in progress that began while the file was rolling out. Newer ones, such as
    /// that of the next job in the queue, do not count, because the whole file was in force before them.
    pub(super) fn list_concurrent(&self, present: &ChangeProgress) -> Vec<u64> {
        let earlier = &self.job.start.in_progress;
        let is_concurrent = |id: &u64| present.in_progress.contains(id) && !earlier.contains(id);

        let of_file = self.last_concurrent.iter();
        let of_file = of_file.filter(|(id, _)| !is_concurrent(id));
        let last = of_file.map(|(_, last)| *last).max().unwrap_or(0);

        let mut concurrent = present.in_progress.clone();
        concurrent.retain(|id| *id <= last && !earlier.contains(id));
        concurrent
    }

    /// Lists the hooks that are not known to have all values of the file.
    pub(super) fn list_lagging(&self) -> BTreeSet<HookId> {
        if let Some(lag) = &self.lag {
            return lag.remaining.clone();
        }
        let results_of = |id: &u64| self.changes.get(id).map_or(&[][..], |change| &change.hooks);

        let mut lagging = list_lagging_at_start(&self.job.start);
        for id in &self.job.start.in_progress {
            lagging.extend(list_unfinished(results_of(id)));
        }

        // A hook that has applied the job's change has all earlier values too.
        for hook in self.find_own_change().iter().flat_map(results_of) {
            if hook.stage == HookStage::Applied {
                lagging.remove(&to_id(hook));
            }
        }

        for id in self
            .present
            .iter()
            .flat_map(|now| self.list_concurrent(now))
        {
            lagging.extend(list_unfinished(results_of(&id)));
        }
        lagging
    }

    /// Lists the services that were behind at the start, and for which the job's change has no result.
    pub(super) fn list_behind(&self) -> Vec<&HookResult> {
        let own = self.own_results().iter();
        let applied = own.filter(|hook| hook.stage == HookStage::Applied);
        let applied = BTreeSet::from_iter(applied.map(to_id));

        let mut behind = Vec::from_iter(&self.job.start.behind);
        behind.retain(|hook| is_unfinished(hook) || is_absent(hook));
        behind.retain(|hook| !applied.contains(&to_id(hook)));
        behind
    }

    pub(super) fn is_overdue(&self, question: Question) -> bool {
        self.overdue.contains(&question)
    }

    /// Returns the time between the first and the last attempt to answer `question`.
    pub(super) fn measure_wait(&self, question: Question) -> Duration {
        let first = self.asked_at.get(&question);
        first.map_or(Duration::ZERO, |first| self.measure_since(*first))
    }

    pub(super) fn measure_since(&self, time: Duration) -> Duration {
        self.now.saturating_sub(time)
    }

    fn own_results(&self) -> &[HookResult] {
        let own = self.job.change.and_then(|id| self.changes.get(&id));
        own.map_or(&[], |progress| &progress.hooks)
    }
}

/// Returns whether the outcome is final, all rollbacks have finished, and any automatic undo is recorded.
fn has_ended(progress: &ChangeProgress) -> bool {
    match &progress.outcome {
        None | Some(ChangeOutcome::Succeeded) => true,
        Some(ChangeOutcome::InProgress) => false,
        Some(ChangeOutcome::Failed { .. } | ChangeOutcome::Superseded { .. }) => {
            let awaits_undo = progress.is_undone() && progress.undone_by.is_none();
            !awaits_undo && !progress.is_rolling_back
        }
    }
}
