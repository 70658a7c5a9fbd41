//! Decides whether a host may retire a hook that other hosts, the *keepers*, still have.
//!
//! A retirement takes no turn. Hosts can still leave at the same time, because each relies only on
//! the keepers' instances, and only once it no longer counts as a keeper itself.

use std::collections::BTreeSet;

use oxetcd_base::api::Api;
use oxetcd_fleet::hook_source::to_hook_name;
use oxetcd_fleet::rollout::instances::ServicePattern;
use oxetcd_fleet::rollout::order::{OrderWait, RetirementQuery};
use oxetcd_fleet::rollout::state::Health;
use oxetcd_fleet::rollout::{Group, KeyScope, matches_service_name};

use super::Queue;
use super::blocker::{Blocker, is_temporary};
use super::disruption::{Disruption, DisruptionKind};
use crate::coordinator::HookReports;

/// A function that returns whether a key exists.
type HasKey<'k> = &'k dyn Fn(Api, &str) -> bool;

impl<'a> Queue<'a> {
    /// Returns why `host` must not retire the hook `name` yet.
    pub fn find_retirement_wait(
        &self,
        reports: &HookReports,
        host: &'a str,
        name: &str,
        query: &RetirementQuery,
        has_key: HasKey<'_>,
    ) -> Option<OrderWait> {
        let keepers = self.list_keepers(reports, name, query, has_key);
        let is_unsettled =
            reports.is_incomplete || keepers.iter().any(|(keeper, _)| keeper == host);

        for (key, instance) in self.state.instances_of(host) {
            let unit = instance.unit.as_deref();
            let is_affected = query.services.as_ref().is_none_or(|services| {
                services
                    .iter()
                    .any(|service| matches_service_name(service, key, unit))
            });
            let fails_over = instance.declared_redundant == Some(false);
            if !is_affected || fails_over || !instance.health.may_be_working() {
                continue;
            }

            if is_unsettled {
                return Some(OrderWait {
                    reason: String::from("the cluster does not know yet which hosts keep the hook"),
                    ..OrderWait::default()
                });
            }
            if let Some(reason) = self.describe_need(host, key, &keepers, query) {
                return Some(OrderWait {
                    reason,
                    // Do not fail a change, because it may be about to remove the keepers' hooks too.
                    is_stuck: query.deleted_key.is_none(),
                    ..OrderWait::default()
                });
            }
        }
        None
    }

    /// Returns the number of healthy instances that `keepers` need before the instance `key` of `host`
    /// may go. Returns `None` if they have that many, or if that instance does not work.
    pub(crate) fn find_unmet_minimum(
        &self,
        host: &'a str,
        key: &str,
        keepers: &BTreeSet<String>,
    ) -> Option<usize> {
        let (key, _) = self
            .state
            .instances_of(host)
            .find(|(known, instance)| *known == key && instance.health.may_be_working())?;
        let service = ServicePattern::of(key, host)?;

        let planned = Disruption::of_host(host, DisruptionKind::Drained);
        let stays = |other: &str| {
            keepers
                .iter()
                .any(|keeper| self.state.instance(keeper, other).is_some())
        };

        // A `majority` still counts the leaving hosts, so it may exceed the hosts that stay.
        let minimum = self.safety.count_required(&planned, service);
        let required = minimum.min(keepers.len()).max(1);
        let healthy =
            self.safety
                .list_substitutes(&planned, service, &self.disruptions, stays, required);
        (healthy.len() < required).then_some(required)
    }

    /// Returns whether the turn of `keeper` in `group` waits for an instance on `leaver` that is out
    /// of service, and is not on its way back.
    pub(crate) fn is_blocked_by_leaver(&self, keeper: &str, group: &Group, leaver: &str) -> bool {
        let Some(Some(Blocker::LastInstance {
            host,
            health,
            cause,
            ..
        })) = self.verdicts.get(&(keeper, Some(group)))
        else {
            return false;
        };

        let is_out = matches!(health, Health::Failed | Health::Stopped | Health::Withdrawn);
        let is_returning = is_temporary(cause.as_ref());
        host == leaver && is_out && !is_returning
    }

