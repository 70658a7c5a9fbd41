//! The observed state of one service, from which a member derives each host's condition.

use std::collections::BTreeMap;

use super::view::Version;
use crate::report::{Drift, HealthRedirect};
use crate::rollout::presence::AnnouncerState;
use crate::rollout::{HookStage, ListedRollout, Phase};

/// A service of a site, or the hand-written hooks and the announcements that share a name.
#[derive(Clone, Debug, Default)]
pub struct ServiceFacts {
    pub name: String,
    pub site: Option<String>,
    /// Whether several rollouts of the cluster have this name, so that a command needs the key.
    pub is_ambiguous: bool,
    /// Whether its site no longer has the service.
    pub is_removed: bool,
    pub hosts: BTreeMap<String, HostFacts>,
    pub rollouts: Vec<ListedRollout>,
    /// The recorded changes of its keys, newest first.
    pub changes: Vec<ChangeFacts>,
    /// More about the first of `changes`.
    pub last_change: LastChangeFacts,
}

/// The facts that connect a service's faults with its last change.
#[derive(Clone, Debug, Default)]
pub struct LastChangeFacts {
    /// The time of the change, in seconds since 1970.
    pub time: u64,
    /// The faulty hosts, if the change has failed only there, and is in force on all other hosts.
    pub except_on: Vec<String>,
    /// Whether the change has added the service, so that there is no earlier version.
    pub has_added_service: bool,
    /// Whether the history has the earlier values, and no later change has replaced the new ones.
    pub can_undo: bool,
}

#[derive(Clone, Debug, Default)]
pub struct ChangeFacts {
    pub version: Version,
    /// The store index just before the change.
    pub since: u64,
    pub undoes: Option<u64>,
}

#[derive(Clone, Debug, Default)]
pub struct HostFacts {
    pub contact: Contact,
    pub is_drained: bool,
    pub is_rebooting: bool,
    /// Whether the site has taken the service from this host.
    pub is_leaving: bool,
    pub hook: Option<HookState>,
    pub instances: Vec<InstanceFacts>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Contact {
    Reporting,
    Silent {
        seconds: u64,
    },
    #[default]
    Unheard,
}

#[derive(Clone, Debug)]
pub struct HookState {
    pub stage: HookStage,
    pub phase: Option<Phase>,
    pub reason: Option<String>,
    /// The store index of the keys that last passed, or 0.
    pub applied: u64,
    /// The store index of the last keys that have altered the host. Only a site's hook reports it.
    pub altered_at: Option<u64>,
    /// The recent and the unresolved changes that other programs have made to a site's paths.
    pub drift: Vec<Drift>,
    /// Whether the hook is a balancer that cannot update its backends.
    pub is_stuck_balancer: bool,
    /// The host of the failing balancer because of which the hook has postponed its turn.
    pub awaited_balancer: Option<String>,
    pub output: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub struct InstanceFacts {
    /// The state in the host's last report, or `None` if that has no such announcer.
    pub announcer: Option<AnnouncerState>,
    pub has_key: bool,
    /// The redirect with which its last health check has passed.
    pub redirect: Option<HealthRedirect>,
    /// Whether its unit has just crashed. A unit in a crash loop may pass every health check.
    pub is_recovering: bool,
    /// The time at which its present failure began, in seconds since 1970.
    pub failing_since: Option<u64>,
    /// Whether a running turn affects the instance.
    pub is_in_turn: bool,
    /// Whether the cluster does not count on the instance, as on the standby of a primary.
    pub is_spare: bool,
    /// The result of its check `primary`, if it has one.
    pub is_primary: Option<bool>,
    pub unit: Option<String>,
    /// The unit because of which the health check fails.
    pub failed_unit: Option<String>,
    /// The announcer's own words about its state.
    pub detail: String,
}

/// The condition of a service on one host, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    Spare,
    /// The host has the files, and no instance shows whether they work.
    Applied,
    Healthy,
    Waiting,
    Changing,
    Leaving,
    Rebooting,
    Drained,
    Unconfirmed,
    Failed,
    Stuck,
    Down,
    Silent,
}

impl ServiceFacts {
    pub(super) fn count_healthy(&self) -> usize {
        let staying = self.hosts.values().filter(|host| !host.is_leaving);
        staying.map(|host| host.count(Condition::Healthy)).sum()
    }

