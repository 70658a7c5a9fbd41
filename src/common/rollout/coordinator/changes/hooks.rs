//! The state hooks of the fleet, and how far each has got in applying a change.
//!
//! A hook's result comes from [`KnownHook::result`]. For a hook in a rollout, the replicated
//! `Participant` record adds the state of its turn and its services.

use std::collections::BTreeSet;

use oxetcd_fleet::hook_source::{HookSource, RejectedHook, Rejection, SOURCE_NAME};
use oxetcd_fleet::rollout::order::{HookOrder, OrderWait};
use oxetcd_fleet::rollout::progress::INCOMPLETE_REPORT_ADVICE;
use oxetcd_fleet::rollout::state::{
    Availability, ChangeRecord, Files, FleetState, Halt, Health, Participant, ParticipantState,
    Rollout,
};
use oxetcd_fleet::rollout::{
    Cause, ChangeProgress, Group, HookProgress, HookResult, HookStage, KeyScope, Obstacle, Phase,
    View,
};

use super::results::{HostResult, merge};
use crate::coordinator::hook_reports::{HookReports, ReportedHook, ReportedHooks};
use crate::coordinator::listing::find_service_fault;

/// A combined view of the fleet's state hooks, from the rollout records and the hosts' reports.
#[derive(Clone, Copy)]
pub struct FleetHooks<'a> {
    pub(super) state: &'a FleetState,
    pub(super) reports: &'a HookReports,
}

/// One host's hook, with its rollout record and its latest report, where those exist.
#[derive(Clone, Copy)]
pub struct KnownHook<'a> {
    pub(super) fleet: FleetHooks<'a>,
    pub(super) group: &'a Group,
    pub(super) host: &'a str,
    pub(super) registered: Option<(&'a Rollout, &'a Participant)>,
    pub(super) reported: Option<&'a ReportedHook>,
}

impl<'a> FleetHooks<'a> {
    pub fn new(state: &'a FleetState, reports: &'a HookReports) -> Self {
        Self { state, reports }
    }

    /// Lists the hooks that are registered in a rollout or appear in a host's report.
    pub fn list(self) -> impl Iterator<Item = KnownHook<'a>> {
        let mut names = BTreeSet::new();
        for (group, rollout) in &self.state.rollouts {
            names.extend(rollout.participants.keys().map(|host| (group, host)));
        }
        for (host, report) in &self.reports.hosts {
            names.extend(report.hooks.keys().map(|group| (group, host)));
        }

        names
            .into_iter()
            .map(move |(group, host)| self.find(group, host))
            .filter(|hook| !hook.is_in_previous_rollout())
    }

    pub fn find(self, group: &'a Group, host: &'a str) -> KnownHook<'a> {
        let registered = self
            .state
            .rollouts
            .get(group)
            .and_then(|rollout| Some((rollout, rollout.participants.get(host)?)));
        let reported = self
            .reports
            .hosts
            .get(host)
            .and_then(|report| report.hooks.get(group));

        KnownHook {
            fleet: self,
            group,
            host,
            registered,
            reported,
        }
    }

    /// Returns the outcome of `change` and the results of its hooks, as a client gets them.
    pub(crate) fn report_change(self, change: &'a ChangeRecord) -> ChangeProgress {
        let present = self.rate_covered(change);
        let mut stages = present.iter().map(|hook| hook.stage);
        let is_rolling_back = stages.any(|stage| stage == HookStage::RollingBack);

        if !change.is_in_progress() {
            return ChangeProgress {
                is_rolling_back,
                ..change.to_final_progress()
            };
        }
        ChangeProgress {
            outcome: Some(change.outcome.clone()),
            undone_by: change.undone_by,
            hooks: present,
            is_rolling_back,
            ..ChangeProgress::default()
        }
    }

    /// Returns the current progress of each hook that must apply `change`.
    pub(crate) fn rate_covered(self, change: &'a ChangeRecord) -> Vec<HookResult> {
        change
            .list_hooks()
            .map(|(group, host)| self.find(group, host).rate(change.since))
            .collect()
    }
}

