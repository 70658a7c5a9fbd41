//! The promises, judged by the values that the hosts truly run.

use std::collections::BTreeSet;

use oxetcd_fleet::rollout::RolloutStep;
use oxetcd_fleet::rollout::state::Participant;

use super::jobs::RunningJob;
use super::member::to_group;
use super::store::{SiteFile, Write, is_bad};
use super::{DB, HOSTS, Millis, SERVICES, WEB, World, list_places};
use crate::verdict::{ChangeVerdict, Goal, Job, JobObservations};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Promise {
    /// A job succeeds only after each reachable host has run its values or later ones, and has retired what it has lost.
    SucceedsTruly,
    /// A job with good values succeeds if no fault and no other job disturbs it.
    FailsWithCause,
    /// An apply does not succeed beside an instance that was down all the time.
    NoticesDownInstances,
    /// An undisturbed apply says of each service whether it has altered the host.
    ReportsEffects,
    /// A change passes on all working hosts of a predecessor before it begins on a successor. An undo goes in reverse.
    KeepsOrder,
    /// No host waits for the order while it holds a turn.
    WaitsOutsideTurns,
    /// A host installs no files that it knows to be outdated, unless the keys keep changing.
    InstallsLatest,
    /// A good change is not undone for a fault that a host had before.
    BlamesOnlyBadChanges,
    /// While a service is down on all hosts, only one of them at a time has an untried value.
    TriesOnOneHost,
    /// A host that was working does not stay with a value that has never worked.
    RollsBack,
    /// A working instance of a service that stays in the site retires only while one of its remaining hosts works.
    RetiresLast,
    /// Without a fault, no host waits out its time limit for another host that should go first.
    NeverStalls,
    /// A good site reaches all hosts once the faults have ended.
    Converges,
}

/// The truth that a job's verdict must agree with.
pub(super) struct Expectation {
    pub(super) since: Millis,
    pub(super) file: SiteFile,
    /// The index at which the keys equalled `file`.
    pub(super) index: u64,
    /// Whether all hosts had the earlier keys, and no other job ran.
    was_calm: bool,
    /// The hosts and services that have not yet had the job's values, or later ones.
    unmet: BTreeSet<(usize, usize)>,
    /// The hosts and services that have been down since the job began.
    down: BTreeSet<(usize, usize)>,
}

impl World {
    pub(super) fn to_expectation(
        &self,
        mut unmet: BTreeSet<(usize, usize)>,
        was_calm: bool,
    ) -> Expectation {
        let file = self.store.file();
        unmet.retain(|&(host, service)| !self.has_file(host, service, file));

        Expectation {
            since: self.now,
            file,
            index: self.store.index(),
            was_calm,
            unmet,
            down: list_places().collect(),
        }
    }

    fn has_converged(&self) -> bool {
        list_places().all(|(host, service)| self.has_file(host, service, self.store.file()))
    }

    pub(super) fn is_calm(&self) -> bool {
        let is_idle = |(host, service): (usize, usize)| {
            let host = &self.hosts[host];
            host.hooks[service].is_none() || host.is_working(service, self.now)
        };
        self.jobs.is_empty() && self.has_converged() && list_places().all(is_idle)
    }

    /// Updates the expectations of all jobs after a step of one hook.
    pub(super) fn note_truth(&mut self, host: usize, service: usize) {
        let hook = self.hosts[host].hooks[service].as_ref();
        let is_installed =
            hook.is_some_and(|hook| hook.good.is_some() && !hook.is_restarting(self.now));
        let is_down = is_installed && !self.hosts[host].is_working(service, self.now);

        let mut jobs = std::mem::take(&mut self.jobs);
        for RunningJob { seen, expected, .. } in &mut jobs {
            let later = self.store.list_after(expected.index).iter();
            let applies = later.filter(|write| {
                let undoes_earlier = write.change.undoes.is_some_and(|id| id < expected.index);
                !undoes_earlier || !self.concerns(write, seen.job())
            });
            let mut files = applies.map(|write| write.after).chain([expected.file]);

            if files.any(|file| self.has_file(host, service, file)) {
                expected.unmet.remove(&(host, service));
            }
            if !is_down {
                expected.down.remove(&(host, service));
            }
        }
        self.jobs = jobs;
    }

