//! Runs a hook's `verify` once. For a site's service, the health tracker takes the place of that command.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use oxetcd_system::host::stderr;

use super::runner::CommandRunner;
use crate::health::{HealthFault, HealthTracker, to_health_command};
use crate::hook::plan::state::StatePlan;
use crate::hook::process::command::{CommandSpec, Outcome};
use crate::hook::process::unconfined;

/// Runs `spec`, or the probe of `plan` against the host's `address`.
pub(super) async fn verify(
    plan: &StatePlan,
    spec: CommandSpec,
    address: Option<&str>,
    runner: &CommandRunner,
) -> Result<(), Outcome> {
    runner.output.take();

    // A `health` command leaves the sandbox, so that it can do what root can do by hand, such as `podman exec`.
    let mut unit = None;
    if plan.has_health_command() {
        unit = unconfined::choose_unit(&plan.name, &plan.state);
    }
    let Some(probe) = &plan.probe else {
        return runner.run_in(unit, spec).await;
    };

    let mut tracker = HealthTracker::with_tcp_check(&runner.tcp);
    let checking = Box::pin(tracker.check(probe, address));
    if let Err(fault) = runner.supervise(spec.timeout, checking).await? {
        return fail(runner, "", &fault);
    }

    let Some(text) = &probe.command else {
        return Ok(());
    };
    let spec = spec.with_words(&to_health_command(text));
    let result = runner.run_in(unit, spec).await;
    if let Err(Outcome::Exited(code @ 1..) | Outcome::ExitedBecause { code, .. }) = result {
        // A wait status has the exit code in its second byte.
        let fault = HealthFault::from_exit(text, ExitStatus::from_raw(code << 8));
        return fail(runner, "\n", &fault);
    }
    result
}

/// Reports `fault` with the output of `etcdctl site probe`, after the `separator` from any earlier output.
fn fail(runner: &CommandRunner, separator: &str, fault: &HealthFault) -> Result<(), Outcome> {
    let message = format!("{separator}{fault}");
    stderr::line(&message);
    runner.output.push(format!("{message}\n").as_bytes());
    Err(Outcome::Unhealthy(fault.to_result()))
}