impl<'a> KnownHook<'a> {
    pub fn scope(&self) -> KeyScope {
        let scope = match (self.registered, self.progress()) {
            (Some((_, participant)), _) => participant.hook.scope(self.group),
            (None, Some(progress)) => progress.scope.clone(),
            (None, None) => return KeyScope::default(),
        };
        self.add_hook_key(scope)
    }

    /// Adds the key that stores the hook's definition to `scope`. A hook defined in a local file
    /// has no such key.
    pub(super) fn add_hook_key(&self, mut scope: KeyScope) -> KeyScope {
        if let Some(key) = self.hook_key()
            && !scope.keys.contains(key)
        {
            scope.keys.push(key.clone());
        }
        scope
    }

    /// Returns the key that stores the hook's definition, if any. Returns `None` if that key is in
    /// a different keyspace (v2 or v3) than the keys that the hook watches.
    pub(super) fn hook_key(&self) -> Option<&'a String> {
        let report = self.report()?;
        if report.source.as_ref()?.api != self.group.api && self.find_placement().is_none() {
            return None;
        }
        report.hook_keys.get(&self.group.hook)
    }

    /// Returns whether this hook is still registered in the rollout that it belonged to before an
    /// edit.
    ///
    /// A rollout is identified by the hook's name and first watched key, so a hook that switches to
    /// another first key belongs to another rollout.
    pub(super) fn is_in_previous_rollout(&self) -> bool {
        if self.registered.is_some() || self.hook_key().is_none() {
            return false;
        }

        let mut registrations = self.fleet.state.hooks_of(self.host);
        registrations.any(|(group, _)| group.api == self.group.api && group.hook == self.group.hook)
    }

    /// Returns why the host rejected the hook definition stored in `group.key`, if it did.
    ///
    /// Applies only if `self` represents the host's `hooks-from` loader, which the coordinator
    /// tracks like a hook. Returns `None` for a real hook.
    pub(super) fn find_rejection(&self) -> Option<&'a RejectedHook> {
        let mut rejected = self.loading_source()?.rejected.iter();
        rejected.find(|hook| hook.key == self.group.key)
    }

    pub(super) fn report(&self) -> Option<&'a ReportedHooks> {
        self.fleet.reports.hosts.get(self.host)
    }

    pub(super) fn participant(&self) -> Option<&'a Participant> {
        self.registered.map(|(_, participant)| participant)
    }

    /// Returns the active halt of the hook's rollout.
    pub(super) fn halt(&self) -> Option<&'a Halt> {
        self.registered
            .and_then(|(rollout, _)| rollout.active_halt())
    }

    /// Returns the status of the host's `hooks-from` loader, which reads hook definitions from
    /// keys.
    ///
    /// The coordinator tracks the loader as if it were a hook. Returns `None` if `self` is a real
    /// hook.
    fn loading_source(&self) -> Option<&'a HookSource> {
        if self.group.hook != SOURCE_NAME || self.reported.is_some() {
            return None;
        }
        if let Some((site, _)) = self.find_loaded_service() {
            return Some(&site.source);
        }
        self.report()?
            .source
            .as_ref()
            .filter(|source| source.api == self.group.api)
    }

    /// Returns the hook's newest result, from its steps and its host's report.
    pub(super) fn result(&self) -> HostResult<'a> {
        let steps = self.participant();
        merge(steps, self.progress(), self.fleet.state.revision)
    }

    /// Returns the index of the keys that a hook outside any rollout last gave up applying.
    pub(super) fn abandoned_index(&self) -> Option<u64> {
        self.progress()?.abandoned
    }

    /// Returns whether the attempt that caused `halt` included an untried local edit.
    pub(super) fn was_edited_at(&self, halt: &Halt) -> bool {
        // An omitted status cannot rule an edit out.
        let may_be_edited =
            self.is_omitted() || self.progress().is_some_and(|progress| progress.is_edited);
        halt.hook.is_edited.unwrap_or(may_be_edited)
    }

    /// Returns whether [`Self::was_edited_at`] depends on a report that has yet to arrive. A stored
    /// halt may not say whether the hook was edited.
    pub(super) fn awaits_report_of(&self, halt: &Halt) -> bool {
        let is_behind = self.progress().is_some_and(|progress| {
            let failed = progress.failure.as_ref().map_or(0, |failure| failure.index);
            progress.applied.max(failed) < halt.view.index
        });
        halt.hook.is_edited.is_none() && (is_behind || self.is_omitted()) && !self.is_silent()
    }

    /// Returns whether the hook's status may be among those that did not fit into its host's report.
    fn is_omitted(&self) -> bool {
        self.reported.is_none() && self.report().is_some_and(|report| report.has_omissions)
    }

    /// Returns the hook's entry in its host's report, which can be older than its steps.
    pub fn progress(&self) -> Option<&'a HookProgress> {
        self.reported.map(|reported| &reported.progress)
    }

    pub(super) fn order(&self) -> Option<&'a HookOrder> {
        Some(&self.progress()?.order)
    }

    /// Returns the hook's reported wait for other hooks.
    pub(super) fn wait(&self) -> Option<&'a OrderWait> {
        self.order()?.wait.as_ref()
    }

    /// Returns the index of the last version of the keys that the hook applied, or 0 if there is
    /// none.
    pub fn applied_index(&self) -> u64 {
        match self.loading_source() {
            Some(source) => source.index,
            None => self.result().applied,
        }
    }

    /// Returns whether the hook has yet to apply the change after `since` for the first time, or to leave its host.
    pub(super) fn is_behind(&self, since: u64) -> bool {
        self.applied_index() <= since || self.is_leaving()
    }

    /// Returns the hook's progress in applying a key change. `since` is the store index just before
    /// that change.
    pub fn rate(&self, since: u64) -> HookResult {
        let mut result = self.add_order(self.rate_files(since), since);
        if result.stage == HookStage::Applied {
            result.changed = self.find_effect(since);
        }
        result
    }

    /// Returns the same progress as [`Self::rate`], but ignores removals that the hook has deferred.
    pub(super) fn rate_files(&self, since: u64) -> HookResult {
        let state = self.fleet.state;
        if state.has_drain(self.host, Cause::Operator) {
            return self.at(HookStage::Drained);
        }

        let result = match self.registered {
            _ if self.is_leaving() => self.rate_departure(since),
            Some((rollout, participant)) => self.rate_steps(rollout, participant, since),
            None => self.rate_report(since),
        };

        let is_away = matches!(
            result.stage,
            HookStage::Silent | HookStage::Unable | HookStage::Removed
        );
        // A drained host's reported failure is blamed on no change. Wait for the attempt after the
        // reboot, or a bad change would fail without its undo.
        let will_retry = result.stage == HookStage::Failed && self.registered.is_none();
        if (is_away || will_retry) && state.has_drain(self.host, Cause::Reboot) {
            return self.because(HookStage::Waiting, "its host is rebooting");
        }
        result
    }

    /// Returns the hook's progress in applying the current keys. `since` is the store index just
    /// before the last recorded change of those keys.
    pub fn rate_present(&self, since: u64) -> HookResult {
        // Report a current failure even if the hook has applied the last recorded change. An edit
        // of the hook file, or an unrecorded key change, may have broken the hook since then.
        let result = self.result();
        let is_faulty = result.failure.is_some() || result.inability.is_some();
        // A hook without turns shows that it is trying such an edit or change only by its attempt.
        let is_trying = self.registered.is_none() && result.attempt.is_some();
        let rating = self.rate(since);

        if (is_faulty || is_trying) && rating.stage == HookStage::Applied {
            self.rate_attempts(&result, since)
        } else {
            rating
        }
    }

    fn rate_report(&self, since: u64) -> HookResult {
        let Some(report) = self.report() else {
            return self.at(HookStage::Silent);
        };
        if let Some(source) = self.loading_source() {
            return self.rate_load(source, since);
        }
        if self.reported.is_none() {
            if report.has_omissions && !report.is_silent {
                let reason = format!("its host's report is incomplete; {INCOMPLETE_REPORT_ADVICE}");
                return self.because(HookStage::Unable, &reason);
            }
            if self.is_arriving() {
                return self.at(HookStage::Waiting);
            }
            return self.at(HookStage::Removed);
        }
        let result = self.result();

        // Do not count the change as applied if the hook's current failure began before the change.
        //
        // `result.applied` can be up to date even though the hook is failing. For example, an
        // edited `verify` command can fail on keys that were already applied.
        let was_failing = result
            .failure
            .as_ref()
            .is_some_and(|failure| failure.first_index <= since);
        // A site's hook proves its success by a step. After a rebuild, its report may still have an
        // index of the old cluster.
        let needs_step = self.find_placement().is_some();
        if result.applied > since && !was_failing && !needs_step {
            self.at(HookStage::Applied)
        } else if !report.is_silent {
            self.rate_attempts(&result, since)
        } else if result.attempt > Some(since) {
            self.because(
                HookStage::Unable,
                "its host fell silent while it was applying the change",
            )
        } else {
            self.at(HookStage::Silent)
        }
    }

    fn rate_load(&self, source: &HookSource, since: u64) -> HookResult {
        // Check first whether the host has stopped reporting. Its last report may show the hook's
        // definition as loaded, although the host died before running the hook.
        if self.is_silent() {
            return self.at(HookStage::Silent);
        }
        if let Some(fault) = &source.fault {
            return self.because(HookStage::Unable, fault);
        }
        if source.index <= since {
            return self.at(HookStage::Waiting);
        }

        match self.find_rejection() {
            Some(hook) if hook.kind == Rejection::Shadowed => {
                self.because(HookStage::Unchecked, &hook.explain())
            }
            Some(hook) => self.because(HookStage::Failed, &hook.explain()),
            None if self.awaits_start() => self.at(HookStage::Waiting),
            None => self.at(HookStage::Applied),
        }
    }

    /// Determines a hook's stage in applying a change, from its newest result. `since` is the
    /// store index just before the change.
    pub(super) fn rate_attempts(&self, result: &HostResult<'_>, since: u64) -> HookResult {
        if let Some(reason) = result.inability {
            return self.because(HookStage::Unable, reason);
        }

        match &result.failure {
            Some(failure) if failure.is_rolling_back => {
                self.because(HookStage::RollingBack, &failure.reason)
            }
            Some(failure) if failure.index > since && result.attempt <= Some(failure.index) => {
                self.because(HookStage::Failed, &failure.reason)
            }
            _ if result.attempt.is_some() => self.at(HookStage::Changing),
            Some(_) | None => self.at(HookStage::Waiting),
        }
    }

    fn rate_steps(&self, rollout: &Rollout, participant: &Participant, since: u64) -> HookResult {
        let state = self.fleet.state;
        let has_applied = self.applied_index() > since;
        let fault = find_service_fault(state, self.host, participant);

        // Look for signs that the change does not work on this host: the rollout has skipped the
        // host, its service is down, or the change was rolled back.
        let is_set_aside = participant.set_aside().is_some();
        let is_down = fault.as_ref().is_some_and(|fault| fault.is_final);
        let was_rolled_back = participant.installed.files == Files::Unknown
            && participant.installed.rollback_index <= since;
        // Consider the change successful on this host if there are no such signs, and the rollout
        // has already succeeded on all hosts. If the hook is failing now, a later change is to
        // blame.
        let is_proven = !was_rolled_back
            && since < rollout.succeeded_index()
            && !is_set_aside
            && !is_down
            && !began_turn_unhealthy(participant);

        if let Some(fault) = &fault
            && has_applied
            && !is_down
        {
            return self.because(HookStage::Observing, &fault.reason);
        }
        if self.is_silent() && !participant.has_turn() {
            return self.at(HookStage::Silent);
        }
        if has_applied && (is_proven || fault.is_none() && has_working_files(participant)) {
            return match self.find_unobserved_loss(since) {
                Some(key) => self.because(
                    HookStage::Observing,
                    &format!("/{key} went down after the change"),
                ),
                None => self.at(HookStage::Applied),
            };
        }
        if let Some(reason) = self.find_inability(participant, since) {
            return self.because(HookStage::Unable, reason);
        }

        if let Some(fault) = &fault
            && has_applied
            && participant.request.is_none()
        {
            return self.because(HookStage::Failed, &fault.reason);
        }
        self.rate_turn(rollout, participant, since)
    }

    /// Returns the key of a service instance that failed after the host applied a change. `since`
    /// is the store index just before that change.
    ///
    /// One change can affect several hooks. This check covers the time when this hook's rollout has
    /// ended and stopped monitoring services, but other hooks are still applying the change.
    pub(super) fn find_unobserved_loss(&self, since: u64) -> Option<String> {
        let participant = self.participant()?;

        // Blame a failure on this change only if no later attempt can have replaced its files.
        if participant.has_open_attempt() || participant.installed.files == Files::Unknown {
            return None;
        }

        let began = participant.installed.find_turn_after(since)?;
        self.fleet
            .state
            .instances_of(self.host)
            .find(|(key, instance)| {
                instance.health == Health::Failed
                    && participant.has_failed_after(began.at, key, instance)
            })
            .map(|(key, _)| key.clone())
    }

    /// Returns the progress of a change that this hook has not yet applied successfully. `since` is
    /// the store index before the change.
    fn rate_turn(&self, rollout: &Rollout, participant: &Participant, since: u64) -> HookResult {
        let phase = participant.phase();
        let latest = participant.latest_view();
        let has_seen_change = latest.index > since;

        let availability = self.fleet.state.availability(self.host, &participant.hook);
        let prohibition = rollout.find_prohibition(self.host, participant, availability);
        let is_halted = matches!(prohibition, Some(Obstacle::Halted { .. }));

        // Wait for the retry once the halt has been lifted. Without the halt, nothing would link
        // the last failure to the change.
        let was_blamed =
            phase.is_undone() && participant.set_aside().is_none() && !participant.hook.is_new;
        let attempted = &participant.attempt.view;
        if was_blamed && !is_halted && !rollout.halts().any(|halt| halt.blocks(attempted)) {
            return self.at(HookStage::Waiting);
        }

        if participant.keeps_failing()
            && participant.attempt.began.index > since
            && attempted.is_like(latest)
        {
            let failure = participant.failure();
            return self.because(
                HookStage::Failed,
                failure.map_or("it keeps failing", |failure| &failure.reason),
            );
        }

        if let Some(failure) = participant.failure() {
            if phase == Phase::RollingBack {
                return self.because(HookStage::RollingBack, &failure.reason);
            }

            let was_resumed = was_blamed && phase == Phase::RolledBack;
            let awaits_retry =
                participant.request.is_some() && !is_halted && (failure.may_retry || was_resumed);
            if has_seen_change && attempted.is_like(latest) && !awaits_retry {
                return self.because(HookStage::Failed, &failure.reason);
            }
        }

        let is_change_halted = rollout
            .active_halt()
            .is_some_and(|halt| halt.view.index > since && !halt.is_of_file);
        // A host that joins during a halt applies the last good values instead of this change.
        // Report that host as `Halted`. Otherwise, this change would stay pending for as long as
        // the host retries those values.
        let has_fallen_back = is_change_halted
            && !has_seen_change
            && rollout
                .find_last_good(participant)
                .is_some_and(|good| good.has_values_of(latest));

        if is_halted && has_seen_change || has_fallen_back {
            self.at(HookStage::Halted)
        } else if phase == Phase::Changing && participant.request.is_none() {
            match self.find_stall(participant) {
                Some(reason) => self.because(HookStage::Changing, reason),
                None => self.at(HookStage::Changing),
            }
        } else {
            self.at(HookStage::Waiting)
        }
    }

    /// Returns the reason why a host cannot finish the turn that it holds.
    fn find_stall(&self, participant: &Participant) -> Option<&str> {
        if self.fleet.reports.hosts.get(self.host)?.is_silent {
            return Some("its host has fallen silent; it is down, or the change has cut it off");
        }

        // Ignore a report from before the turn.
        let progress = &self.reported?.progress;
        if progress.attempt < Some(participant.attempt.view.index) {
            return None;
        }
        progress.inability.as_deref()
    }

    /// Returns the reason why the hook cannot attempt a change, or `None` if it can. `since` is the
    /// store index just before the change.
    pub(super) fn find_inability<'p>(
        &'p self,
        participant: &'p Participant,
        since: u64,
    ) -> Option<&'p str> {
        if let ParticipantState::Unable { reason, .. } = &participant.attempt.state
            && participant.attempt.view.index > since
        {
            Some(reason)
        } else if let Some(setback) = &participant.attempt.setback
            && participant.keeps_failing()
            && participant.attempt.began.index > since
            && participant.failure().is_none()
        {
            // A further try is no news, so it must not restart the wait for the outcome.
            Some(&setback.reason)
        } else if participant.attempt.view.state == View::NONE {
            Some("it is held, because this cluster lacks its keys")
        } else if participant.is_stopped {
            Some("it is not running")
        } else if participant.has_turn() {
            None
        } else {
            self.result().inability
        }
    }

    /// Returns whether an attempt at the change after `since` has failed for a cause that cannot pass
    /// by itself. An attempt at earlier keys does not count, because the host may have been repaired since.
    pub(super) fn has_lasting_fault(&self, since: u64) -> bool {
        self.progress()
            .is_some_and(|progress| progress.needs_repair_at > Some(since))
    }

    /// Returns whether the hook runs, and either has asked for a turn or has yet to begin an open change.
    pub(in crate::coordinator) fn is_expected_to_ask(&self) -> bool {
        if self.reported.is_none() || self.is_silent() {
            return false;
        }

        let has_asked = self.participant().and_then(Participant::wanted).is_some();
        let mut changes = self.fleet.state.list_changes_in_progress();
        has_asked
            || changes.any(|(_, change)| {
                change.covers_host(self.group, self.host)
                    && self.rate(change.since).stage == HookStage::Waiting
            })
    }

    /// Returns whether the hook seems to be gone. That is the case if all of these hold:
    ///
    /// - There is no status report from the hook's host.
    /// - The host is not rebooting.
    /// - The hook neither holds nor requests a turn.
    pub(super) fn is_unheard(&self) -> bool {
        let is_active = self.registered.is_some_and(|(_, participant)| {
            participant.has_turn() || participant.wanted().is_some()
        });
        !is_active
            && !self.fleet.reports.hosts.contains_key(self.host)
            && !self.fleet.state.has_drain(self.host, Cause::Reboot)
    }

    pub(super) fn is_silent(&self) -> bool {
        // Prefer the report. The record also counts the time in which the cluster could not listen.
        self.report().map_or_else(
            || self.fleet.state.is_silent(self.host),
            |report| report.is_silent,
        )
    }

    pub(super) fn at(&self, stage: HookStage) -> HookResult {
        HookResult {
            host: self.host.to_owned(),
            group: self.group.clone(),
            stage,
            phase: self.participant().map(Participant::phase),
            reason: None,
            changed: None,
        }
    }

    pub(super) fn because(&self, stage: HookStage, reason: &str) -> HookResult {
        HookResult {
            reason: Some(reason.to_owned()),
            ..self.at(stage)
        }
    }
}

/// Returns whether the host's last applied files are presumed to work. They are in doubt in these
/// cases:
///
/// - A change has failed on the host, and may have overwritten them.
/// - A service was down when the host's current turn began.
/// - A service has gone down in a turn that may have waited for `before-start`. Only the end of that
///   turn can tell its restart from a late failure.
/// - The cluster was restored from a backup, and the host has not reported since.
pub(super) fn has_working_files(participant: &Participant) -> bool {
    let may_have_died =
        participant.hook.has_before_start() && !participant.attempt.disrupted.is_empty();

    participant.failure().is_none()
        && participant.installed.files == Files::Intact
        && !began_turn_unhealthy(participant)
        && !may_have_died
        && !participant.is_unconfirmed()
}

fn began_turn_unhealthy(participant: &Participant) -> bool {
    participant
        .turn()
        .is_some_and(|turn| turn.availability != Availability::Up)
}
