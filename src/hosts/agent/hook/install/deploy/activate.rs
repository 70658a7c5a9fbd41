//! Executes the actions of a [`TurnMachine`]. It withdraws the services before the files are replaced. Afterwards it runs the
//! command and `verify`, and waits until the services are healthy and announced again.

use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use oxetcd_client::Client;
use oxetcd_fleet::report::{ANNOUNCED, Item, TurnStep};
use oxetcd_fleet::rollout::{Group, Request, TurnStage, TurnTerms};
use oxetcd_hookfile::wanted::Rendered;
use oxetcd_rollout::host::evidence::Durations;
use oxetcd_rollout::host::turn::{
    AffectedService, Delay, TurnAction, TurnEnd, TurnMachine, TurnPhase, TurnPlan,
};

use super::contact::ContactWatch;
use super::observer::ServiceObserver;
use super::process::TurnProcess;
use super::runner::CommandRunner;
use super::survival::SurvivalWatch;
use super::verify::verify;
use super::{Applier, ApplyError};
use crate::announce::withhold::Selection;
use crate::health::HealthTracker;
use crate::hook::install::loading::units::SURVIVAL_TIME;
use crate::hook::output::is_in_place;
use crate::hook::plan::state::StatePlan;
use crate::hook::process::command::Outcome;
use crate::hook::process::shutdown::Stage;
use crate::hook::record::drift::is_left_alone;
use crate::hook::record::lock_file::Lock;
use crate::hook::record::registration::REQUEST_TIMEOUT;
use crate::hook::record::state_file::RenderRecord;
use crate::hook::render::prepare::Prepared;
use crate::services::{LocalService, list_announced};

/// The timeout for a single run of `verify` that probes whether the service is up.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause before a failure behind a redirect is confirmed.
const CONFIRMATION_PAUSE: Duration = Duration::from_secs(1);

/// The time for which a turn must be delayed before the reason is logged. Shorter delays are
/// normal.
const NOTABLE_DELAY: Duration = Duration::from_secs(2);

/// The parameters for applying one change or rollback.
#[derive(Clone, Default)]
pub(crate) struct TrialTerms {
    pub(crate) is_rollback: bool,
    /// Whether this rollback follows a loss of contact with the cluster.
    pub(crate) is_cut_off: bool,
    /// The time for which `verify` must keep passing.
    pub(crate) hold: Duration,
    /// Whether earlier attempts have used up the time for `verify`, so that newer files fail the turn.
    pub(crate) is_overdue: bool,
    /// The digest of the expiring keys in this turn's files, if newer ones end its hold.
    pub(crate) expiring: Option<String>,
    /// Whether the command needs the host-wide lock that keeps the commands of different rollouts
    /// from overlapping.
    pub(crate) is_exclusive: bool,
    /// A channel of newly rendered files, and the digest of the files that this turn applies. If
    /// files with a different digest arrive, the turn can stop waiting for `verify`.
    pub(crate) renderings: Option<(watch::Receiver<Option<Prepared>>, String)>,
    /// The information that the cluster sent when it granted the turn, such as which services may
    /// be withdrawn.
    pub(crate) granted: TurnTerms,
    /// Whether a rollback skips `verify`, because `verify` is known to fail even with the last good
    /// files.
    pub(crate) skips_verify: bool,
    /// Whether the turn also waits for services that were not announced when it began.
    pub(crate) expects_arrivals: bool,
    /// The request that asks the cluster whether this host still holds its turn. The `Group`
    /// identifies the rollout.
    pub(crate) confirmation: Option<(Group, Request)>,
}

/// The runtime state of a turn, in which this host applies one change or rollback and verifies its
/// services.
pub(crate) struct Activation {
    pub(crate) turn: TurnMachine,
    pub(crate) terms: TrialTerms,
    observer: ServiceObserver,
    pub(crate) contact: ContactWatch,
    health: HealthTracker,
    survival: SurvivalWatch,
    /// The time at which the turn first waited for its hold or for its services.
    pub(crate) holding_since: Option<Instant>,
    /// Whether the hold has begun. It begins again after a failure during a cluster outage.
    has_begun_hold: bool,
    process: TurnProcess,
    /// The host-wide lock that serializes the commands of different rollouts.
    lock: Option<Lock>,
    /// The lock that keeps other hooks from reloading the same service while this hook's new files
    /// are installed but not yet checked. It is held from before the files are installed until
    /// `command` ends.
    ///
    /// Hooks use the same lock if their `check` runs the same program, such as `nginx`.
    pub(crate) service_lock: Option<Lock>,
    /// The units whose files the turn has pruned.
    pub(crate) obsolete_units: Vec<String>,
    /// The outcome and output of the last failed command or `verify`. A success clears it.
    failure: Option<(Outcome, String)>,
    has_newer_files: bool,
    /// The time that the steps have taken, or `None` if the turn does not run the command.
    pub(crate) durations: Option<Durations>,
    command_ended_at: Instant,
    delay: Option<Delay>,
    /// The time at which to log `delay`, if the turn is still delayed by then.
    log_at: Option<Instant>,
}

