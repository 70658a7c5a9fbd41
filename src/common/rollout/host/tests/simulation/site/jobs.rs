//! The operators' commands. Each answers the questions of its real verdict, as `etcdctl` does.

use std::collections::BTreeSet;
use std::time::Duration;

use oxetcd_fleet::history::{HistoryEntry, KeyDiff};
use oxetcd_fleet::rollout::ChangeOutcome;
use oxetcd_fleet::rollout::history::{ChangeHistory, KeyChange};

use super::checks::Expectation;
use super::probes::Probing;
use super::store::{SiteFile, compare};
use super::{Defect, Millis, SECOND, SITE, World, list_places};
use crate::verdict::{
    AwaitedInstances, ChangeRole, ChangeVerdict, Goal, Job, JobObservations, Question, decide,
};

/// The `--timeout` of each job.
const TIMEOUT: Millis = 90 * SECOND;

pub(super) struct RunningJob {
    pub(super) seen: JobObservations,
    pub(super) expected: Expectation,
    probing: Option<Probing>,
}

impl World {
    pub(super) fn apply(&mut self, file: SiteFile, undo_on_failure: bool) {
        let start = self.read_progress(None);
        let was_calm = self.is_calm();
        let change = self.write(
            file,
            KeyChange {
                undo_on_failure,
                ..KeyChange::default()
            },
        );

        let mut job = Job {
            goal: Goal::File,
            change,
            start,
            allows_no_hooks: true,
            lists_effects: true,
            instances: Some(AwaitedInstances {
                site: SITE.to_owned(),
                only: None,
            }),
        };
        match self.defect {
            Some(Defect::AwaitsOnlyOutcome) => job.goal = Goal::Outcome,
            Some(Defect::HidesInstances) => job.instances = None,
            Some(_) | None => {}
        }
        self.begin_job(job, list_places().collect(), was_calm);
    }

    pub(super) fn undo_last_change(&mut self) {
        let start = self.read_progress(None);
        let was_calm = self.is_calm();
        let before = self.store.file();
        let job = Job {
            goal: Goal::Undo,
            change: self.write_undo(self.store.index() - 1),
            start,
            allows_no_hooks: true,
            ..Job::default()
        };

        let after = self.store.file();
        let touched = list_places().filter(|&(host, service)| {
            before[service].value_on(host) != after[service].value_on(host)
        });
        self.begin_job(job, touched.collect(), was_calm);
    }

    /// Runs `rollout wait`, which covers the hosts that have registered the service, and keep it.
    pub(super) fn await_rollout(&mut self, service: usize) {
        let stored = self.store.file()[service];
        let places = BTreeSet::from_iter(list_places().filter(|&(host, other)| {
            let is_registered = self.hosts[host].hooks[service]
                .as_ref()
                .is_some_and(|hook| hook.good.is_some() && hook.reported.has_rollout);
            other == service && is_registered && stored.value_on(host).is_some()
        }));
        if places.is_empty() {
            return;
        }

        self.count("rollout wait");
        self.trace(format_args!("** wait for {places:?}"));
        self.jobs.push(RunningJob {
            seen: JobObservations::new(Job {
                goal: Goal::Rollouts,
                ..Job::default()
            }),
            expected: self.to_expectation(places, self.is_calm()),
            probing: Some(self.begin_probing(Some(service))),
        });
    }

    fn begin_job(&mut self, job: Job, places: BTreeSet<(usize, usize)>, was_calm: bool) {
        self.trace(format_args!("** job {:?} of {:?}", job.goal, job.change));
        self.jobs.push(RunningJob {
            seen: JobObservations::new(job),
            expected: self.to_expectation(places, was_calm),
            probing: None,
        });
    }

    pub(super) fn advance_jobs(&mut self) {
        for mut job in std::mem::take(&mut self.jobs) {
            let verdict = self.poll(&mut job);
            self.trace(format_args!(
                "  job since {} ms: {verdict:?}",
                job.expected.since
            ));

            if matches!(verdict, ChangeVerdict::Waiting(_)) {
                assert!(
                    self.now < job.expected.since + 2 * TIMEOUT,
                    "a job outlasts its timeout: {verdict:?}"
                );
                self.jobs.push(job);
            } else {
                self.check_verdict(&job.seen, &job.expected, &verdict);
            }
        }
    }

