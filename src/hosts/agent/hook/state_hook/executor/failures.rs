//! Collects the details of a hook's last failure for the host's status report: the failed step, its
//! output, and the systemd journal of the affected units.

use std::collections::BTreeSet;
use std::rc::Rc;

use oxetcd_client::report::read_own_report;
use oxetcd_fleet::report::{FailureCause, StepFailure, StepOutput, TurnStep, bound_output};
use oxetcd_fleet::rollout::{ListedHalt, View, matches_service_name};
use oxetcd_hookfile::loaded_units::list_named_units;
use oxetcd_hookfile::schema::turn::ShowOutput;
use oxetcd_rollout::host::deployer::Deployer;

use crate::hook::install::deploy::Applier;
use crate::hook::render::prepare::Prepared;
use crate::hook::status;
use crate::hook::status::notify::Notify;
use crate::journal::read_last_lines;
use crate::services::to_unit;
use crate::systemd::UnitState;

pub(super) struct FailureReporter {
    notify: Rc<Notify>,
    /// The Unix time, in seconds, from which a failure report quotes the systemd journal. It is set
    /// when the hook starts, and again when a change begins.
    pub(super) since: u64,
    /// The version of the keys that was last applied successfully.
    pub(super) passed: Option<View>,
    /// Whether the current service outage has already been reported.
    has_reported_loss: bool,
}

impl FailureReporter {
    pub(super) fn new(notify: Rc<Notify>) -> Self {
        Self {
            notify,
            since: status::now(),
            passed: None,
            has_reported_loss: false,
        }
    }

    /// Records in the hook's status that applying the current keys has failed.
    /// Returns the recorded details. They quote the journal, so call this before a rollback adds to it.
    pub(super) async fn report(
        &self,
        applier: &Applier,
        prepared: Option<&Prepared>,
        cause: FailureCause,
        reason: String,
        text: String,
    ) -> StepFailure {
        let mut failure = self.capture(applier, cause, reason, text).await;
        if let Some(prepared) = prepared {
            failure.index = prepared.index;
            failure.output.state.clone_from(&prepared.state);
        }

        self.notify.update(&applier.plan.name, |status| {
            status.failure = Some(failure.clone());
        });
        // A client asks for the cause as soon as the change has failed.
        self.notify.report_soon();
        failure
    }

    /// Records a failure in the hook's status if a service went down after this host's successful
    /// turn. The hook learns of the outage from the cluster, and records it only once.
    pub(super) async fn report_lost_service(&mut self, applier: &Applier, deployer: &Deployer) {
        let queue_status = deployer.machine().queue_status();
        let is_lost =
            queue_status.is_some_and(|queue_status| queue_status.has_lost_service == Some(true));
        let was_reported = std::mem::replace(&mut self.has_reported_loss, is_lost);
        if !is_lost || was_reported {
            return;
        }
        let Some(passed) = &self.passed else {
            return;
        };

        let reason = String::from("a service went down after the host had passed");
        let mut failure = self
            .capture(applier, FailureCause::default(), reason, String::new())
            .await;
        failure.step = String::from(ListedHalt::OBSERVATION);
        failure.index = passed.index;
        failure.output.state.clone_from(&passed.state);
        self.notify
            .update(&applier.plan.name, |status| status.failure = Some(failure));
    }

    /// Restricts who may read the output of the last failure, if a reload has made `show-output`
    /// stricter. A more permissive setting is not applied retroactively.
    pub(super) fn restrict_last_failure(&self, applier: &Applier) {
        self.notify.update(&applier.plan.name, |status| {
            let Some(failure) = &mut status.failure else {
                return;
            };
            match applier.plan.hook.turn.show_output {
                ShowOutput::Readers => {}
                ShowOutput::Root => failure.output.is_for_readers = false,
                ShowOutput::Nobody => failure.output = StepOutput::default(),
            }
        });
    }

    async fn capture(
        &self,
        applier: &Applier,
        cause: FailureCause,
        reason: String,
        text: String,
    ) -> StepFailure {
        // The service's journal explains a failure only once the service has read the new files.
        let is_of_service = cause.step > TurnStep::Files && cause.step != TurnStep::Contact;
        let mut failure =
            applier
                .plan
                .describe_failure(cause, reason, text, &applier.runner.output);

        if is_of_service && applier.plan.hook.turn.show_output != ShowOutput::Nobody {
            failure.output.journal = Box::pin(self.read_journal(applier)).await;
            bound_output(&mut failure.output);
        }
        failure
    }

    /// Reads recent systemd journal lines of the hook's services, for a failure report.
    ///
    /// Each name in the hook's `services` setting is tried as a unit name. If the name matches an
    /// announced service, that service's unit is read too. Of the units that the hook restarts or
    /// reloads, the failed ones are read, or else all.
    async fn read_journal(&self, applier: &Applier) -> String {
        let hook = &applier.plan.hook;
        let named = list_named_units(hook);
        let mut units = Vec::new();
        for unit in &named {
            if UnitState::query(unit)
                .await
                .is_some_and(|state| state.has_died())
            {
                units.push(unit.as_str());
            }
        }
        // A unit that still runs, or that systemd is restarting, may have logged the cause.
        if units.is_empty() {
            units.extend(named.iter().map(String::as_str));
        }

        let names = match &hook.turn.services {
            Some(names) if units.is_empty() => &names[..],
            Some(_) | None => &[],
        };
        if names.is_empty() && units.is_empty() {
            return String::new();
        }

        let report = read_own_report(&applier.client).await;
        units.extend(names.iter().map(String::as_str));
        for announcer in report.iter().flat_map(|report| &report.items.services) {
            let key = announcer.key_or_name();
            if names
                .iter()
                .any(|name| matches_service_name(name, key, None))
            {
                units.extend(to_unit(announcer));
            }
        }

        let units = units
            .iter()
            .map(|unit| unit.trim_end_matches(".service").to_owned());
        let secrets = applier.runner.output.secrets();
        read_last_lines(&BTreeSet::from_iter(units), self.since, &secrets).await
    }
}