impl Activation {
    /// Returns whether the hook's command has already succeeded in this turn.
    pub(crate) fn is_after_command(&self) -> bool {
        matches!(
            self.turn.phase(),
            TurnPhase::Verifying | TurnPhase::Returning
        )
    }

    /// Returns the step to report for the turn's phase, unless it is empty or names its own steps.
    fn find_step(&self, has_verify: bool) -> Option<TurnStep> {
        let has_withdrawn = !self.turn.list_withdrawn().is_empty();

        match self.turn.phase() {
            TurnPhase::Withdrawing if has_withdrawn => Some(TurnStep::Withdrawal),
            TurnPhase::Verifying if has_verify => Some(TurnStep::Health),
            TurnPhase::Returning if !self.terms.hold.is_zero() => Some(TurnStep::Hold),
            TurnPhase::Returning => Some(TurnStep::Return),
            TurnPhase::Withdrawing
            | TurnPhase::Replacing
            | TurnPhase::Command
            | TurnPhase::Verifying => None,
        }
    }

    /// Records the time of the process that has just succeeded.
    fn note_duration(&mut self) {
        let Some(durations) = &mut self.durations else {
            return;
        };

        let elapsed = self.process.started_at.elapsed();
        if self.turn.phase() == TurnPhase::Command {
            durations.command = elapsed;
            self.command_ended_at = Instant::now();
            return;
        }

        durations.verify = elapsed;
        if durations.startup.is_zero() {
            durations.startup = self.command_ended_at.elapsed();
        }
    }

    /// Fails the next run of `verify` in advance if a further unit has just crashed, and `verify` had
    /// passed before. Returns whether it has done so.
    async fn fail_after_crash(&mut self, plan: &StatePlan) -> bool {
        self.has_begun_hold |= self.turn.phase() == TurnPhase::Returning;
        let Some(crash) = self.health.take_crash(plan.hook.site_units()).await else {
            return false;
        };
        if !self.has_begun_hold || self.terms.is_rollback {
            return false;
        }

        self.failure = Some((Outcome::Unhealthy(crash.to_result()), format!("{crash}\n")));
        self.turn.finished(false);
        self.observer.probe_cluster().await;
        true
    }

    async fn decide(&mut self, applier: &Applier) -> TurnAction {
        let is_after_command = self.is_after_command();
        if is_after_command {
            self.service_lock = None;
            self.look_for_newer_files(&applier.plan, &applier.record);
        }

        let mut observed = self.observer.observe(is_after_command).await;
        observed.has_newer_files = self.has_newer_files;
        if let Some(balancer) = &applier.balancer {
            observed.empty_backends = balancer.list_empty(applier.plan.hook.backends());
        }
        if self.turn.has_run_command() {
            observed.arrival = self.observer.observe_arrivals(self.turn.phase()).await;
        }
        if self.turn.phase() == TurnPhase::Returning {
            self.holding_since.get_or_insert_with(Instant::now);
            if !self.terms.hold.is_zero() && self.has_newer_expiring_keys() {
                return TurnAction::End(TurnEnd::Superseded);
            }
        }
        self.turn.next(&observed, Instant::now())
    }

    fn has_newer_expiring_keys(&self) -> bool {
        let (Some(own), Some((renderings, _))) = (&self.terms.expiring, &self.terms.renderings)
        else {
            return false;
        };

        let latest = renderings.borrow();
        let basis = latest.as_ref().and_then(|latest| latest.basis.as_ref());
        self.has_newer_files && basis.is_some_and(|basis| basis.digests.expiring != *own)
    }

