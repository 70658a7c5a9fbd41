//! Runs a hook's `verify` once. For a site's service, the health tracker takes the place of that command.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

use oxetcd_hookfile::schema::probe::Probe;
use oxetcd_system::host::stderr;

use super::Applier;
use crate::health::{HealthFault, HealthTracker, to_health_command};
use crate::hook::command::{self, CommandSpec, Input, Outcome};
use crate::hook::reconcile::plan::StatePlan;
use crate::hook::shutdown::Stage;
use crate::hook::unconfined;

pub(super) struct Verification {
    probe: Option<Probe>,
    address: Option<String>,
    input: Input,
}

impl Verification {
    pub(super) fn new(applier: &Applier, plan: &StatePlan) -> Self {
        // A `health` command leaves the sandbox, so that it can do what root can do by hand, such as `podman exec`.
        let mut input = applier.runner.begin_input();
        if plan.has_health_command() {
            input.unit = unconfined::choose_unit(&plan.name, &plan.state);
        }

        Self {
            probe: plan.probe.clone(),
            address: applier.record.site.address.clone(),
            input,
        }
    }

    pub(super) async fn run(
        self,
        mut spec: Arc<CommandSpec>,
        mut stage: watch::Receiver<Stage>,
    ) -> Outcome {
        let Some(probe) = &self.probe else {
            return command::run(spec, self.input, stage).await;
        };

        let mut tracker = HealthTracker::default();
        let limit = spec.timeout.unwrap_or(Duration::MAX);
        let checked = tokio::select! {
            checked = tracker.check(probe, self.address.as_deref()) => checked,
            () = sleep(limit) => return Outcome::TimedOut(limit),
            _ = stage.wait_for(|stage| *stage >= Stage::Terminating) => return Outcome::Stopped,
        };
        if let Err(fault) = checked {
            return self.fail(&fault.to_string());
        }

        let Some(text) = &probe.command else {
            return Outcome::Exited(0);
        };
        Arc::make_mut(&mut spec).words = to_health_command(text).map(OsString::from).into();
        let outcome = command::run(spec, self.input.clone(), stage).await;
        if let Outcome::Exited(code @ 1..) | Outcome::LacksProgram { code, .. } = outcome {
            // A wait status has the exit code in its second byte.
            let fault = HealthFault::from_exit(text, ExitStatus::from_raw(code << 8));
            return self.fail(&format!("\n{fault}"));
        }
        outcome
    }

    /// Reports a failure with the output and the exit status of `etcdctl site probe`.
    fn fail(&self, message: &str) -> Outcome {
        stderr::line(message);
        if let Some(tail) = &self.input.tail {
            tail.push(format!("{message}\n").as_bytes());
        }
        Outcome::Exited(1)
    }
}
