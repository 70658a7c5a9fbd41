//! Connects a hook to its rollout: asks for a turn, waits for the turn, and reports progress to the
//! cluster. Also checks whether the hook's service is running before a change.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;
use tokio::time::timeout;

use oxetcd_client::Fault;
use oxetcd_fleet::report::StepFailure;
use oxetcd_fleet::rollout::{AtOnce, HookFacts, Obstacle, QueuePlace, Request, RolloutStep};
use oxetcd_hookfile::schema::site::SiteSettings;
use oxetcd_rollout::host::Status;
use oxetcd_rollout::host::deployer::{ServiceProbe, Trial};

use super::Executor;
use crate::health::count_restarts;
use crate::hook::reconcile::deploy::{Applier, ApplyError};
use crate::hook::reconcile::keys::rewind::read_past;
use crate::hook::reconcile::plan::StatePlan;
use crate::hook::reconcile::rendering::prepare::{Prepared, SourceCheck, look_up_host, prepare};
use crate::hook::reconcile::rendering::secrecy::hide_secrets;
use crate::hook::reconcile::service_names::ServiceNames;
use crate::hook::reconcile::site::in_place::stays_down;
use crate::hook::reconcile::storage::registration::{REQUEST_TIMEOUT, Registration};
use crate::hook::reconcile::units::has_running_unit;
use crate::hook::shutdown::{Stage, run_until};
use crate::services::{announces_any, list_announced, list_reported, read_complete_report};

/// The timeout for reporting a failure to the cluster before a rollback. It is short, because the
/// rollback waits for the response.
const URGENT_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before a new host gives up the last good values, if the halt blocks those too.
const FALLBACK_PAUSE: Duration = Duration::from_secs(1);

/// The slots for the concurrent rollout requests of this process. The leader decides one request at
/// a time. Without a limit, the requests of many hooks could all time out in its queue, again and
/// again.
static REQUEST_SLOTS: Semaphore = Semaphore::const_new(8);

/// The slots for the requests of hooks that the cluster has told to wait. They are separate, so that
/// these hooks do not delay the hook that they are waiting for.
static WAITER_SLOTS: Semaphore = Semaphore::const_new(4);

/// A hook's in-memory state for taking part in its rollout.
#[derive(Default)]
pub(super) struct TurnContext {
    pub(super) sources: SourceCheck,
    service_names: ServiceNames,
    /// This host's services, as they were sent to the cluster in the hook's last `Applied` report.
    /// An idle hook uses this list to notice that the services have changed.
    pub(super) reported_services: Option<Vec<String>>,
    /// The step that failed during the last change, such as `verify`, and that step's output.
    pub(super) failure: Option<StepFailure>,
    /// The files rendered from the latest keys, saved for later because their rollout is halted.
    ///
    /// A new host that joins a halted rollout first applies the last values that rolled out
    /// successfully. This field is set only during that fallback.
    pub(super) deferred: Option<Prepared>,
    /// Whether this host joined a halted rollout, and could not fall back to the last good key
    /// values. This happens if those values cannot be read, or if they include a different
    /// definition of this hook.
    pub(super) lacks_last_good: bool,
    /// Whether the last trial of a site's hook ran only checks, which proves no change for others.
    pub(super) has_only_checked: bool,
    /// Whether a turn with the latest files would interrupt no unit.
    pub(super) only_reloads: bool,
}

impl TurnContext {
    /// Creates the context for a hook that is starting.
    ///
    /// If the hook uses rollouts, this also computes the digest of its settings and templates.
    /// Failure reports need that digest, and the hook can fail before its first rendering.
    pub(super) fn new(plan: &StatePlan) -> Self {
        Self {
            sources: plan
                .at_once
                .map(|_| SourceCheck::run(plan, 0, 0))
                .unwrap_or_default(),
            ..Self::default()
        }
    }

    fn to_facts(&self, applier: &Applier) -> HookFacts {
        let Applier { plan, record, .. } = applier;
        let site = plan.hook.site.as_ref();
        HookFacts {
            keys: plan.list_watched_keys(),
            source_keys: plan.hook.list_source_keys(),
            file: self.sources.digest.clone(),
            confirmed: if self.deferred.is_some() {
                0
            } else {
                self.sources.confirmed
            },
            min_healthy: plan.hook.min_healthy,
            pace: site.map(SiteSettings::to_pace),
            has_command: Some(!plan.spec.words.is_empty()),
            must_prepare: plan.must_prepare(record),
            only_reloads: self.only_reloads,
            has_never_passed: record.has_never_passed(),
            affected: plan.list_affected_services(),
            ..HookFacts::default()
        }
    }
}

impl Executor {
    pub(super) fn describe_hook(&mut self) {
        let is_outdated = self.turn.sources.is_outdated;
        let facts = self.turn.to_facts(&self.applier);
        self.deployer.describe(facts, is_outdated, Instant::now());
    }