    /// Returns whether `job` vouches for a key of `write`. An undo vouches only for the keys that it has written.
    fn concerns(&self, write: &Write, job: &Job) -> bool {
        match job.change.and_then(|id| self.store.find(id)) {
            Some(own) if job.goal == Goal::Undo => {
                let mut keys = own.change.keys.keys();
                keys.any(|key| write.change.keys.contains_key(key))
            }
            Some(_) | None => true,
        }
    }

    pub(super) fn check_verdict(
        &mut self,
        seen: &JobObservations,
        expected: &Expectation,
        verdict: &ChangeVerdict,
    ) {
        let job = format!(
            "the job {:?} since {} ms gets {verdict:?}",
            seen.job().goal,
            expected.since
        );
        let is_undisturbed = expected.was_calm
            && expected.index == self.store.index()
            && !expected.file.iter().any(|service| is_bad(service.value))
            && !self.has_had_fault(expected.since);

        if *verdict != ChangeVerdict::InForce {
            self.count("judged: failure");
            if is_undisturbed {
                self.fail(Promise::FailsWithCause, job);
            }
            return;
        }

        let was_reachable =
            |(host, _): &&(usize, usize)| !self.hosts[*host].was_off_since(expected.since);
        let unmet = expected.unmet.iter().find(was_reachable);
        let down = expected.down.iter().find(was_reachable);
        let is_apply = seen.job().lists_effects;

        if let Some(&(host, service)) = unmet {
            self.fail(
                Promise::SucceedsTruly,
                format!("{job}, but {} lags on h{host}", SERVICES[service]),
            );
        } else if let Some(&(host, service)) = down
            && is_apply
        {
            self.fail(
                Promise::NoticesDownInstances,
                format!("{job}, but {} is down on h{host}", SERVICES[service]),
            );
        } else if !is_undisturbed {
            self.count("judged: disturbed success");
        } else if is_apply {
            self.check_effects(seen);
        }
    }

    fn check_effects(&mut self, seen: &JobObservations) {
        let own = seen.job().change.and_then(|id| self.store.find(id));
        let Some(&Write { before, after, .. }) = own else {
            return;
        };
        let results = seen.list_results();

        for (host, service) in list_places() {
            let value = after[service].value_on(host);
            if value.is_none() || before[service] == after[service] {
                continue;
            }

            self.count("judged: effect");
            let group = to_group(service);
            let result = results
                .iter()
                .find(|hook| hook.group == group && hook.host == HOSTS[host]);
            let is_altered = before[service].value_on(host) != value;
            if result.and_then(|hook| hook.changed) != Some(is_altered) {
                self.fail(
                    Promise::ReportsEffects,
                    format!("{} on h{host}: {result:?}", group.hook),
                );
            }
        }
    }

    /// Judges a turn that begins, if the last change has given both services other values.
    pub(super) fn check_order(&mut self, host: usize, service: usize, value: u64) {
        let last = self.store.writes.last().expect("a change");
        let Write { before, after, .. } = *last;
        let changes_both = [DB, WEB]
            .iter()
            .all(|&any| before[any].value != after[any].value);
        if !changes_both || value != after[service].value || self.has_had_fault(self.settled_at) {
            return;
        }

        let undone = last.change.undoes.and_then(|id| self.store.find(id));
        let is_reversed = undone.is_some_and(|undone| undone.change.undoes.is_none());
        let has_undone_value = self.hosts[host].passed(DB) == Some(before[DB].value);
        let mut others = self.hosts.iter().enumerate();

        let (kind, is_early) = if service == WEB && undone.is_none() {
            let lacks_change = others.any(|(number, other)| {
                let wanted = after[DB].value_on(number);
                wanted.is_some() && other.passed(DB) != wanted
            });
            ("judged: order", lacks_change)
        } else if service == DB && is_reversed && has_undone_value && !is_bad(after[WEB].value) {
            // The order covers neither a turn that begins after the undo was written, nor a retirement that must wait.
            let lacks_undo = others.any(|(number, other)| {
                let was_ahead = other.installed_at_undo == Some(before[WEB].value);
                let stays = after[WEB].value_on(number).is_some();
                was_ahead && stays && other.passed(WEB) == other.installed_at_undo
            });
            ("judged: order of an undo", lacks_undo)
        } else {
            return;
        };

        self.count(kind);
        if is_early {
            self.fail(
                Promise::KeepsOrder,
                format!("{} begins {value} on h{host}", SERVICES[service]),
            );
        }
    }