    fn look_for_newer_files(&mut self, plan: &StatePlan, record: &RenderRecord) {
        let Some((renderings, digest)) = &mut self.terms.renderings else {
            return;
        };
        if !renderings.has_changed().unwrap_or(false) {
            return;
        }

        // Do not end the turn early for files that need no write. For example, undoing a key change
        // during a rollback renders the same files that the rollback has just restored.
        let needs_no_write =
            |file: &Rendered| is_in_place(file) || is_left_alone(plan, record, file);
        let differ = |files: &Vec<Rendered>| files.is_empty() || !files.iter().all(needs_no_write);
        // If a key change has altered the rendered files, the turn can end early to apply them.
        self.has_newer_files = renderings
            .borrow_and_update()
            .as_ref()
            .is_some_and(|latest| {
                latest.digest != *digest
                    && latest.hold.is_none()
                    && latest.files.as_ref().is_ok_and(differ)
            });
    }

    /// Waits up to one polling interval for the command or `verify` to end, and passes its outcome
    /// to the turn's state machine.
    async fn wait_for_process(&mut self, plan: &StatePlan, runner: &CommandRunner) {
        let check_limit = plan.find_check_limit();
        if let (Some(limit), TurnPhase::Verifying) = (check_limit, self.turn.phase()) {
            self.process.enforce(limit);
        }

        let shutdown = *runner.stage.borrow();
        let Some(outcome) = self.process.wait(shutdown).await else {
            return;
        };

        self.lock = None;
        self.turn.finished(outcome.is_success());
        if outcome.is_success() {
            self.failure = None;
            self.note_duration();
            return;
        }

        // Do not let a timeout overwrite an earlier failure, because the earlier output is more
        // informative.
        let is_too_slow = check_limit.is_some_and(|limit| outcome == Outcome::TimedOut(limit));
        if self.failure.is_none() || is_too_slow || !matches!(outcome, Outcome::TimedOut(_)) {
            self.failure = Some((outcome, runner.output.take()));
        }

        // `verify` passed earlier in this turn, but has now failed. Check that the cluster is
        // reachable, so that the service is not blamed for a cluster outage.
        if self.turn.phase() == TurnPhase::Returning {
            self.observer.probe_cluster().await;
        }
    }

    /// Asks the cluster whether this host still holds its turn, and reports `stage` with the request.
    async fn confirm(&mut self, client: &Client, stage: Option<TurnStage>) {
        let mut confirmation = None;
        if let Some((group, request)) = &mut self.terms.confirmation {
            request.hook.get_or_insert_default().stage = stage;
            if let Ok(Ok(response)) =
                timeout(REQUEST_TIMEOUT, client.send_step(group, request)).await
            {
                request.seen = response.revision;
                confirmation = Some(response);
            } else {
                client.reload_credentials();
            }
        }
        self.turn.confirmed(confirmation.as_ref(), Instant::now());
    }
}

impl Applier {
    /// Begins a turn by withdrawing the services' announcements. Returns once the hook's output
    /// files are allowed to be replaced.
    ///
    /// If `is_resumed` is set, the turn skips the withdrawal and the hook's command, and starts at
    /// `verify`. Use this, for example, if the command has already succeeded with the new files.
    pub(crate) async fn withdraw(
        &mut self,
        terms: &TrialTerms,
        is_resumed: bool,
    ) -> Result<Box<Activation>, ApplyError> {
        let observer = ServiceObserver::start(&self.client, &self.record.services);
        let plan = self.plan_turn(terms, is_resumed, &observer.read_announcers().await);
        let mut activation = Box::new(Activation {
            turn: TurnMachine::new(plan, Instant::now()),
            terms: terms.clone(),
            observer,
            contact: ContactWatch::Off,
            health: HealthTracker::default(),
            survival: SurvivalWatch::default(),
            holding_since: None,
            has_begun_hold: false,
            process: TurnProcess::idle(),
            lock: None,
            service_lock: None,
            obsolete_units: Vec::new(),
            failure: None,
            has_newer_files: false,
            durations: (!is_resumed).then(Durations::default),
            command_ended_at: Instant::now(),
            delay: None,
            log_at: None,
        });

        let before = self.lease.selection.clone();
        if activation.turn.is_withholding() && !is_resumed {
            Box::pin(self.withdraw_leftovers(terms)).await?;
        }

        self.begin_withholding(&activation.turn, terms).await?;
        if !is_resumed && let Err(error) = Box::pin(self.drive(&mut activation)).await {
            if self.withholds() && self.withhold(before).is_err() {
                self.lease.release();
            }
            return Err(error);
        }
        self.forget_leftovers();
        Ok(activation)
    }