    /// Finds out whether a unit that has just crashed is in a crash loop, which takes up to 20 s.
    pub(super) async fn count_restarts(&mut self, trial: &mut Trial) -> Result<(), ApplyError> {
        if self.applier.record.is_command_pending {
            return Ok(());
        }

        // A further unit may exit on purpose. If it is in a loop, the announcer has already failed.
        let hook = &self.applier.plan.hook;
        let mut units = hook.site_units().to_vec();
        units.retain(|unit| trial.terms.granted.is_degraded || hook.site_unit() == Some(unit));

        let stage = self.applier.stage.clone();
        let counting = Box::pin(run_until(stage, Stage::Stopping, count_restarts(&units)));
        let count = self.follow_during(counting).await;
        trial.findings.restarts = count.ok_or(ApplyError::Interrupted)?;
        if trial.findings.restarts > 0 {
            self.renew_turn(trial).await?;
        }
        Ok(())
    }

    /// Checks whether the hook's service is running. Returns `None` below cluster version 5, which
    /// has no shared queue.
    pub(super) async fn probe_liveness(&mut self) -> Option<ServiceProbe> {
        if self.deployer.machine().queue_status().is_none() {
            let records = timeout(REQUEST_TIMEOUT, self.applier.client.fetch_own_records()).await;
            if matches!(records, Ok(Ok(records)) if !records.has_shared_queue) {
                return None;
            }
        }

        let mut passes = self.applier.probe_service().await;
        let is_site_repair =
            self.applier.plan.is_service() && !self.applier.record.has_never_passed();
        if is_site_repair && passes == Some(false) {
            passes = Some(!stays_down(&mut self.applier).await);
        }

        let names = self.applier.plan.list_affected_services();
        let asking = announces_any(&self.applier.client, names.as_deref());
        let is_announced = passes != Some(true) && asking.await.unwrap_or(false);
        Some(ServiceProbe {
            passes,
            is_announced,
        })
    }

    /// Sends a request for a turn, or a progress report, to the cluster. First adds details that
    /// the state machine does not know, such as this host's announced services.
    pub(super) async fn take_step(&mut self, mut request: Request) {
        let facts = request.hook.get_or_insert_default();
        let is_ask = matches!(request.step, RolloutStep::Ask { .. });
        match &request.step {
            // List this host's announced services in a request for a turn, so that the cluster
            // knows what the turn may take down. The host's periodic status report lists them too,
            // but may arrive after the request.
            RolloutStep::Ask { .. } => {
                let services = list_announced(&self.applier.client).await;
                facts.services = services.into_iter().map(|service| service.key).collect();
                let is_serving = !facts.services.is_empty();
                if let Some(pace) = &mut facts.pace
                    && Box::pin(self.applier.may_join_all_hosts(is_serving)).await
                {
                    pace.at_once = AtOnce::ALL;
                }
            }
            RolloutStep::Failed { .. } => {
                let failure = self.turn.failure.as_ref();
                facts.step_output = failure.map(|failure| failure.output.clone());
            }
            RolloutStep::Applied { .. } => {
                // Omit the services if the local daemon is still starting. There is no need to wait
                // for the daemon, because the hook repeats its `Applied` report later.
                if let Some(services) = self.applier.list_own_services().await {
                    facts.services = services;
                }
                self.turn.reported_services = Some(facts.services.clone());
                facts.has_held &= !self.turn.has_only_checked;
            }
            RolloutStep::Unable { .. } | RolloutStep::Leave => {}
        }

        Box::pin(self.check_service_names(facts)).await;
        self.send(&request).await;
        if is_ask
            && matches!(
                self.deployer.machine().status(),
                Status::Waiting(Obstacle::Halted { .. })
            )
        {
            Box::pin(self.fall_back()).await;
        }
    }

    /// Warns of names in `services` that match nothing, and then declares all services as affected.
    pub(super) async fn check_service_names(&mut self, facts: &mut HookFacts) {
        let names = &mut self.turn.service_names;
        let has_changed = names.check(&self.applier.plan, &self.applier.client).await;

        let warnings = &self.turn.service_names.warnings;
        if has_changed {
            for warning in warnings {
                self.print(&format!("warning: {warning}"));
            }
            self.update(|status| status.unknown_services.clone_from(warnings));
        }
        if !warnings.is_empty() {
            facts.affected = None;
        }
    }

