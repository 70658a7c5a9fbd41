//! Tracks the followers of a service announcement: the state hooks, such as a load balancer's, that watch its key.

mod presence;

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::Permission;
use oxetcd_base::access::site_layout::parse_instance_key;
use oxetcd_base::api::Api;
use oxetcd_fleet::report::table::HeardReport;
use oxetcd_fleet::report::{
    Audience, FollowerFacts, FollowerProgress, FollowerQuery, PendingFollower, Report, UP_TO_DATE,
};
use oxetcd_fleet::rollout::progress::UNREPORTED;
use oxetcd_fleet::rollout::state::{FollowerName, FollowerPresence};
use oxetcd_fleet::rollout::to_service_keys;
use oxetcd_lifecycle::membership::reports::Reports;
use oxetcd_store::Store;

pub(in crate::service) use self::presence::FollowerSurvey;
use self::presence::{is_away, is_running};
use super::rollout_rights::{may_announce, may_follow, may_use_key, select_trusted};
use crate::service::{Service, ServiceError};

/// The maximum time that one request waits for hooks to apply a change of an announced key. It is
/// short, so that the member responds before a client or proxy times out.
const WAIT_MAX: Duration = Duration::from_millis(700);

/// The timeout for collecting host reports from the other members.
const GATHER_TIMEOUT: Duration = Duration::from_millis(300);

/// The maximum number of hooks that one response lists as not having applied a change.
const PENDING_MAX: usize = 100;

/// A state hook that watches announced keys, such as a load balancer's hook. Its data comes from
/// the status report of a trusted host.
pub(in crate::service) struct Follower {
    pub(in crate::service) name: FollowerName,
    facts: FollowerFacts,
    /// Whether the hook reports that it is up to date with the keys that it may read.
    is_idle: bool,
    is_running: bool,
    is_site_balancer: bool,
    /// The identity of the host that reported the hook.
    sender: Principal,
}

impl Follower {
    /// Returns whether this hook watches `key`, and has permission to read it.
    pub(super) fn follows(&self, store: &Store, api: Api, key: &str) -> bool {
        let may_watch = self.name.hook == UNREPORTED || self.facts.watches(api, key);
        may_watch && may_use_key(store, &self.sender, Permission::Read, api, key)
    }
}

impl Service {
    /// Waits briefly for the hooks that watch `query.key` to apply the change at `query.index`.
    /// Returns the hooks that are still behind.
    ///
    /// # Errors
    ///
    /// [`ServiceError::Denied`] unless the caller may write the key.
    pub(crate) async fn wait_for_followers(
        &self,
        caller: &Principal,
        reports: &Reports,
        query: &FollowerQuery,
    ) -> Result<FollowerProgress, ServiceError> {
        let store = self.applied().store.clone();
        if !may_announce(&store, caller, query.api, &query.key) {
            return Err(ServiceError::Denied);
        }

        let deadline = Instant::now() + WAIT_MAX;
        let mut changes = reports.subscribe();

        // Fetch the host reports from the other members, because a notification about a changed
        // report can be lost.
        let _ = timeout(GATHER_TIMEOUT, reports.gather()).await;

        // Wait only for the index of the key's last change. Hooks might never reach `query.index`,
        // because it also counts writes to keys that they do not watch.
        let store = self.applied().store.clone();
        let changed_at = store.find_last_change(query.api, &query.key, query.index);

        loop {
            let progress = find_progress(&store, reports, query, changed_at);
            if progress.is_confirmed() || Instant::now() >= deadline {
                return Ok(progress);
            }
            let _ = timeout_at(deadline, changes.changed()).await;
        }
    }
}

fn find_progress(
    store: &Store,
    reports: &Reports,
    query: &FollowerQuery,
    changed_at: Option<u64>,
) -> FollowerProgress {
    let index = changed_at.unwrap_or(query.index);
    let is_behind =
        |facts: &FollowerFacts| facts.applied < index && facts.watches(query.api, &query.key);
    let mut lacks_reports = reports.may_lack_hosts(store);
    let mut pending = Vec::new();

    let heard_reports = reports.list_heard();
    for (heard, sender) in select_trusted(store, &heard_reports) {
        let mut behind = list_followers(store, &sender, &heard.report, is_behind);
        behind.extend(find_unreported(store, &sender, &heard.report));
        behind.retain(|follower| follower.follows(store, query.api, &query.key));

        // If the index of the key's last change is unknown, do not wait for hooks that report being
        // up to date. They might never reach the fallback, `query.index`, which also counts writes
        // to keys that they do not watch.
        if changed_at.is_none() {
            behind.retain(|follower| !follower.is_idle);
        }

        // The records say how long to wait for a silent host, so `list_absent` lists its hooks.
        if heard.is_silent() {
            // The host might be alive, if this member was recently down and missed its heartbeats.
            // In that case, mark the result as incomplete.
            lacks_reports |= !behind.is_empty() && !reports.can_judge_silence();
            continue;
        }

        pending.extend(behind.into_iter().map(|follower| PendingFollower {
            host: follower.name.host,
            hook: follower.name.hook,
            is_failing: follower.facts.is_failing,
            is_absent: false,
        }));
    }

    for absent in list_absent(store, &heard_reports, query, index) {
        let is_same =
            |other: &PendingFollower| other.host == absent.host && other.hook == absent.hook;
        if !pending.iter().any(is_same) {
            pending.push(absent);
        }
    }

    // Sort the failing hooks first. If the list is too long, cut out its middle, so that it keeps
    // examples of both failing and working hooks.
    pending.sort_by_key(|follower| !follower.is_failing);
    if pending.len() > PENDING_MAX {
        pending.drain(PENDING_MAX / 2..pending.len() - PENDING_MAX / 2);
    }

    let mut progress = FollowerProgress {
        pending,
        lacks_reports,
        audience: Audience::Other,
    };
    if progress.is_confirmed() && parse_instance_key(&query.key).is_some() {
        progress.audience = find_audience(store, &heard_reports, query);
    }
    progress
}