    pub(super) fn count_expected(&self) -> usize {
        let staying = self.hosts.values().filter(|host| !host.is_leaving);
        staying
            .map(|host| host.instances.len() - host.count(Condition::Spare))
            .sum()
    }

    pub(super) fn is_halted(&self) -> bool {
        self.rollouts.iter().any(|rollout| rollout.halt.is_some())
    }

    pub(super) fn find_change(&self, id: u64) -> Option<&ChangeFacts> {
        self.changes
            .iter()
            .find(|change| change.version.change == id)
    }
}

impl HostFacts {
    pub(super) fn rate(&self) -> Condition {
        let instances = self
            .instances
            .iter()
            .map(|instance| self.rate_instance(instance));
        let worst = instances.chain(self.rate_hook()).max();
        self.find_absence()
            .or(worst)
            .unwrap_or(Condition::Unconfirmed)
    }

    /// Rates an instance. It is healthy only if its host reports a passing check, and its key exists.
    pub(super) fn rate_instance(&self, instance: &InstanceFacts) -> Condition {
        if let Some(absence) = self.find_absence() {
            return absence;
        }
        let is_new = self.hook.as_ref().is_some_and(|hook| {
            hook.applied == 0 && (hook.stage.is_pending() || hook.stage == HookStage::Halted)
        });

        match instance.announcer {
            Some(AnnouncerState::Announced | AnnouncerState::Settling)
                if instance.has_key && !instance.is_recovering =>
            {
                Condition::Healthy
            }
            _ if self.is_leaving => Condition::Leaving,
            _ if instance.is_spare => Condition::Spare,
            _ if instance.is_in_turn => Condition::Changing,
            _ if is_new => Condition::Waiting,
            Some(AnnouncerState::Withdrawn) => Condition::Changing,
            Some(AnnouncerState::Down | AnnouncerState::Stopped | AnnouncerState::ShutDown) => {
                Condition::Down
            }
            _ if instance.is_recovering => Condition::Down,
            None if !instance.has_key => Condition::Down,
            Some(_) | None => Condition::Unconfirmed,
        }
    }

    pub(super) fn rate_hook(&self) -> Option<Condition> {
        let hook = self.hook.as_ref()?;
        Some(match hook.stage {
            _ if hook.is_stuck_balancer || hook.awaited_balancer.is_some() => Condition::Stuck,
            HookStage::Failed | HookStage::Unable | HookStage::RollingBack => Condition::Failed,
            _ if self.is_leaving => Condition::Leaving,
            HookStage::Applied => Condition::Applied,
            HookStage::Waiting | HookStage::Halted => Condition::Waiting,
            HookStage::Changing | HookStage::Observing => Condition::Changing,
            HookStage::Drained | HookStage::Silent | HookStage::Removed | HookStage::Unchecked => {
                Condition::Unconfirmed
            }
        })
    }

    /// Returns whether the host reports that an instance is the primary.
    pub(super) fn is_primary(&self) -> bool {
        let mut instances = self.instances.iter();
        self.contact == Contact::Reporting
            && instances.any(|instance| instance.is_primary == Some(true))
    }

    /// Returns why the whole host is out of service, if it is.
    pub(super) fn find_absence(&self) -> Option<Condition> {
        if self.is_drained {
            Some(Condition::Drained)
        } else if self.is_rebooting {
            Some(Condition::Rebooting)
        } else if self.contact == Contact::Reporting {
            None
        } else {
            Some(Condition::Silent)
        }
    }

    pub(super) fn count(&self, condition: Condition) -> usize {
        let instances = self.instances.iter();
        instances
            .filter(|instance| self.rate_instance(instance) == condition)
            .count()
    }
}
