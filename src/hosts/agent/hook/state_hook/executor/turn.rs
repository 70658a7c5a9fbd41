//! Connects a hook to its rollout: asks for a turn, waits for the turn, and reports progress to the
//! cluster. Also checks whether the hook's service is running before a change.

use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;
use tokio::time::timeout;

use oxetcd_client::report::read_own_report;
use oxetcd_client::{Client, Fault};
use oxetcd_fleet::report::StepFailure;
use oxetcd_fleet::rollout::{
    AtOnce, HookFacts, Obstacle, QueuePlace, Request, RolloutStep, Verdict,
};
use oxetcd_hookfile::schema::site::SiteSettings;
use oxetcd_rollout::host::deployer::{Deployer, ServiceProbe, Trial};

use super::packages::is_any_missing;
use super::turnless::{Exclusion, NO_WORKER};
use crate::hook::install::deploy::survival::read_named_units;
use crate::hook::install::deploy::{Applier, ApplyError, request_or_postpone};
use crate::hook::install::site::in_place::stays_down;
use crate::hook::install::units::has_running_unit;
use crate::hook::plan::state::StatePlan;
use crate::hook::record::registration::{REQUEST_TIMEOUT, Registration};
use crate::hook::render::prepare::{Prepared, SourceCheck};
use crate::hook::state_hook::service_names::ServiceNames;
use crate::hook::status::notify::Notify;
use crate::services::{announces_any, list_announced, list_reported};

/// The timeout for reporting a failure to the cluster before a rollback. It is short, because the
/// rollback waits for the response.
const URGENT_TIMEOUT: Duration = Duration::from_secs(2);

/// The slots for the concurrent rollout requests of this process. The leader decides one request at
/// a time. Without a limit, the requests of many hooks could all time out in its queue, again and
/// again.
static REQUEST_SLOTS: Semaphore = Semaphore::const_new(8);

/// The slots for the requests of hooks that the cluster has told to wait. They are separate, so that
/// these hooks do not delay the hook that they are waiting for.
static WAITER_SLOTS: Semaphore = Semaphore::const_new(4);

/// A hook's in-memory state for taking part in its rollout.
pub(super) struct TurnContext {
    pub(super) notify: Rc<Notify>,
    /// The hook's membership in its rollout; `None` without `rollout`.
    pub(super) registration: Option<Registration>,
    pub(super) sources: SourceCheck,
    service_names: ServiceNames,
    /// This host's services, as they were sent to the cluster in the hook's last `Applied` report.
    /// An idle hook uses this list to notice that the services have changed.
    pub(super) reported_services: Option<Vec<String>>,
    /// The reason with which the cluster has refused the last request.
    refusal: Option<String>,
    /// The step that failed during the last change, such as `verify`, and that step's output.
    pub(super) failure: Option<StepFailure>,
    /// The files rendered from the latest keys, while a first install gets the last good ones instead.
    pub(super) deferred: Option<Prepared>,
    /// The time at which the last good keys could not be read, if that is still so.
    pub(super) lacked_last_good_at: Option<Instant>,
    /// Whether the last trial of a site's hook ran only checks, which proves no change for others.
    pub(super) has_only_checked: bool,
    /// Whether a turn with the latest files would interrupt no unit.
    pub(super) only_reloads: bool,
    /// The reason why the last request may show that this host cannot take turns.
    pub(super) exclusion: Option<Exclusion>,
    /// Whether the cluster's last response has shown that this host is enrolled as a client.
    is_client: bool,
}

impl TurnContext {
    /// Creates the context for a hook that is starting.
    ///
    /// If the hook uses rollouts, this also computes the digest of its settings and templates.
    /// Failure reports need that digest, and the hook can fail before its first rendering.
    pub(super) fn new(
        plan: &StatePlan,
        notify: Rc<Notify>,
        registration: Option<Registration>,
    ) -> Self {
        Self {
            notify,
            registration,
            sources: plan
                .at_once
                .map(|_| SourceCheck::run(plan, 0, 0))
                .unwrap_or_default(),
            service_names: ServiceNames::default(),
            reported_services: None,
            refusal: None,
            failure: None,
            deferred: None,
            lacked_last_good_at: None,
            has_only_checked: false,
            only_reloads: false,
            exclusion: None,
            is_client: false,
        }
    }

