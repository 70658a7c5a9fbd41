//! Describes faults that do not halt a rollout: missing services, unhealthy service instances, and
//! hosts that the rollout skips after a failure.

use std::collections::BTreeSet;

use oxetcd_fleet::rollout::advice::{format_command, format_host_command, format_resume};
use oxetcd_fleet::rollout::state::Health;
use oxetcd_fleet::rollout::{ListedHost, ListedRollout, Obstacle, Overview};

use super::explain::to_line;

/// A host that the rollout has skipped after a failure, or whose service is unhealthy after a
/// change.
pub(crate) struct HostFault<'a> {
    pub(crate) host: &'a str,
    pub(crate) summary: String,
    /// Whether the rollout has stopped waiting for the host.
    pub(crate) is_final: bool,
    pub(crate) remedies: Vec<String>,
}

/// A service instance that is known to the cluster but not healthy.
pub(crate) struct UnhealthyInstance<'a> {
    pub(crate) host: &'a str,
    pub(crate) text: String,
    /// Whether the instance is missing although nobody has withdrawn or stopped it.
    pub(crate) is_lost: bool,
}

impl HostFault<'_> {
    pub(crate) fn describe(&self) -> String {
        let mut text = self.summary.clone();
        for remedy in &self.remedies {
            text += &format!("\n  {remedy}");
        }
        text
    }
}

/// Lists the faults of a rollout's hosts. Skips drained hosts and the host that halted the rollout.
pub(crate) fn list_host_faults(rollout: &ListedRollout) -> Vec<HostFault<'_>> {
    let halting_host = rollout.halt.as_ref().map(|halt| &halt.host);
    rollout
        .hosts
        .iter()
        .filter(|host| !host.is_drained && Some(&host.name) != halting_host)
        .filter_map(|host| find_fault(rollout, host))
        .collect()
}

pub(crate) fn list_unhealthy_instances(overview: &Overview) -> Vec<UnhealthyInstance<'_>> {
    let mut unhealthy = Vec::new();

    for instance in &overview.instances {
        let has_health = |health: Health| instance.health == health.name();
        if has_health(Health::Healthy) {
            continue;
        }

        let host = instance.host.as_str();
        let state = if has_health(Health::Failed) {
            "down"
        } else {
            instance.health.as_str()
        };
        let mut text = format!("the instance {} on {host} is {state}", instance.key);

        let may_be_retired = has_health(Health::Failed) || has_health(Health::Silent);
        if may_be_retired && !is_changing_or_faulty(overview, host) {
            let command = if has_health(Health::Failed) {
                format_command("rollout release", &[host], &[])
            } else {
                format_host_command("forget", host)
            };
            text += &format!("; if it was retired, make the cluster forget it: {command}");
        }

        unhealthy.push(UnhealthyInstance {
            host,
            text: to_line(&text),
            is_lost: may_be_retired || has_health(Health::Disconnected),
        });
    }
    unhealthy
}

/// Describes the service instances that are missing although nobody stopped or withdrew them.
/// Covers only the hosts that take part in a rollout or block a rollout.
pub(super) fn describe_lost_instances(overview: &Overview) -> Vec<String> {
    let mut involved = BTreeSet::new();
    for host in overview.rollouts.iter().flat_map(|rollout| &rollout.hosts) {
        involved.insert(host.name.as_str());
        involved.extend(host.waits_for.as_ref().and_then(Obstacle::host));
    }

    list_unhealthy_instances(overview)
        .into_iter()
        .filter(|instance| instance.is_lost && involved.contains(instance.host))
        .map(|instance| instance.text)
        .collect()
}

fn find_fault<'a>(rollout: &ListedRollout, host: &'a ListedHost) -> Option<HostFault<'a>> {
    let name = &host.name;
    let (summary, is_final) = if let Some(cause) = &host.set_aside {
        let failure = host.reason.as_deref().unwrap_or(host.phase.name());
        let summary = format!("{name} is set aside, because {cause} ({failure})");
        (summary, true)
    } else {
        let fault = host.service_fault.as_ref()?;
        let summary = format!("{name} has not passed: {}", fault.reason);
        (summary, fault.is_final)
    };

    // Suggest no per-host remedies while the rollout is halted, because only ending the halt lets it continue.
    let mut remedies = Vec::new();
    if is_final && rollout.halt.is_none() {
        let show = format_host_command("show", name);
        remedies.push(format!("to find the cause: {show}"));

        if host.set_aside.is_some() {
            let resume = format_resume(&rollout.group);
            remedies.push(format!("to try again after a repair: {resume}"));
        }

        let drain = format_host_command("drain", name);
        remedies.push(format!("to take it out of service and skip it: {drain}"));
    }

    Some(HostFault {
        host: name,
        summary: to_line(&summary),
        is_final,
        remedies,
    })
}

/// Returns whether host `name` is taking a turn, is rebooting, or has a failed change. Any of these
/// can explain why one of its services is down.
fn is_changing_or_faulty(overview: &Overview, name: &str) -> bool {
    let is_out = overview.out.iter().any(|out| out.host == name);
    let has_unfinished_change = overview
        .rollouts
        .iter()
        .flat_map(|rollout| &rollout.hosts)
        .filter(|host| host.name == name)
        .any(|host| host.has_turn || host.phase.is_failure() || host.service_fault.is_some());

    is_out || has_unfinished_change
}
