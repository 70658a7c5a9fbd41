//! The record of a follower: a hook that watches service announcements, such as a load balancer's.
//!
//! A load balancer keeps routing traffic while its hook is away, so the record outlives the reports
//! of the hook.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::FleetState;
use crate::rollout::instances::ServicePattern;
use crate::rollout::{KeyScope, ListAnnounced};

/// The identity of a follower.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowerName {
    pub host: String,
    pub hook: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FollowerRecord {
    pub scope: KeyScope,
    /// The start time of the daemon that last reported the hook as running.
    pub daemon_started: i64,
    /// Whether the hook was started by name, so that the host's other hooks can run without it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_standalone: bool,
    pub presence: FollowerPresence,
    /// The instances that are certain to be on the follower's list, by their normalized keys. The
    /// real list may have further instances.
    pub listed: BTreeSet<String>,
    /// The instances that the follower's template has rejected, and that therefore get no traffic.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub skipped: BTreeSet<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FollowerPresence {
    #[default]
    Running,
    /// The hook is stopped or its host is silent, and withdrawals wait for its return.
    Awaited,
    /// The hook has been away for so long that withdrawals continue without it.
    Overdue,
}

impl FollowerRecord {
    /// Returns whether the hook watches the instance with the normalized `key`.
    pub fn follows(&self, key: &str) -> bool {
        let scope = &self.scope;
        scope.watches(scope.api, key) || scope.watches(scope.api, &format!("/{key}"))
    }
}

impl FleetState {
    /// Lists the remembered followers, except those on drained hosts.
    pub fn list_followers(&self) -> impl Iterator<Item = (FollowerName, &FollowerRecord)> {
        let in_service = self.hosts.iter().filter(|(_, host)| host.drains.is_empty());
        in_service.flat_map(|(host, record)| {
            record.followers.iter().map(move |(hook, follower)| {
                let name = FollowerName {
                    host: host.clone(),
                    hook: hook.clone(),
                };
                (name, follower)
            })
        })
    }

    /// Lists the followers that are stopped or silent, except those on drained hosts.
    pub fn list_absent_followers(&self) -> Vec<(FollowerName, &FollowerRecord)> {
        self.list_followers()
            .filter(|(_, follower)| follower.presence != FollowerPresence::Running)
            .collect()
    }

    /// Lists the directories in which the remembered services are announced.
    pub fn list_service_directories(&self) -> BTreeSet<&str> {
        self.list_instances()
            .filter_map(|(host, key, _)| ServicePattern::of(key, host))
            .map(|service| service.directory)
            .collect()
    }

    /// Returns whether an absent `follower` depends on the working instance `key`: the service has
    /// other announced instances, but none of them is on the follower's list.
    pub fn is_last_listed(
        &self,
        follower: &FollowerRecord,
        key: &str,
        list_announced: ListAnnounced<'_>,
    ) -> bool {
        let owner = self.hosts.iter().find(|(_, record)| {
            let instance = record.instances.get(key);
            instance.is_some_and(|instance| instance.health.may_be_working())
        });
        let Some(service) = owner.and_then(|(host, _)| ServicePattern::of(key, host)) else {
            return false;
        };

        let mut peers = list_announced(service.directory);
        peers.retain(|peer| peer != key && service.has_instance(peer));
        !peers.is_empty() && !peers.iter().any(|peer| follower.listed.contains(peer))
    }
}

impl fmt::Display for FollowerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the hook {} on {}", self.hook, self.host)
    }
}
