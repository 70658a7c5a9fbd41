//! The report fields that rollouts, drains and reboots depend on. They describe announcers, which
//! keep a key while a service is healthy, and followers, which are hooks that watch such keys.
//!
//! The fields contain no timestamps or counters, so that an idle host's report does not change.

use std::collections::BTreeSet;
use std::ops::Not;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use oxetcd_base::api::Api;

use super::{ANNOUNCED, HealthRedirect, Item, NAME_BYTES_MAX, clean, clean_all};
use crate::rollout::progress::HookProgress;

/// The maximum number of units that one announcer reports.
const UNITS_MAX: usize = 32;

/// The time allowed for the result of a check to reach the members.
const RESULT_DELAY: Duration = Duration::from_secs(1);

/// The settings and the current state of an announcer, as included in its host's report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AnnouncerFacts {
    /// An id that differs for each start of the announcer.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub run: String,
    /// The systemd unit that the announcer is bound to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// The maximum interval between two health check results, or zero if the announcer has no health check.
    pub check_period_ms: u64,
    /// The announcer's `redundant` setting: whether other instances can replace this instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redundant: Option<bool>,
    #[serde(skip_serializing_if = "Not::not")]
    pub is_ephemeral: bool,
    /// The state of the check `primary`, if the announcer has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub primary: Option<PrimaryFacts>,
    /// Whether the last health check failed, even if the key is still announced.
    #[serde(skip_serializing_if = "Not::not")]
    pub has_failed_check: bool,
    /// The redirect with which the last health check has passed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redirect: Option<HealthRedirect>,
    /// Whether systemd has just restarted a site's unit after a crash.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_recovering: bool,
    /// The unit of a site's instance that is down, or has just crashed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_unit: Option<String>,
    /// The units of a site's instance that systemd can only restart.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cannot_reload: Vec<String>,
    /// Whether the cluster has refused the announcement.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_refused: bool,
    /// The reason why the announcer stopped. The daemon keeps it after the process has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop: Option<StopCause>,
    /// A hook, such as a load balancer's, that watches the announced key and has not yet applied
    /// the key's last write or removal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<PendingFollower>,
}

/// The check by which an announcer learns whether its instance is the service's primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PrimaryFacts {
    /// Whether the last check has passed.
    pub is_primary: bool,
    /// The maximum interval between two results.
    pub period_ms: u64,
}

impl PrimaryFacts {
    /// Returns the time after which the cluster knows of every switchover that has happened until now
    /// at one of `services`. Returns `None` if none of them is announced with a check `primary`.
    pub fn find_detection_time<'a>(
        services: impl IntoIterator<Item = &'a Item>,
    ) -> Option<Duration> {
        let announced = services.into_iter().filter(|item| item.state == ANNOUNCED);
        let checks = announced.filter_map(|item| item.announcer.as_ref()?.primary);
        let period_ms = checks.map(|check| check.period_ms).max()?;
        Some(Duration::from_millis(period_ms).saturating_add(RESULT_DELAY))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StopCause {
    /// The service was stopped on purpose, according to systemd.
    Requested,
    Restart,
    Shutdown,
    /// The service has crashed, or the cause is not known.
    #[serde(other)]
    Other,
}

/// A hook that watches a service's announced key, and has not yet applied a change of that key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PendingFollower {
    pub host: String,
    pub hook: String,
    /// Whether the hook will not confirm the change without a repair.
    pub is_failing: bool,
    /// Whether the hook is stopped, or its host is silent.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub is_absent: bool,
}

/// The watched keys and the progress of a follower.
///
/// A follower is a hook that watches announced keys, such as a load balancer's hook. After an
/// announcer changes its key, it waits until the followers have applied that change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct FollowerFacts {
    pub api: Api,
    pub keys: Vec<String>,
    pub recursive: bool,
    /// The index or revision up to which the hook has applied all changes successfully, including
    /// running its command and `verify`.
    pub applied: u64,
    /// Whether the hook is currently unable to apply changes.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_failing: bool,
    /// Whether the hook was started by name, as by `etcd-hook@NAME`, rather than with all hooks.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_standalone: bool,
    /// The keys that the template test `backend` has left out of the applied files. A long key is
    /// cut, and then ends with `...`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub skipped: BTreeSet<String>,
}