    /// Runs the hook's command, and waits until the services are healthy and announced again. The
    /// caller must already have installed the new files.
    pub(crate) async fn activate(&mut self, activation: &mut Activation) -> Result<(), ApplyError> {
        if activation.terms.is_exclusive
            && !activation.is_after_command()
            && !self.plan.spec.words.is_empty()
        {
            // Turns alone do not keep commands apart, because some commands run without a turn.
            let path = self.plan.state.with_file_name(".commands");
            activation.lock = self.runner.lock(&path).await?;
        }
        activation
            .observer
            .note_units(self.plan.hook.site_unit())
            .await;
        if activation.terms.expects_arrivals {
            activation
                .observer
                .expect_services(&self.plan.list_arriving_services())
                .await;
        }

        match Box::pin(self.drive(activation)).await {
            // If the hook is being stopped, report an interruption instead of a failure. The error
            // may only mean that the host is shutting down its services.
            Err(_) if self.is_stopping() && self.plan.is_guarded() => Err(ApplyError::Interrupted),
            result => result,
        }
    }

    /// Runs `verify` once, and returns whether it passes. Returns `None` if the hook has no
    /// `verify`, or if `verify` times out or is stopped.
    pub(crate) async fn probe_service(&self) -> Option<bool> {
        // If the hook's definition has changed but the old files are still in place, run the old
        // definition's `verify`. The new `verify` may not work with those files.
        let plan = match self.plan.find_previous(&self.record) {
            Some(previous) if !self.record.is_command_pending => previous,
            Some(_) | None => &self.plan,
        };
        self.probe_with(plan).await
    }

    /// Runs the `verify` of `plan` once, with the results of [`Self::probe_service`].
    async fn probe_with(&self, plan: &StatePlan) -> Option<bool> {
        let mut spec = plan.verify.clone()?;
        let limit = plan.find_check_limit().max(Some(PROBE_TIMEOUT));
        spec.timeout = spec.timeout.min(limit);

        let address = self.record.site.address.as_deref();
        match Box::pin(verify(plan, spec, address, &self.runner)).await {
            Err(Outcome::TimedOut(_) | Outcome::Stopped) => None,
            result => Some(result.is_ok()),
        }
    }

    /// Returns whether the installed service passes its plain `health` path with a redirect, but keeps
    /// failing at the target of that redirect.
    pub(crate) async fn is_broken_behind_redirect(&self) -> bool {
        let installed = self.plan.find_previous(&self.record).unwrap_or(&self.plan);
        if !installed.has_plain_health_path()
            || self.record.is_command_pending
            || self.record.has_never_passed()
        {
            return false;
        }

        let mut following = installed.clone();
        following.follow_redirects();
        if self.probe_with(&following).await == Some(true) {
            return false;
        }

        sleep(CONFIRMATION_PAUSE).await;
        self.probe_with(installed).await == Some(true)
            && self.probe_with(&following).await != Some(true)
    }

    /// Returns whether the service works again, judging by one run of `verify`. If the hook has no
    /// `verify`, checks instead whether any service that it affects is announced.
    pub(crate) async fn has_recovered(&self) -> bool {
        if self.plan.verify.is_some() {
            return self.probe_service().await == Some(true);
        }

        let announced = list_announced(&self.client).await;
        let services = &self.record.services;

        // Count the host as recovered if any of the services is announced, because another hook
        // could be keeping the rest down. Requiring all of them would repeat the rollback, which
        // could restart a service's last healthy instance.
        services.is_empty() || services.iter().any(|service| announced.contains(service))
    }

    fn plan_turn(&self, terms: &TrialTerms, is_resumed: bool, announcers: &[Item]) -> TurnPlan {
        let withdrawn = &self.lease.selection.keys;
        let services = self.record.services.iter().map(|service| AffectedService {
            key: service.name.clone(),
            is_replaceable: service.is_among(&terms.granted.replaceable),
            can_withdraw: !withdrawn.contains(&service.name),
        });

        let hook = &self.plan.hook;
        let unit_turn = self.plan.unit_turn.as_ref();
        let timeout = self.plan.spec.timeout.unwrap_or_default();
        let command_timeout = match unit_turn {
            Some(turn) if turn.runs_command => timeout.saturating_add(SURVIVAL_TIME),
            // A turn of the unit planner limits each of its steps by itself.
            Some(_) => Duration::MAX,
            None => timeout,
        };
        let runs_before_start = unit_turn.is_some_and(|turn| turn.runs_before_start);

        TurnPlan {
            is_rollback: terms.is_rollback,
            is_cut_off: terms.is_cut_off,
            is_resumed,
            has_verify: self.plan.verify.is_some() && !terms.skips_verify,
            command_timeout,
            verify_timeout: self.plan.verify_timeout(),
            reload_timeout: self.find_reload_timeout(terms, announcers),
            hold: terms.hold,
            verifies_once: hook.site.is_some() && hook.healthy_for == Some(Duration::ZERO),
            withholds: self.withholds(),
            is_overridden: terms.granted.is_overridden,
            needs_lock: terms.granted.needs_lock && runs_before_start,
            reports_start: terms.granted.reports_start && !terms.is_rollback,
            services: services.collect(),
        }
    }

