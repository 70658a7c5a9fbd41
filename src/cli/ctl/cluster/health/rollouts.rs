//! The check of `doctor` for rollouts. A halt, a stuck wait or a faulty host is one finding, which replaces those of its hosts and hooks.

use std::collections::BTreeSet;

use tokio::time::timeout;

use oxetcd_agent::hook::status::{Condition, HookStatus};
use oxetcd_fleet::report::view::Host;
use oxetcd_fleet::rollout::advice::format_unpause;
use oxetcd_fleet::rollout::{ListedRollout, Overview};
use oxetcd_lifecycle::diagnosis::finding::{Finding, Level, finding};

use crate::frame::session::Session;
use crate::wait::blockers::{Waiters, list_waiting_hooks, list_waiting_reboots};
use crate::wait::explain::{self, RESPONSE_TIMEOUT, SilentHosts, describe, to_line};
use crate::wait::faults::{list_host_faults, list_unhealthy_instances};

const CHECK: &str = "rollouts";

/// The choice whether findings quote the output of a failed step, which may contain values.
#[derive(Clone, Copy)]
pub(super) enum HaltDetails {
    Shown,
    Omitted,
}

/// The rollouts that the caller may read.
#[derive(Default)]
pub(super) struct RolloutSurvey(Overview);

impl RolloutSurvey {
    /// Reads the rollouts. If that fails, the checks of the hosts report their halts.
    pub(crate) async fn take(session: &Session) -> Self {
        match timeout(RESPONSE_TIMEOUT, session.client.fetch_rollouts()).await {
            Ok(Ok(overview)) => Self(overview),
            Ok(Err(_)) | Err(_) => Self::default(),
        }
    }

    pub(super) async fn diagnose(&self, session: &Session, details: HaltDetails) -> Vec<Finding> {
        let overview = &self.0;
        // The coordinator's advice already takes account of silent hosts.
        let silent = SilentHosts::default();

        let mut findings = Vec::new();
        for rollout in &overview.rollouts {
            if let Some(halt) = &rollout.halt {
                let failed = rollout.hosts.iter().filter(|host| host.phase.is_failure());
                let failed = failed.map(|host| format!("; {}: {}", host.name, host.phase.name()));
                let summary = explain::summarize_halt(&rollout.group, halt);
                let text = to_line(&format!("halted: {summary}{}", String::from_iter(failed)));
                let advice = match details {
                    HaltDetails::Shown => explain::detail_halt(session, rollout, halt)
                        .await
                        .join("\n"),
                    HaltDetails::Omitted => "see etcdctl rollout status".to_owned(),
                };
                findings.push(finding(Level::Problem, CHECK, text, advice));
            }
            findings.extend(diagnose_hosts(rollout, &silent));
        }

        // The check of the hosts reports a stuck reboot, with the same cause and advice.
        let reboots = list_waiting_reboots(overview);
        for reboot in reboots.iter().filter(|reboot| !reboot.is_stuck()) {
            let text = format!("the reboot of {}", reboot.describe(&silent));
            findings.push(finding(rate(reboot), CHECK, text, ""));
        }
        for instance in list_unhealthy_instances(overview) {
            if instance.is_lost {
                findings.push(finding(Level::Warning, CHECK, instance.text, ""));
            }
        }
        findings
    }

