//! Determines how many instances of a service must stay healthy, from the `min-healthy` of the hooks
//! that affect the service. The minimum then binds all turns, reboots and drains.

use std::collections::BTreeSet;
use std::rc::Rc;

use oxetcd_fleet::rollout::instances::ServicePattern;
use oxetcd_fleet::rollout::state::{FleetState, Participant};

use super::disruption::{Disruption, Hook};
use super::safety::{Minimum, Safety};
use crate::coordinator::redundancy::Member;
use crate::coordinator::rules::Rule;

impl<'a> Safety<'a> {
    /// Returns how many instances of `service` must stay healthy during `planned`.
    pub(super) fn count_required(
        &self,
        planned: &Disruption<'a>,
        service: ServicePattern<'a>,
    ) -> usize {
        self.find_minimum(planned, service)
            .map_or(1, |minimum| minimum.required)
    }

    /// Returns the highest minimum of `service` that binds `planned`.
    pub(super) fn find_minimum(
        &self,
        planned: &Disruption<'a>,
        service: ServicePattern<'a>,
    ) -> Option<Rc<Minimum<'a>>> {
        let hooks = self.minimum_hooks.get_or_init(|| list_settings(self.state));
        let mut by_service = self.minimums.borrow_mut();
        let minimums = by_service.entry(service).or_insert_with(|| {
            let minimums = hooks.iter().filter_map(|hook| self.resolve(*hook, service));
            minimums.map(Rc::new).collect()
        });

        // An unauthenticated hook could be forged, so it binds only its own rollout.
        let binding = minimums.iter().filter(|minimum| {
            is_trusted(minimum.hook.participant) || planned.group() == Some(minimum.hook.group)
        });
        binding.max_by_key(|minimum| minimum.required).cloned()
    }

    /// Returns the minimum that `hook` sets for `service`, if the hook affects that service.
    fn resolve(&self, hook: Hook<'a>, service: ServicePattern<'a>) -> Option<Minimum<'a>> {
        let settings = &hook.participant.hook;
        let is_open = !is_trusted(hook.participant);
        let hosts: BTreeSet<&str> = hook
            .rollout
            .participants
            .iter()
            .filter(|(_, participant)| is_open || is_trusted(participant))
            .map(|(host, _)| host.as_str())
            .collect();
        let members: Vec<&Member<'a>> = self
            .services()
            .get(&service)?
            .iter()
            .filter(|member| member.instance.health.is_remembered())
            .filter(|member| !member.instance.is_unproven || hosts.contains(member.host))
            .collect();

        let is_affected = members.iter().any(|member| {
            hosts.contains(member.host) && settings.affects(member.key, member.instance)
        });
        // A hook without `services` affects everything on its host, even a service of that host alone.
        let is_bystander = settings.services.is_none() && members.len() == 1;
        if !is_affected || is_bystander {
            return None;
        }

        // Count the hook's hosts too, because a stopped instance is soon forgotten, although it
        // still has its vote in the service's own quorum.
        let providers = BTreeSet::from_iter(members.iter().map(|member| member.host));
        let lacking = Vec::from_iter(hosts.difference(&providers).copied());

        // A key of an unknown host belongs either to one of the lacking hosts, or to a further host.
        let known = BTreeSet::from_iter(members.iter().map(|member| member.key));
        let announced = self.list_keys(service.directory);
        let unknown = announced
            .iter()
            .filter(|key| service.has_instance(key) && !known.contains(key.as_str()));
        let expected = known.len() + lacking.len().max(unknown.count());

        let required = settings.min_healthy?.to_count(expected);
        if required <= 1 || !Rule::MinHealthy.applies() {
            return None;
        }
        Some(Minimum {
            hook,
            required,
            expected,
            lacking,
        })
    }
}

/// Lists one hook for each distinct `min-healthy` in each rollout.
fn list_settings(state: &FleetState) -> Vec<Hook<'_>> {
    let is_running =
        |host: &str, participant: &Participant| !participant.is_stopped && !state.is_silent(host);

    let mut hooks = Vec::new();
    for (group, rollout) in &state.rollouts {
        let mut distinct = Vec::new();
        for (host, hook) in Hook::list(group, rollout) {
            let participant = hook.participant;
            let declared = &participant.hook;
            let settings = (declared.min_healthy, &declared.services, declared.trust);
            if declared.min_healthy.is_none() || distinct.contains(&settings) {
                continue;
            }

            // Prefer the running hooks, because a dead host would keep its setting after an edit.
            let may_be_outdated = !is_running(host, participant)
                && rollout.others(host).any(|(name, other)| {
                    is_running(name, other) && (is_trusted(other) || !is_trusted(participant))
                });
            if !may_be_outdated {
                distinct.push(settings);
                hooks.push(hook);
            }
        }
    }
    hooks
}

fn is_trusted(participant: &Participant) -> bool {
    participant.hook.trust.is_trusted()
}