    /// Answers the job's questions until it has a verdict, repeats a question, or is delayed.
    fn poll(&mut self, job: &mut RunningJob) -> ChangeVerdict {
        let waited = self.now - job.expected.since;
        let mut previous = None;

        loop {
            let verdict = decide(&job.seen);
            let ChangeVerdict::Waiting(question) = verdict else {
                return verdict;
            };
            if previous.replace(question) == Some(question) || self.random.permille(100) {
                return verdict;
            }

            self.count(name_question(question));
            job.seen
                .begin_attempt(question, Duration::from_millis(waited));
            self.answer(job, question);
            if waited >= TIMEOUT {
                job.seen.give_up(question);
            }
        }
    }

    fn answer(&mut self, job: &mut RunningJob, question: Question) {
        let RunningJob {
            seen,
            expected,
            probing,
        } = job;

        match question {
            Question::Change(id, _) | Question::Leftovers(id) => {
                seen.record_change(id, self.read_progress(Some(id)))
            }
            Question::Overlap(id) => {
                let list_keys = |id| self.store.find_change(id).unwrap_or_default().keys;
                let written = seen.job().change.map(list_keys).unwrap_or_default();
                let has_other_key = list_keys(id).keys().any(|key| !written.contains_key(key));
                seen.record_overlap(id, has_other_key);
            }

            Question::Present => seen.record_present(self.read_progress(None)),
            Question::Lagging => {
                seen.record_lagging(&self.read_progress(None));
            }
            Question::Keys => {
                let waited = Duration::from_millis(self.now - expected.since);
                let keys = probing.get_or_insert_with(|| self.begin_probing(None));
                seen.record_keys(self.poll_keys(keys).to_progress(waited));
            }
            Question::Reversals => {
                let probing = probing.as_ref().expect("the hosts have confirmed");
                seen.record_reversals(
                    self.list_reversals(probing),
                    &probing.open,
                    self.read_history(1),
                );
            }

            Question::OtherJobs => {
                let open = self.list_open_jobs();
                if !open.is_empty() {
                    return seen.record_open_jobs(open);
                }

                let mut later = self.read_history(expected.index);
                later.retain(|change| {
                    change
                        .outcome
                        .as_ref()
                        .is_some_and(ChangeOutcome::is_undone_automatically)
                });
                *probing = None;
                seen.record_ended_jobs(later.iter().map(|change| change.id));
            }
            Question::Values => {
                let differing = compare(expected.file, self.store.file());
                let keys = differing.keys().map(|key| key.as_str().into());
                seen.record_values(keys.collect(), self.read_history(expected.index));
            }

            Question::Effects => seen.record_effects(&self.read_progress(None)),
            Question::Instances => seen.record_instances(self.read_service_view()),
        }
    }

    /// Lists the changes after `index`, newest first.
    fn read_history(&self, index: u64) -> Vec<HistoryEntry> {
        let to_diff = |key: &String| KeyDiff {
            key: key.as_str().into(),
            ..KeyDiff::default()
        };
        let records = &self.member.state.changes;

        let changes = self.store.list_changes(index - 1);
        changes
            .map(|change| HistoryEntry {
                id: change.id,
                undoes: change.undoes,
                keys: change.keys.keys().map(to_diff).collect(),
                outcome: records.get(&change.id).map(|record| record.outcome.clone()),
                ..HistoryEntry::default()
            })
            .collect()
    }
}

fn name_question(question: Question) -> &'static str {
    match question {
        Question::Change(_, ChangeRole::Own) => "question: own change",
        Question::Change(_, ChangeRole::Replaces(_)) => "question: replacing change",
        Question::Change(_, ChangeRole::Adopted) => "question: adopted change",
        Question::Change(_, ChangeRole::OtherKeys) => "question: change of other keys",
        Question::Leftovers(_) => "question: leftovers",
        Question::Overlap(_) => "question: overlap",
        Question::Present => "question: present",
        Question::Lagging => "question: lagging",
        Question::Keys => "question: keys",
        Question::Reversals => "question: reversals",
        Question::OtherJobs => "question: other jobs",
        Question::Values => "question: values",
        Question::Effects => "question: effects",
        Question::Instances => "question: instances",
    }
}