    /// Returns the shorter timeout for `verify`, if the turn only reloads a site's healthy service.
    fn find_reload_timeout(&self, terms: &TrialTerms, announcers: &[Item]) -> Option<Duration> {
        let only_reloads = self.plan.unit_turn.as_ref()?.only_reloads;
        let is_announced = |service: &LocalService| {
            let mut items = service.select(announcers);
            items.any(|item| item.state == ANNOUNCED)
        };
        let services = &self.record.services;
        let is_healthy = !services.is_empty() && services.iter().all(is_announced);

        let has_own_timeout = self.plan.hook.site.as_ref()?.has_health_timeout;
        if terms.is_rollback || !only_reloads || !is_healthy || has_own_timeout {
            return None;
        }

        let timeout = self.plan.verify_timeout();
        let two_checks = 2 * self.plan.find_check_limit().unwrap_or_default();
        let usual = self.record.evidence.to_reload_timeout(timeout);
        Some(usual.max(two_checks).min(timeout))
    }

    async fn begin_withholding(
        &mut self,
        turn: &TurnMachine,
        terms: &TrialTerms,
    ) -> Result<(), ApplyError> {
        if !self.record.is_command_pending {
            self.record.withdrawn.clear();
        }

        if !turn.is_withholding() {
            if !self.record.services.is_empty() {
                // Tell the announcers that a turn is running, without withdrawing any service. A
                // stopping announcer then tries for longer to remove its key. Ignore an error,
                // because this is only a hint. A service that is catching up stays withheld.
                let names = self.lease.selection.names.clone();
                let _ = self.withhold(Selection::new(Vec::new(), names));
            }
            return Ok(());
        }

        let mut keys = turn.list_withdrawn();
        let may_postpone = !keys.is_empty() && !terms.is_rollback && !terms.granted.is_overridden;
        if !keys.is_empty() {
            self.log(&format!("withdrawing {}", keys.join(", ")));
            self.record.withdrawn.extend(keys.iter().cloned());
            // Save the list of services before withdrawing them, because a restarted hook cannot
            // rediscover withdrawn services. Ignore an error here: if it persists, a later save
            // reports it.
            let _ = self.save().await;
        }

        keys.extend_from_slice(&self.lease.selection.keys);
        let selection = Selection {
            keys,
            names: self.plan.named_services().to_vec(),
            leftovers: self.lease.selection.leftovers.clone(),
        };
        if let Err(error) = self.withhold(selection) {
            let reason = format!("cannot withhold the services: {error}");
            if may_postpone {
                return Err(ApplyError::Postponed(reason));
            }
            self.log(&format!("warning: {reason}"));
        }
        Ok(())
    }