    /// Lists the hosts that keep a hook called `name`, each with that hook's identity.
    fn list_keepers(
        &self,
        reports: &HookReports,
        name: &str,
        query: &RetirementQuery,
        has_key: HasKey<'_>,
    ) -> Vec<(String, Group)> {
        let is_deleted = query.deleted_key.is_some();
        let mut keepers = Vec::new();

        for (host, report) in &reports.hosts {
            let key = report.hook_keys.get(name);
            let api = report
                .source
                .as_ref()
                .map_or(query.api, |source| source.api);
            let has_same_key = key == query.deleted_key.as_ref();
            // The change may also have deleted the key of a silent host, which cannot say so.
            let has_missed_deletion = report.is_silent && key.is_some_and(|key| !has_key(api, key));
            if is_deleted && (has_same_key || has_missed_deletion) {
                continue;
            }
            for (group, hook) in &report.hooks {
                if group.hook == name && hook.is_trusted && !hook.progress.order.is_retiring {
                    keepers.push((host.clone(), group.clone()));
                }
            }
        }

        // Add the registered hosts, because a member that restarts loses the reports of dead hosts.
        for (group, rollout) in &self.state.rollouts {
            for (host, participant) in &rollout.participants {
                if group.hook != name || !participant.hook.trust.is_trusted() {
                    continue;
                }

                let keeps_hook = query.deleted_key.as_deref().is_none_or(|deleted| {
                    !reports.hosts.contains_key(host)
                        && !has_lost_definition(&participant.hook.scope(group), deleted, has_key)
                });
                if keeps_hook {
                    keepers.push((host.clone(), group.clone()));
                }
            }
        }
        keepers
    }

    /// Returns why the service cannot spare the instance `key` of `host`.
    fn describe_need(
        &self,
        host: &'a str,
        key: &'a str,
        keepers: &[(String, Group)],
        query: &RetirementQuery,
    ) -> Option<String> {
        let service = ServicePattern::of(key, host)?;
        let provides = |other: &str| {
            let mut instances = self.state.instances_of(other);
            instances.any(|(key, _)| service.has_instance(key))
        };

        // A stopped instance is soon forgotten, but a host with the same hook should still have one.
        let mut staying: BTreeSet<&str> = BTreeSet::new();
        for (keeper, group) in keepers {
            if provides(keeper) || query.services.is_some() && group.key == query.key {
                staying.insert(keeper);
            }
        }
        if staying.is_empty() {
            return None;
        }

        if self.is_serving_primary(host, key) {
            return Some(format!(
                "{host} has the primary of {}; switch over, or stop the service there",
                service.name()
            ));
        }

        let planned = Disruption::of_host(host, DisruptionKind::Drained);
        let mut expected = staying.clone();
        expected.extend(
            self.state
                .hosts
                .keys()
                .map(String::as_str)
                .filter(|other| provides(other)),
        );
        let declared = query
            .min_healthy
            .map_or(1, |minimum| minimum.to_count(expected.len()));
        let required = declared.max(self.safety.count_required(&planned, service));

        let stays = |other: &str| {
            staying
                .iter()
                .any(|keeper| self.state.instance(keeper, other).is_some())
        };
        let healthy = self
            .safety
            .list_substitutes(&planned, service, &self.disruptions, stays, required)
            .len();
        if healthy >= required {
            return None;
        }
        Some(format!(
            "{} needs {required} healthy, and has {healthy} on the hosts that keep the hook; \
             repair or add an instance, or give the hook back to {host}",
            service.name()
        ))
    }
}

/// Returns whether a registered hook was defined in the key `deleted`, or in another deleted key.
/// The records do not name the key of a definition, but a hook watches it after its first key.
fn has_lost_definition(scope: &KeyScope, deleted: &str, has_key: HasKey<'_>) -> bool {
    if scope.watches(scope.api, deleted) {
        return true;
    }

    let mut candidates = Vec::from_iter(scope.keys.iter().skip(1));
    candidates.retain(|key| to_hook_name(key) == to_hook_name(deleted));
    !candidates.is_empty() && candidates.iter().all(|key| !has_key(scope.api, key))
}