    /// Removes the problems of a host that the findings of this check explain. Returns whether it had any.
    pub(super) fn remove_explained(&self, host: &mut Host) -> bool {
        let mut explained = Host::new(&host.name, host.role);
        for rollout in self.0.rollouts.iter().filter(|one| one.halt.is_some()) {
            let own = rollout.hosts.iter().find(|own| own.name == host.name);
            // A host that is held, or cannot begin, has a problem of its own.
            let Some(own) = own
                .filter(|own| !own.is_held() && (own.phase.is_failure() || own.reason.is_none()))
            else {
                continue;
            };
            let mut states = vec![Condition::Halted.name(), Condition::RolledBack.name()];
            states.extend(own.phase.is_failure().then(|| Condition::Failing.name()));
            let group = &rollout.group;
            let hooks = host.items.hooks.iter();
            let hooks = hooks
                .filter(|item| item.name == group.hook && states.contains(&item.state.as_str()));
            explained.items.hooks.extend(hooks.cloned());
            let records = host.rollouts.iter().filter(|item| item.name == group.hook);
            explained.rollouts.extend(records.cloned());
        }

        for rollout in &self.0.rollouts {
            if is_stuck_or_faulty(rollout, &host.name) {
                let records = host
                    .rollouts
                    .iter()
                    .filter(|item| item.name == rollout.group.hook);
                explained.rollouts.extend(records.cloned());
            }
        }

        let faults = Vec::from_iter(explained.list_faults());
        host.problems.retain(|problem| !faults.contains(problem));
        !faults.is_empty()
    }

    /// Returns whether the finding of a halt explains the condition of a hook on this host.
    pub(super) fn explains(&self, name: &str, hook: &HookStatus) -> bool {
        let condition = hook.condition();
        let is_recorded = hook.failing.as_ref().is_some_and(|own| own.is_in_rollout);
        let is_affected = matches!(condition, Condition::Halted | Condition::RolledBack)
            || (condition == Condition::Failing && is_recorded);
        let mut halted = self.0.rollouts.iter().filter(|one| one.halt.is_some());
        is_affected && halted.any(|one| one.group.hook == name && one.group.label() == hook.key)
    }
}

/// Reports the pause of a rollout, and the faults, the waits and the differences of its hosts.
fn diagnose_hosts(rollout: &ListedRollout, silent: &SilentHosts) -> Vec<Finding> {
    let name = describe(&rollout.group);
    let mut findings = Vec::new();

    let mut report = |level, text: &str, advice: &str| {
        findings.push(finding(level, CHECK, format!("{name}: {text}"), advice));
    };

    if rollout.paused_at.is_some() {
        let advice = format!("to go on: {}", format_unpause(&rollout.group));
        report(Level::Warning, "paused", &advice);
    }

    for fault in list_host_faults(rollout) {
        let level = if fault.is_final {
            Level::Problem
        } else {
            Level::Warning
        };
        report(level, &fault.summary, &fault.remedies.join("\n"));
    }

    for waiters in list_waiting_hooks(rollout) {
        report(rate(&waiters), &waiters.describe(silent), "");
    }

    if let Some(note) = explain::describe_files(rollout)
        && !has_a_file_for_each_host(rollout)
    {
        let advice = "copy the hook and its templates to all hosts; to differ on purpose, use host.name in one template";
        report(Level::Warning, &note, advice);
    }

    findings
}

/// Returns whether three or more hosts all have different hook files. Such files were written for each host, as when
/// they name its own paths. An edit that has missed some hosts would leave hosts with equal files.
fn has_a_file_for_each_host(rollout: &ListedRollout) -> bool {
    let files = BTreeSet::from_iter(rollout.hosts.iter().filter_map(|host| host.file.as_ref()));
    files.len() >= 3 && files.len() == rollout.hosts.len()
}

/// Returns whether [`diagnose_hosts`] reports a host's stuck wait or fault.
fn is_stuck_or_faulty(rollout: &ListedRollout, name: &str) -> bool {
    rollout
        .hosts
        .iter()
        .filter(|host| host.name == name && !host.is_drained)
        .any(|host| {
            let is_stuck = host
                .blocker
                .as_ref()
                .is_some_and(|blocker| blocker.is_stuck);
            is_stuck || host.set_aside.is_some() || host.service_fault.is_some()
        })
}

fn rate(waiters: &Waiters<'_>) -> Level {
    if waiters.is_stuck() {
        Level::Problem
    } else if waiters.may_need_operator() {
        Level::Warning
    } else {
        Level::Ok
    }
}