/// A query for the hooks that watch `key`, but have not yet applied a change to it.
#[derive(Debug)]
pub struct FollowerQuery {
    pub api: Api,
    pub key: String,
    /// An upper bound on the v2 index or v3 revision of the change to `key`. The member falls back
    /// on this bound if it cannot find the exact number.
    pub index: u64,
}

/// The response to a [`FollowerQuery`]. It lists the hooks that have yet to apply a change of an
/// announced key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FollowerProgress {
    /// The hooks that watch the announced key and have not applied its change yet. Failing hooks
    /// come first.
    pub pending: Vec<PendingFollower>,
    /// Whether the responding member may be missing host reports, so that `pending` may be incomplete.
    pub lacks_reports: bool,
    /// The hooks that have confirmed the change of a site's instance.
    #[serde(default, skip_serializing_if = "Audience::is_other")]
    pub audience: Audience,
}

/// The kind of the hooks that follow an announced key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Audience {
    /// No hook follows the key. A program may still read it by itself.
    Nobody,
    /// At least one balancer of a site follows the key, and no hand-written hook does.
    SiteBalancers,
    /// A hand-written hook follows the key, or the member does not say.
    #[default]
    #[serde(other)]
    Other,
}

impl Audience {
    fn is_other(&self) -> bool {
        *self == Self::Other
    }
}

impl AnnouncerFacts {
    pub(super) fn bound(&mut self) {
        self.cannot_reload.truncate(UNITS_MAX);
        let units = self.unit.iter_mut().chain(&mut self.cannot_reload);
        for text in units.chain(&mut self.failed_unit).chain([&mut self.run]) {
            clean(text, NAME_BYTES_MAX);
        }

        if let Some(redirect) = &mut self.redirect {
            redirect.bound();
        }
        if let Some(follower) = &mut self.waits_for {
            clean(&mut follower.host, NAME_BYTES_MAX);
            clean(&mut follower.hook, NAME_BYTES_MAX);
        }
    }
}

impl FollowerFacts {
    /// Returns whether the hook has skipped the instance with the normalized `key`.
    pub fn skips(&self, key: &str) -> bool {
        self.skipped.iter().any(|skipped| {
            let name = skipped.trim_start_matches('/');
            name == key
                || name
                    .strip_suffix("...")
                    .is_some_and(|start| key.starts_with(start))
        })
    }

    /// Returns whether the hook watches `key`, either directly or through a recursive watch on an
    /// ancestor.
    pub fn watches(&self, api: Api, key: &str) -> bool {
        let covers = |watched: &String| api.watches(watched, self.recursive, key);
        self.api == api && self.keys.iter().any(covers)
    }
}

/// Truncates and sanitizes the error messages in a hook's progress report.
pub(super) fn bound_progress(progress: &mut HookProgress) {
    let reason = progress.failure.as_mut().map(|failure| &mut failure.reason);
    let wait = progress.order.wait.as_mut().map(|wait| &mut wait.reason);
    clean_all(reason, NAME_BYTES_MAX);
    clean_all(wait, NAME_BYTES_MAX);
    clean_all(&mut progress.inability, NAME_BYTES_MAX);
    clean_all(&mut progress.cluster, NAME_BYTES_MAX);

    if let Some(follower) = &mut progress.postponed_by {
        clean(&mut follower.host, NAME_BYTES_MAX);
        clean(&mut follower.hook, NAME_BYTES_MAX);
    }
}

impl FollowerProgress {
    /// Returns whether every hook that watches the announced key has applied the key's write or
    /// removal. A service's withdrawal is complete only once this is true.
    pub fn is_confirmed(&self) -> bool {
        !self.lacks_reports && self.pending.is_empty()
    }

    /// Returns whether every hook that watches the announced key has either applied the key's
    /// change or is failing.
    ///
    /// Use this to wait for an announcement to take effect. For a withdrawal, use `is_confirmed`,
    /// because a load balancer with a failing hook could still send traffic to the service.
    pub fn is_confirmed_or_failing(&self) -> bool {
        !self.lacks_reports && self.pending.iter().all(|follower| follower.is_failing)
    }
}