    /// Judges a hook that is about to replace its files.
    pub(super) fn check_installation(&mut self, host: usize, service: usize) {
        let is_first_try = self.hook(host, service).cancellations == 0;
        if self.has_newer_files(host, service) && is_first_try {
            self.fail(
                Promise::InstallsLatest,
                format!("{} gets outdated files on h{host}", SERVICES[service]),
            );
        }
    }

    /// Judges the end of an apply of the good `file`, during which only `host` had a fault.
    pub(super) fn check_blame(&mut self, host: usize, file: SiteFile) {
        if self.store.file() != file {
            self.fail(
                Promise::BlamesOnlyBadChanges,
                format!("the crash loop on h{host} undoes a good change"),
            );
        }
    }

    /// Judges the hosts of a service that was down on all of them before it got the bad `value`.
    pub(super) fn check_spread(&mut self, service: usize, value: u64) {
        let hooks = self.hosts.iter().flat_map(|host| &host.hooks[service]);
        let count = hooks.filter(|hook| hook.files == Some(value)).count();

        self.count("judged: change during an outage");
        if count > 1 {
            self.fail(
                Promise::TriesOnOneHost,
                format!("{count} hosts have {value} of {}", SERVICES[service]),
            );
        }
    }

    /// Judges hosts that have no fault, once they have had the time to roll back.
    pub(super) fn check_rollbacks(&mut self) {
        self.count("judged: rollback");
        for (host, service) in list_places() {
            let hook = self.hosts[host].hooks[service].as_ref();
            if hook.is_some_and(|hook| hook.files.is_some_and(is_bad)) {
                self.fail(
                    Promise::RollsBack,
                    format!("{} keeps a bad value on h{host}", SERVICES[service]),
                );
            }
        }
    }

    /// Judges a hook that has nothing to do at present.
    pub(super) fn check_wait(&mut self, host: usize, service: usize) {
        let is_waiting = self.hook(host, service).reported.order.wait.is_some();
        let participant = self
            .member
            .state
            .participant(HOSTS[host], &to_group(service));
        let has_turn = participant.is_some_and(Participant::has_turn);

        if is_waiting && has_turn {
            self.fail(
                Promise::WaitsOutsideTurns,
                format!("{} waits in its turn on h{host}", SERVICES[service]),
            );
        }
    }

    pub(super) fn check_step(&mut self, host: usize, service: usize, step: &RolloutStep) {
        if let RolloutStep::Ask { is_overdue, .. } = *step
            && is_overdue
            && !self.has_had_fault(self.settled_at)
        {
            self.fail(
                Promise::NeverStalls,
                format!("{} is overdue on h{host}", SERVICES[service]),
            );
        }
    }

    pub(super) fn check_retirement(&mut self, host: usize, service: usize) {
        let stored = self.store.file()[service];
        if stored.hosts == 0 {
            return self.count("removed service");
        }
        if !self.hosts[host].is_working(service, self.now) || self.has_had_fault(self.now) {
            return;
        }

        self.count("judged: retirement");
        let mut keepers = (0..HOSTS.len()).filter(|other| stored.value_on(*other).is_some());
        let has_substitute = keepers.any(|keeper| self.hosts[keeper].is_working(service, self.now));
        if !has_substitute || stored.value_on(host).is_some() {
            self.fail(
                Promise::RetiresLast,
                format!("h{host} retires {}", SERVICES[service]),
            );
        }
    }

    pub(super) fn check_convergence(&mut self) {
        if !self.has_converged() {
            let lagging = self.read_progress(None).lagging;
            self.fail(Promise::Converges, format!("{lagging:?}"));
        }
    }

    fn has_file(&self, host: usize, service: usize, file: SiteFile) -> bool {
        self.hosts[host].passed(service) == file[service].value_on(host)
    }

    fn has_had_fault(&self, since: Millis) -> bool {
        self.hosts.iter().any(|host| host.is_troubled_since(since))
    }

    fn fail(&mut self, promise: Promise, mut detail: String) {
        self.trace(format_args!("!! {promise:?}: {detail}"));
        detail += &format!(" at {} ms", self.now);
        self.violation.get_or_insert((promise, detail));
    }
}
