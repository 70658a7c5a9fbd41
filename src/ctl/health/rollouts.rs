//! The check of `doctor` for rollouts. A halt is one finding, which replaces those of its hosts and hooks.

use tokio::time::timeout;

use super::finding::{Finding, Level, finding};
use crate::agent::hook::status::{Condition, HookStatus};
use crate::ctl::rollout::explain::{self, RESPONSE_TIMEOUT, describe, to_line};
use crate::ctl::session::Session;
use crate::fleet::report::view::Host;
use crate::fleet::rollout::{ListedRollout, Obstacle, OutCause};

const CHECK: &str = "rollouts";

/// The choice whether findings quote the output of a failed step, which may contain values.
#[derive(Clone, Copy)]
pub(super) enum HaltDetails {
    Shown,
    Omitted,
}

/// The rollouts that the caller may read.
#[derive(Default)]
pub(super) struct RolloutSurvey(Vec<ListedRollout>);

impl RolloutSurvey {
    /// Reads the rollouts. If that fails, the checks of the hosts report their halts.
    pub(super) async fn take(session: &Session) -> Self {
        match timeout(RESPONSE_TIMEOUT, session.client.fetch_rollouts()).await {
            Ok(Ok(overview)) => Self(overview.rollouts),
            Ok(Err(_)) | Err(_) => Self::default(),
        }
    }

    pub(super) async fn diagnose(&self, session: &Session, details: HaltDetails) -> Vec<Finding> {
        let mut findings = Vec::new();
        for rollout in &self.0 {
            let name = describe(&rollout.group);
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
            let waits = explain::group_waiters(rollout).into_iter();
            let waits = waits.map(|(obstacle, names)| {
                (rate(&obstacle), explain::describe_wait(&names, &obstacle))
            });
            let old = explain::describe_old_agents(rollout).map(|note| (Level::Warning, note));
            for (level, note) in waits.chain(old) {
                findings.push(finding(level, CHECK, format!("{name}: {note}"), ""));
            }
        }
        findings
    }

    /// Removes the problems of a host that the finding of a halt explains. Returns whether it had any.
    pub(super) fn remove_explained(&self, host: &mut Host) -> bool {
        let mut explained = Host::new(&host.name, host.role);
        for rollout in self.0.iter().filter(|one| one.halt.is_some()) {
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
        let mut halted = self.0.iter().filter(|one| one.halt.is_some());
        is_affected && halted.any(|one| one.group.hook == name && one.group.label() == hook.key)
    }
}

/// Warns of a wait that only an operator can end.
fn rate(obstacle: &Obstacle) -> Level {
    if let Obstacle::Out { cause, .. } | Obstacle::LastInstance { cause, .. } = obstacle
        && matches!(cause, OutCause::Broken { .. } | OutCause::Drained)
    {
        return Level::Warning;
    }
    Level::Good
}
