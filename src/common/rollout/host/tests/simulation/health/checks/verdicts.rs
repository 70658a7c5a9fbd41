//! Runs a waiting job for each change, and compares its verdict with the true state of the hosts.

use std::collections::BTreeSet;

use oxetcd_fleet::rollout::ChangeProgress;

use super::super::World;
use super::super::hosts::Host;
use super::super::keys::{Command, Quality};
use super::Promise;
use super::outcomes::ChangeHistory;
use crate::coordinator::FleetHooks;
use crate::verdict::{ChangeVerdict, JobObservations, Question, decide, find_decisive_change};

impl World {
    /// Lets each job poll the committed records, and judges those that get their verdict.
    pub(super) fn check_verdicts(&mut self) {
        for id in Vec::from_iter(self.judge.changes.keys().copied()) {
            let waiting = self.judge.changes.get_mut(&id);
            let Some(mut seen) = waiting.and_then(|change| change.job.take()) else {
                continue;
            };

            let verdict = self.poll_job(&mut seen);
            let decisive = find_decisive_change(&seen);
            match decisive.and_then(|id| self.judge.changes.get(&id).cloned()) {
                Some(change) => self.check_verdict(id, &change, &verdict),
                None => {
                    let waiting = self.judge.changes.entry(id);
                    waiting.and_modify(|change| change.job = Some(seen));
                }
            }
        }
    }

    /// Answers the job's questions until it has a verdict, or repeats a question.
    fn poll_job(&self, seen: &mut JobObservations) -> ChangeVerdict {
        let mut answered = None;

        loop {
            let verdict = decide(seen);
            let ChangeVerdict::Waiting(Question::Change(id, _)) = verdict else {
                return verdict;
            };
            if answered.replace(id) == Some(id) {
                return verdict;
            }
            if let Some(progress) = self.read_final_progress(id) {
                seen.record_change(id, progress);
            }
        }
    }

    /// Skips a change in progress, whose results cannot give a verdict, and would slow the simulation down.
    fn read_final_progress(&self, id: u64) -> Option<ChangeProgress> {
        let state = self.cluster.replica.state();
        let record = state.changes.get(&id)?;
        let fleet = FleetHooks::new(state, &self.cluster.hook_reports);
        (!record.is_in_progress()).then(|| fleet.report_change(record))
    }

    /// Judges the verdict of the job that has written change `own`. `change` has decided it.
    fn check_verdict(&mut self, own: u64, change: &ChangeHistory, verdict: &ChangeVerdict) {
        let mistake = match verdict {
            ChangeVerdict::Waiting(_) => Some("the change has ended".to_owned()),
            ChangeVerdict::InForce => {
                if own != change.write.id {
                    self.count("judged: verdict of a later change");
                }
                self.find_host_without(change, &BTreeSet::new())
            }
            ChangeVerdict::InForceExcept(hosts, _) => {
                self.count("judged: verdict with exceptions");
                self.find_host_without(change, hosts)
            }
            ChangeVerdict::Failed(_) => {
                self.count("judged: verdict of a failure");
                self.is_flawless(change)
                    .then(|| "all hosts run it without a fault".to_owned())
            }
        };

        if let Some(mistake) = mistake {
            let detail = format!("the job of change {own} gets {verdict:?}, but {mistake}");
            self.fail(Promise::JudgesTruly, detail);
        }
    }

    /// Describes a host that does not run `change`, although the verdict does not except it.
    fn find_host_without(
        &self,
        change: &ChangeHistory,
        excepted: &BTreeSet<String>,
    ) -> Option<String> {
        let mut counted = (0..self.hosts.len()).filter(|host| {
            !excepted.contains(&self.hosts[*host].name) && !self.may_leave_out(*host, change.time)
        });
        counted.find_map(|host| {
            Some(format!(
                "h{host} {}",
                self.find_false_success(change, host)?
            ))
        })
    }

    /// Returns whether `change` is the last one and good, and no host has had any trouble with it.
    fn is_flawless(&self, change: &ChangeHistory) -> bool {
        let write = change.write;
        let is_last = self.keys.writes.last().map(|last| last.id) == Some(write.id);
        let is_good = self.qualities[write.after] == Quality::default()
            && !matches!(write.command, Command::Undo(_));

        let is_untroubled = |(number, host): (usize, &Host)| {
            let hook = &self.hooks[host.hooks.start + write.deployment];
            let has_files = hook.files.is_some_and(|files| write.is_in(files.value));
            let mut faults = host
                .instances
                .clone()
                .map(|id| self.judge.instances[id].fault);

            change.passed.contains(&number)
                && has_files
                && host.plain_hook.is_none()
                && faults.all(|fault| fault.end < change.time)
                && !self.may_leave_out(number, change.time)
        };
        is_last && is_good && self.hosts.iter().enumerate().all(is_untroubled)
    }
}