    async fn send(&mut self, request: &Request) {
        let queue_status = self.deployer.machine().queue_status();
        let slots = match queue_status.map(|status| status.place) {
            Some(QueuePlace::Blocked | QueuePlace::Preceded | QueuePlace::Halted) => &WAITER_SLOTS,
            Some(QueuePlace::Absent | QueuePlace::Ready) | None => &REQUEST_SLOTS,
        };

        // An urgent request needs no slot, because a rollback is waiting for it.
        let (limit, _slot) = if request.is_urgent() {
            (URGENT_TIMEOUT, None)
        } else if let Ok(slot) = timeout(REQUEST_TIMEOUT, slots.acquire()).await {
            (REQUEST_TIMEOUT, slot.ok())
        } else {
            let reason = "the cluster has not yet responded to the other hooks of this host";
            self.deployer
                .responded(Err(reason.to_owned()), Instant::now());
            return;
        };

        let client = &self.applier.client;
        let response = match &self.registration {
            Some(Registration { group, .. }) => {
                match timeout(limit, client.send_step(group, request)).await {
                    Ok(response) => response.map_err(|error| {
                        if error.fault() == Fault::Refused {
                            self.deployer.refused();
                        }
                        error.to_string()
                    }),
                    Err(_) => Err(String::from(
                        "the cluster does not respond; it may have no quorum",
                    )),
                }
            }
            None => Err(String::from("the hook has no `rollout`")),
        };

        if response.is_err() {
            client.reload_credentials();
        }
        if let Ok(response) = &response {
            self.check_minimum(request, response);
        }
        self.deployer.responded(response, Instant::now());
    }

    /// Falls back to the last key values that rolled out successfully. A new host does this while
    /// the rollout of the current values is halted.
    async fn fall_back(&mut self) {
        self.turn.lacks_last_good = false;
        if let Some(present) = self.turn.deferred.take() {
            // An earlier call switched to the last good values, but the halt blocks those too.
            // Switch back to the current values.
            self.prepared = Some(present);
            // Pause, so that the hook does not switch between the two versions in a busy loop.
            tokio::time::sleep(FALLBACK_PAUSE).await;
            return self.observe().await;
        }

        let good = self
            .deployer
            .machine()
            .queue_status()
            .and_then(|queue_status| queue_status.last_good.clone());
        let plan = &self.applier.plan;
        let client = &self.applier.client;
        let Some(good) = good else {
            return;
        };
        // Do not fall back to the last good values if the hook has no templates. Its command reads
        // the keys itself, so it would still get the values that halted the rollout.
        if !plan.has_templates() || self.claims.get().is_none() {
            return;
        }

        let past = read_past(client, &plan.watched_subjects(), &good).await;
        let Some(tree) = past.filter(|tree| !plan.is_outdated_in(tree)) else {
            self.turn.lacks_last_good = true;
            return;
        };

        // Ignore a failed lookup of the host's name and address, because `prepare` reports it when
        // rendering.
        let _ = look_up_host(plan, &tree, client).await;
        let tree = Arc::new(tree);
        let mut prepared = prepare(Arc::clone(plan), Arc::clone(&tree), Ok(())).await;
        hide_secrets(plan, &tree, client, &mut prepared).await;
        if prepared.files.is_ok() && prepared.hold.is_none() {
            self.print(&format!(
                "the present state is halted; applying that of index {}",
                good.index
            ));
            self.turn.deferred = self.prepared.replace(prepared);
            self.observe().await;
        }
    }
}

impl Applier {
    /// Records which of the services that the hook affects are announced now. After the change, the
    /// hook waits until these services are announced again.
    pub(super) async fn note_services(&mut self, must_withdraw: bool) -> Result<(), ApplyError> {
        let plan = &self.plan;
        let report = match read_complete_report(&self.client).await {
            Ok(report) => report,
            Err(error) if must_withdraw && error.kind() == ErrorKind::NotConnected => {
                return Err(ApplyError::Postponed(format!(
                    "cannot withdraw the services without the etcd of this host ({error}); start it, or set `withdraw: false`"
                )));
            }
            Err(error) => {
                if !plan.named_services().is_empty() {
                    self.log(&format!(
                        "warning: cannot withdraw the services, or wait for their return: {error}"
                    ));
                }
                return Ok(());
            }
        };

        let names = plan.list_affected_services();
        let announcers = &report.items.services;
        let services = &mut self.record.services;
        services.extend(list_reported(&report));
        services.retain(|service| service.is_affected(names.as_deref(), announcers));
        services.sort();
        services.dedup();
        Ok(())
    }

    /// Returns whether the service sets no `at-once`, is new on this host, and interrupts no unit here.
    /// `is_serving` says whether this host announces any service.
    async fn may_join_all_hosts(&self, is_serving: bool) -> bool {
        let hook = &self.plan.hook;
        let has_limit = hook.site.as_ref().is_none_or(|site| site.at_once.is_some());
        if has_limit || !self.record.has_never_passed() {
            return false;
        }

        // A package may restart the daemon of another service, as a module does.
        let may_restart_others = is_serving && self.lacks_packages().await;
        !may_restart_others && !has_running_unit(hook).await
    }
}