/// Returns the kind of the hooks that follow `query.key` on the hosts that are reporting.
fn find_audience(store: &Store, heard_reports: &[HeardReport], query: &FollowerQuery) -> Audience {
    let watches_key = |facts: &FollowerFacts| facts.watches(query.api, &query.key);
    let mut audience = Audience::Nobody;

    let trusted = select_trusted(store, heard_reports);
    for (heard, sender) in trusted.filter(|(heard, _)| !heard.is_silent()) {
        for follower in list_followers(store, &sender, &heard.report, watches_key) {
            if !follower.is_site_balancer {
                return Audience::Other;
            }
            audience = Audience::SiteBalancers;
        }
    }
    audience
}

/// Lists the remembered followers of `query.key` that are stopped or silent, and still hold up its
/// change at `index`.
fn list_absent(
    store: &Store,
    heard_reports: &[HeardReport],
    query: &FollowerQuery,
    index: u64,
) -> Vec<PendingFollower> {
    let state = store.records().state();
    let key = to_service_keys(&[std::slice::from_ref(&query.key)]).concat();
    let by_host = BTreeMap::from_iter(
        heard_reports
            .iter()
            .map(|heard| (&heard.report.name, heard)),
    );

    let mut absent = Vec::new();
    for (name, follower) in state.list_followers() {
        // Judge by the report, because the leader may not have recorded the absence yet.
        let is_missed = |heard: &&HeardReport| {
            let has_confirmed = heard.report.items.hooks.iter().any(|hook| {
                hook.name == name.hook
                    && hook
                        .follower
                        .as_ref()
                        .is_some_and(|facts| facts.applied >= index)
            });
            !has_confirmed && (heard.is_silent() || is_away(&heard.report, &name.hook, follower))
        };
        if !follower.scope.watches(query.api, &query.key)
            || !by_host.get(&name.host).is_none_or(is_missed)
        {
            continue;
        }

        // A drain or a reboot may have begun before the follower went away. Report the follower as
        // failing if it depends on this instance, so that the instance stays up.
        let is_overdue = follower.presence == FollowerPresence::Overdue;
        let list_announced = |directory: &str| store.list_announced(directory);
        if !is_overdue || state.is_last_listed(follower, &key, &list_announced) {
            absent.push(PendingFollower {
                host: name.host,
                hook: name.hook,
                is_failing: is_overdue,
                is_absent: true,
            });
        }
    }
    absent
}

/// Lists the hooks in `report` that announcers must wait for, such as a load balancer's hook.
/// Includes only hooks that match `is_wanted`, and whose keys `sender` has permission to read.
pub(super) fn list_followers(
    store: &Store,
    sender: &Principal,
    report: &Report,
    is_wanted: impl Fn(&FollowerFacts) -> bool,
) -> Vec<Follower> {
    let mut followers = Vec::new();

    for hook in &report.items.hooks {
        let Some(facts) = hook.follower.as_ref().filter(|facts| is_wanted(facts)) else {
            continue;
        };

        // Do not wait for a failing hook on a drained host. This lets an operator unblock a rollout
        // by draining a broken load balancer. A working hook on a drained host still counts,
        // because its load balancer may carry traffic.
        let is_excused = facts.is_failing && !store.records().own(&report.name).drains.is_empty();
        let may_read = |key: &String| may_follow(store, sender, facts.api, key);
        if is_excused || !facts.keys.iter().all(may_read) {
            continue;
        }

        followers.push(Follower {
            name: FollowerName {
                host: report.name.clone(),
                hook: hook.name.clone(),
            },
            facts: facts.clone(),
            is_idle: hook.state.ends_with(UP_TO_DATE),
            is_running: is_running(hook),
            is_site_balancer: hook
                .progress
                .as_ref()
                .is_some_and(|progress| !progress.order.backends.is_empty()),
            sender: sender.clone(),
        });
    }
    followers
}

/// Returns a failing follower that stands for the hooks that did not fit into `report`. Those may
/// watch any key that `sender` can read, and their confirmation would never arrive.
pub(super) fn find_unreported(
    store: &Store,
    sender: &Principal,
    report: &Report,
) -> Option<Follower> {
    if report.items.omitted == 0 || !store.records().own(&report.name).drains.is_empty() {
        return None;
    }

    Some(Follower {
        name: FollowerName {
            host: report.name.clone(),
            hook: UNREPORTED.to_owned(),
        },
        facts: FollowerFacts {
            is_failing: true,
            ..FollowerFacts::default()
        },
        is_idle: false,
        is_running: false,
        is_site_balancer: false,
        sender: sender.clone(),
    })
}