    pub(super) fn to_facts(&self, applier: &Applier) -> HookFacts {
        let Applier { plan, record, .. } = applier;
        let site = plan.hook.site.as_ref();
        let limit = (plan.spec.timeout).map(|limit| limit.saturating_add(plan.verify_timeout()));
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
            limit_seconds: limit.map(|limit| limit.as_secs()),
            has_command: Some(!plan.spec.words.is_empty()),
            must_prepare: plan.must_prepare(record),
            only_reloads: self.only_reloads,
            has_never_passed: record.has_never_passed(),
            affected: plan.list_affected_services(),
            ..HookFacts::default()
        }
    }

    /// Sends a request for a turn, or a progress report, to the cluster. First adds details that
    /// the state machine does not know, such as this host's announced services.
    pub(super) async fn take_step(
        &mut self,
        applier: &Applier,
        deployer: &mut Deployer,
        mut request: Request,
    ) {
        let facts = request.hook.get_or_insert_default();
        match &request.step {
            // List this host's announced services in a request for a turn, so that the cluster
            // knows what the turn may take down. The host's periodic status report lists them too,
            // but may arrive after the request.
            RolloutStep::Ask { .. } => {
                let services = list_announced(&applier.client).await;
                facts.services = services.into_iter().map(|service| service.key).collect();
                let is_serving = !facts.services.is_empty();
                if let Some(pace) = &mut facts.pace
                    && Box::pin(may_join_all_hosts(applier, is_serving)).await
                {
                    pace.at_once = AtOnce::ALL;
                }
            }
            RolloutStep::Failed { .. } => {
                let failure = self.failure.as_ref();
                facts.step_output = failure.map(|failure| failure.output.clone());
            }
            RolloutStep::Applied { .. } => {
                // Omit the services if the local daemon is still starting. There is no need to wait
                // for the daemon, because the hook repeats its `Applied` report later.
                if let Some(services) = list_own_services(&applier.client).await {
                    facts.services = services;
                }
                self.reported_services = Some(facts.services.clone());
                facts.has_held &= !self.has_only_checked;
            }
            RolloutStep::Unable { .. } | RolloutStep::Leave => {}
        }

        Box::pin(self.check_service_names(applier, facts)).await;
        self.send(applier, deployer, &request).await;
    }

    /// Confirms with the cluster that `trial` still has its turn.
    pub(super) async fn renew(
        &mut self,
        applier: &Applier,
        trial: &mut Trial,
    ) -> Result<(), ApplyError> {
        let Some(mut request) = trial.terms.confirmation.clone() else {
            return Ok(());
        };
        self.check_service_names(applier, request.hook.get_or_insert_default())
            .await;
        let Some(registration) = &self.registration else {
            return Ok(());
        };

        let sending = applier.client.send_step(&registration.group, &request);
        let response = request_or_postpone("confirm the turn", Box::pin(sending)).await?;
        let renewed = trial.terms.renew(response);
        renewed.map_err(|error| ApplyError::Postponed(error.to_string()))
    }

    /// Warns of names in `services` that match nothing, and then declares all services as affected.
    async fn check_service_names(&mut self, applier: &Applier, facts: &mut HookFacts) {
        let names = &mut self.service_names;
        let has_changed = names.check(&applier.plan, &applier.client).await;

        let warnings = &names.warnings;
        if has_changed {
            for warning in warnings {
                applier.log(&format!("warning: {warning}"));
            }
            self.notify.update(&applier.plan.name, |status| {
                status.unknown_services.clone_from(warnings);
            });
        }
        if !warnings.is_empty() {
            facts.affected = None;
        }
    }

    async fn send(&mut self, applier: &Applier, deployer: &mut Deployer, request: &Request) {
        let queue_status = deployer.machine().queue_status();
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
            deployer.responded(Err(reason.to_owned()), Instant::now());
            return;
        };

        let client = &applier.client;
        let mut refusal = None;
        let response = match &self.registration {
            Some(Registration { group, .. }) => {
                match timeout(limit, client.send_step(group, request)).await {
                    Ok(response) => response.map_err(|error| {
                        self.exclusion = Exclusion::classify(&error, client);
                        if error.fault() == Fault::Refused {
                            deployer.refused();
                            refusal = Some(error.to_string());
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

        // The leader has no record of a refused request, so only the host's report can end a wait for this hook.
        let has_response = response.is_ok() || refusal.is_some();
        if has_response && refusal != self.refusal {
            self.refusal.clone_from(&refusal);
            self.notify
                .update(&applier.plan.name, |status| status.refused_turn = refusal);
        }

        // The cluster gives the hooks of a client no place in its queue. Go on asking, because it
        // still keeps them from values that have failed.
        if let Ok(response) = &response
            && response.verdict != Verdict::Outdated
            && response.queue_status.is_none() != self.is_client
        {
            self.is_client = response.queue_status.is_none();
            let reason = self.is_client.then(|| String::from(NO_WORKER));
            self.notify
                .update(&applier.plan.name, |status| status.lacks_turns = reason);
        }
        if response.is_err() {
            client.reload_credentials();
        }
        deployer.responded(response, Instant::now());
    }

    pub(super) fn explain_wait(&self, obstacle: &Obstacle) -> String {
        match obstacle.advice() {
            _ if matches!(obstacle, Obstacle::Halted { .. })
                && self.lacked_last_good_at.is_some() =>
            {
                format!(
                    "{obstacle}, and the last state that passed cannot be read from the cluster"
                )
            }
            Some(command) => format!("{obstacle}; to go on, run {command}"),
            None => obstacle.to_string(),
        }
    }
}

/// Checks whether the hook's service is running.
pub(super) async fn probe_liveness(applier: &mut Applier) -> ServiceProbe {
    let mut passes = applier.probe_service().await;
    let is_site_repair = applier.plan.is_service() && !applier.record.has_never_passed();
    if is_site_repair && passes == Some(false) {
        passes = Some(!stays_down(applier).await);
    }

    let names = applier.plan.list_affected_services();
    let asking = announces_any(&applier.client, names.as_deref());
    let mut is_announced = passes != Some(true) && asking.await.unwrap_or(false);

    // Without `verify`, only its units show that a new hook has a service to protect.
    if applier.plan.verify.is_none() && applier.record.has_never_passed() {
        let units = read_named_units(&applier.plan).await;
        is_announced |= units.iter().any(|unit| unit.is_running());
    }
    ServiceProbe {
        passes,
        is_announced,
        may_disturb: Box::pin(may_disturb(applier)).await,
    }
}

/// Returns whether a first install could restart a unit that runs, without naming it in `services`.
async fn may_disturb(applier: &Applier) -> bool {
    let Applier { plan, record, .. } = applier;
    let must_prepare = plan.must_prepare(record);
    if !record.has_never_passed() || !(plan.is_from_change || must_prepare) {
        return false;
    }

    // A change brings its `prepare` to running hosts, where a package may restart another service.
    let may_restart_others = plan.is_from_change
        && must_prepare
        && announces_any(&applier.client, None).await.unwrap_or(true);
    may_restart_others || has_running_unit(&plan.hook).await
}

/// Returns whether the service sets no `at-once`, is new on this host, and interrupts no unit here.
/// `is_serving` says whether this host announces any service.
async fn may_join_all_hosts(applier: &Applier, is_serving: bool) -> bool {
    let hook = &applier.plan.hook;
    let has_limit = hook.site.as_ref().is_none_or(|site| site.at_once.is_some());
    if has_limit || !applier.record.has_never_passed() {
        return false;
    }

    // A package may restart the daemon of another service, as a module does.
    let may_restart_others = is_serving && is_any_missing(hook.packages()).await;
    !may_restart_others && !has_running_unit(hook).await
}

/// Returns the keys of the services that the local daemon reports, or `None` if the daemon does
/// not respond.
pub(super) async fn list_own_services(client: &Client) -> Option<Vec<String>> {
    let report = read_own_report(client).await.ok()?;
    let services = list_reported(&report).into_iter();
    Some(services.map(|service| service.key).collect())
}