    /// Executes the actions that the turn's state machine requests. Returns when the turn ends, or
    /// when the caller must replace the files (`TurnAction::Replace`).
    async fn drive(&mut self, activation: &mut Activation) -> Result<(), ApplyError> {
        loop {
            if let Err(error) = activation
                .contact
                .poll(&activation.turn, &self.client)
                .await
            {
                activation.process.terminate().await;
                return Err(error);
            }

            if activation.is_after_command()
                && !activation.terms.hold.is_zero()
                && let Err(error) = Box::pin(activation.survival.poll(&self.plan)).await
            {
                activation.process.terminate().await;
                return Err(error);
            }

            Box::pin(self.run_site_steps(activation)).await?;
            let action = activation.decide(self).await;
            self.log_delay(activation);
            if let Some(step) = activation.find_step(self.plan.verify.is_some()) {
                self.runner.output.begin_step(step);
            }
            if activation.is_after_command() && !activation.turn.is_withholding() {
                self.lease.release();
            }

            match action {
                TurnAction::Replace => return Ok(()),
                TurnAction::End(end) => {
                    activation.process.terminate().await;
                    if matches!(end, TurnEnd::Postponed(_)) {
                        self.postponed_by = activation.observer.find_failing_follower().await;
                    }

                    // Check a failure that may get no rollback too, because its remedy needs contact.
                    let granted = &activation.terms.granted;
                    let may_keep_files = self.record.has_never_passed()
                        || granted.is_repair
                        || granted.forbids_rollback;
                    if end == TurnEnd::Passed || may_keep_files {
                        Box::pin(activation.contact.confirm(self)).await?;
                    }
                    return self.conclude(end, activation);
                }
                TurnAction::Confirm => activation.confirm(&self.client, None).await,
                TurnAction::Report(stage) => activation.confirm(&self.client, Some(stage)).await,
                TurnAction::RunCommand => {
                    self.runner.tcp.reset();
                    activation.process = TurnProcess::start_command(self);
                }
                TurnAction::Verify if Box::pin(activation.fail_after_crash(&self.plan)).await => {}
                TurnAction::Verify => match &self.plan.verify {
                    Some(verify) => activation.process = TurnProcess::start_verify(self, verify),
                    None => activation.turn.finished(true),
                },
                TurnAction::Terminate => {
                    activation.process.time_out();
                    activation.wait_for_process(&self.plan, &self.runner).await;
                }
                TurnAction::Wait if activation.process.is_running() => {
                    activation.wait_for_process(&self.plan, &self.runner).await;
                }
                TurnAction::Wait if self.is_stopping() => return Err(ApplyError::Interrupted),
                TurnAction::Wait => sleep(activation.turn.choose_pause()).await,
            }
        }
    }

    /// Starts a site's announcer right after the command, and follows between the runs of `verify`.
    async fn run_site_steps(&mut self, activation: &mut Activation) -> Result<(), ApplyError> {
        if !activation.turn.has_run_command() || activation.process.is_running() {
            return Ok(());
        }

        activation.service_lock = None;
        if activation.turn.phase() == TurnPhase::Command {
            self.load_announcer(activation.terms.is_rollback).await?;

            // Stop a removed mount only now that the old process has left it, but before the health check.
            let obsolete = std::mem::take(&mut activation.obsolete_units);
            self.finish_unit_removal(&obsolete).await;
            self.require_kept_parts().await;
        }
        self.follow_backends().await;
        Ok(())
    }

    fn conclude(&self, end: TurnEnd, activation: &mut Activation) -> Result<(), ApplyError> {
        let limit = activation.turn.verify_limit();
        let failure = activation.failure.take();
        let (outcome, output) = failure.unwrap_or((Outcome::TimedOut(limit), String::new()));
        self.runner.output.take();
        self.runner.output.push(output.as_bytes());

        match end {
            TurnEnd::Passed => Ok(()),
            TurnEnd::PassedWithout(missing) => {
                self.log(&format!(
                    "warning: the rollback has passed verify, but {missing}"
                ));
                Ok(())
            }
            TurnEnd::Postponed(reason) => Err(ApplyError::Postponed(reason)),
            TurnEnd::Superseded
                if activation.terms.is_overdue && activation.holding_since.is_none() =>
            {
                Err(ApplyError::Verify(limit, outcome))
            }
            TurnEnd::Superseded => Err(ApplyError::Superseded),
            TurnEnd::CommandFailed => Err(ApplyError::Command(self.plan.spec.name(), outcome)),
            TurnEnd::VerifyFailed => Err(ApplyError::Verify(limit, outcome)),
            TurnEnd::Relapsed(after) => Err(ApplyError::Relapse(after.as_secs(), outcome)),
            TurnEnd::NotBack(loss) => Err(ApplyError::Return(loss)),
        }
    }

    fn log_delay(&self, activation: &mut Activation) {
        if activation.turn.delay() != activation.delay.as_ref() {
            activation.delay = activation.turn.delay().cloned();
            activation.log_at = Some(Instant::now() + NOTABLE_DELAY);
        }

        if let Some(delay) = &activation.delay
            && activation.log_at.is_some_and(|due| due <= Instant::now())
        {
            self.log(&format!("the turn is {delay}"));
            activation.log_at = None;
        }
    }

    /// Returns whether the hook is retiring or stopping.
    pub(crate) fn is_ending(&self) -> bool {
        *self.stage.borrow() != Stage::Running
    }

    pub(crate) fn is_stopping(&self) -> bool {
        *self.stage.borrow() >= Stage::Stopping
    }
}
