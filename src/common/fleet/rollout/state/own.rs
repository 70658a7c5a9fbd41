//! Selects the records that concern one host.

use super::{FleetState, Health, Participant};
use crate::rollout::Cause;
use crate::rollout::overview::{Drain, OwnRecords};

impl FleetState {
    /// Returns the records that concern `host`, such as its drains, its rollouts and its turns.
    pub fn own(&self, host: &str) -> OwnRecords {
        let list_groups = |is_listed: fn(&Participant) -> bool| {
            self.hooks_of(host)
                .filter(|(_, participant)| is_listed(participant))
                .map(|(group, _)| group.clone())
                .collect()
        };
        let taken_over = self
            .instances_of(host)
            .filter(|(_, instance)| instance.health == Health::TakenOver);

        OwnRecords {
            host: host.to_owned(),
            revision: self.revision,
            drains: self.list_drains(host).collect(),
            rollouts: list_groups(|_| true),
            turns: list_groups(Participant::has_turn),
            running: list_groups(|participant| {
                participant.is_running() && participant.hook.trust.is_trusted()
            }),
            taken_over: taken_over.map(|(key, _)| key.clone()).collect(),
            needs_followers: self.list_keys_to_confirm(host),
        }
    }

    /// Lists the service keys that load balancers and other watching hooks must drop before `host`
    /// reboots.
    fn list_keys_to_confirm(&self, host: &str) -> Vec<String> {
        let absence = self
            .hosts
            .get(host)
            .and_then(|record| record.absence.as_ref());
        let is_overridden = absence.is_some_and(|absence| absence.is_overridden);
        if !self.has_drain(host, Cause::Reboot)
            || self.has_drain(host, Cause::Operator)
            || is_overridden
        {
            return Vec::new();
        }

        // Leave out a service's only instance. A load balancer can refuse to drop its last backend,
        // so waiting for that would block the reboot.
        self.instances_of(host)
            .filter(|(_, instance)| instance.had_peer && instance.health.may_be_working())
            .map(|(key, _)| key.clone())
            .collect()
    }

    pub fn list_drains(&self, host: &str) -> impl Iterator<Item = Drain> {
        let drains = self
            .hosts
            .get(host)
            .into_iter()
            .flat_map(|record| &record.drains);
        drains.map(|(cause, reason)| Drain {
            host: host.to_owned(),
            cause: *cause,
            reason: reason.clone(),
        })
    }
}
