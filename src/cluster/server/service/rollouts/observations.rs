//! Converts the hosts' status reports into input for the rollout coordinator. Each report is
//! checked against its sender's permissions, because reports can delay or undo changes on other
//! hosts.

use std::collections::BTreeMap;
use std::time::Duration;

use oxetcd_base::access::{Principal, site_layout as layout};
use oxetcd_base::api::Api;
use oxetcd_fleet::report::table::HeardReport;
use oxetcd_fleet::report::{
    ANNOUNCED, CUT_OFF, DEAD, DRAINED, HookSource, Item, NOT_RUNNING, PrimaryFacts, STOPPING,
    StopCause, UNKNOWN, WITHDRAWN,
};
use oxetcd_fleet::rollout::presence::AnnouncerState;
use oxetcd_fleet::rollout::state::{FleetState, FollowerName};
use oxetcd_fleet::rollout::{Group, to_service_keys};
use oxetcd_lifecycle::membership::reports::Reports;
use oxetcd_rollout::coordinator::{
    HookReports, ObservedHost, ObservedService, ReportedHook, ReportedHooks, ReportedSite,
};
use oxetcd_store::Store;

use super::followers::{Follower, FollowerSurvey, find_unreported, list_followers};
use super::rollout_rights::{
    has_key, identify_sender, list_readable_prefixes, may_announce, may_follow, select_trusted,
};

/// The state of the fleet according to the trusted host reports. The leader bases its rollout
/// decisions on it.
pub(super) struct ObservedFleet {
    pub(in crate::service) hosts: BTreeMap<String, ObservedHost>,
    failing_followers: Vec<Follower>,
    store: Store,
}

/// Summarizes the hosts' services and hooks for the rollout coordinator. Uses only the host reports
/// that this member already has.
pub(super) fn observe_fleet(store: &Store, state: &FleetState, reports: &Reports) -> ObservedFleet {
    let mut followers = FollowerSurvey::new(store, state);
    let mut hosts = BTreeMap::new();
    let mut failing_followers = Vec::new();

    for (heard, sender) in select_trusted(store, &reports.list_heard()) {
        if !heard.is_silent() {
            let failing = list_followers(store, &sender, &heard.report, |facts| facts.is_failing);
            failing_followers.extend(failing);
            failing_followers.extend(find_unreported(store, &sender, &heard.report));
        }

        let host = ObservedHost {
            age: heard.age,
            has_powered_off: heard.report.is_powering_off,
            followers: followers.observe(&sender, &heard.report),
            stopped_hooks: list_stopped_hooks(&heard.report.items.hooks),
            services: observe_services(store, &sender, &heard.report.items.services),
        };
        hosts.insert(heard.report.name.clone(), host);
    }

    ObservedFleet {
        hosts,
        failing_followers,
        store: store.clone(),
    }
}

/// Collects the state hooks from all host reports.
pub(in crate::service) fn observe_hooks(store: &Store, reports: &Reports) -> HookReports {
    let mut observed = HookReports {
        is_incomplete: reports.may_lack_hosts(store),
        sites: store.list_placements(),
        ..HookReports::default()
    };
    let cluster = reports.find_cluster_id();

    for heard in reports.list_heard() {
        let host = ReportedHooks {
            is_silent: is_judged_silent(&heard, reports),
            ..observe_host_hooks(store, &heard, cluster.as_deref())
        };
        observed.hosts.insert(heard.report.name.clone(), host);
    }
    observed
}

/// Returns whether a host counts as silent. It does only if this member has been available for long
/// enough, because a member that was down recently may simply have missed the host's heartbeats.
pub(super) fn is_judged_silent(heard: &HeardReport, reports: &Reports) -> bool {
    heard.is_silent() && reports.can_judge_silence()
}

/// Extracts the state hooks from one report, whatever its age. `cluster` is the ID of this cluster.
pub(super) fn observe_host_hooks(
    store: &Store,
    heard: &HeardReport,
    cluster: Option<&str>,
) -> ReportedHooks {
    let sender = identify_sender(store, heard);
    let may_follow_all = |api: Api, keys: &[String]| {
        let sender = sender.as_ref();
        sender.is_some_and(|sender| keys.iter().all(|key| may_follow(store, sender, api, key)))
    };

    let hooks = heard.report.items.hooks.iter().filter_map(|item| {
        let mut progress = item.progress.clone()?;
        if let Some(cluster) = cluster {
            progress.restrict_to(cluster);
        }

        let scope = &progress.scope;
        let group = Group::new(scope.api, scope.keys.first()?, &item.name);

        // Trust only an authenticated sender with read access to the hook's keys. An untrusted
        // hook's failure is shown to waiting clients, but never triggers an automatic undo.
        let is_trusted = may_follow_all(scope.api, &scope.keys);
        Some((
            group,
            ReportedHook {
                progress,
                is_trusted,
            },
        ))
    });

    let mut source = heard.report.items.find_hook_source();
    let site = source.as_mut().and_then(HookSource::split_off_site);
    let is_source_trusted = source
        .as_ref()
        .is_some_and(|source| may_follow_all(source.api, &source.prefixes));

    let has_omissions = heard.report.items.omitted > 0;
    let readable_prefixes = match &sender {
        Some(sender) if has_omissions => {
            Some(list_readable_prefixes(store, sender, &heard.report.name))
        }
        Some(_) | None => None,
    };

    ReportedHooks {
        is_silent: false,
        has_omissions,
        readable_prefixes,
        hooks: hooks.collect(),
        source,
        is_source_trusted,
        site: site.map(|(name, source)| ReportedSite {
            is_trusted: may_follow_all(Api::V2, &[layout::inventory_prefix(&name)]),
            name,
            source,
        }),
        hook_keys: list_hook_keys(&heard.report.items.hooks),
    }
}

impl ObservedFleet {
    /// Returns a failing hook that watches the announced `key`, if there is one. Normalize `key`
    /// with `to_service_keys` first.
    pub(super) fn find_failing_follower(&self, key: &str) -> Option<FollowerName> {
        if self.failing_followers.is_empty() {
            return None;
        }

        let spellings = list_spellings(&self.store, key);
        let follower = spellings.iter().find_map(|(api, key)| {
            let mut failing = self.failing_followers.iter();
            failing.find(|follower| follower.follows(&self.store, *api, key))
        })?;
        Some(follower.name.clone())
    }
}

/// Lists the existing keys for which the normalized `key` may stand. Normalization has stripped the
/// keyspace and the leading slash, so the original is a v2 key, or a v3 key with or without the slash.
pub(in crate::service) fn list_spellings(store: &Store, key: &str) -> Vec<(Api, String)> {
    [(Api::V2, "/"), (Api::V3, "/"), (Api::V3, "")]
        .into_iter()
        .map(|(api, slash)| (api, format!("{slash}{key}")))
        .filter(|(api, key)| has_key(store, *api, key))
        .collect()
}

/// Maps hook names to the keys that hold their definitions. Hooks defined in local files are left out.
pub(in crate::service) fn list_hook_keys(hooks: &[Item]) -> BTreeMap<String, String> {
    let keys = hooks.iter().filter_map(|hook| {
        let label = hook.source.as_deref()?;
        let key = label.trim_prefix("v3:");
        Some((hook.name.clone(), key.to_owned()))
    });
    keys.collect()
}

fn list_stopped_hooks(hooks: &[Item]) -> Vec<String> {
    hooks
        .iter()
        .filter(|hook| matches!(hook.state.as_str(), DEAD | NOT_RUNNING))
        .map(|hook| hook.name.clone())
        .collect()
}

/// Returns the services in a host's report, with one entry per key. Ignores a service unless
/// `sender` has permission to write its key.
fn observe_services(store: &Store, sender: &Principal, items: &[Item]) -> Vec<ObservedService> {
    let may_write = |item: &&Item| {
        let permits = |api| may_announce(store, sender, api, item.key_or_name());
        match item.api {
            Some(api) => permits(api),
            // Try both keyspaces, because the item does not say which it uses.
            None => permits(Api::V2) || permits(Api::V3),
        }
    };

    select_announcers(items.iter().filter(may_write))
}

/// Selects one announcer per key. Prefers a running announcer, and among those the healthiest. A
/// key can have two announcers while a new process is replacing the old one.
fn select_announcers<'a>(items: impl Iterator<Item = &'a Item>) -> Vec<ObservedService> {
    let mut items = Vec::from_iter(items);
    items.sort_by_key(|item| rank(item));

    // Use a stable sort, so that the announcers of each key stay ordered by `rank`. The
    // deduplication then keeps the first-ranked announcer.
    let mut services = Vec::from_iter(items.into_iter().filter_map(to_service));
    services.sort_by(|left, right| left.key.cmp(&right.key));
    services.dedup_by(|later, first| later.key == first.key);
    services
}

/// Returns an announcer's sort key: running announcers come first, and among them the healthiest.
pub(in crate::service) fn rank(item: &Item) -> (bool, AnnouncerState) {
    let is_ending = matches!(item.state.as_str(), STOPPING | NOT_RUNNING);
    (is_ending, to_state(item))
}

/// Converts an announcer's status to an `ObservedService`.
///
/// Returns `None` if the announced key does not appear in directory listings, as with a hidden v2
/// key. The leader finds instances by listing keys, so it would always consider this service down.
fn to_service(item: &Item) -> Option<ObservedService> {
    let key = to_service_keys(&[&[item.key_or_name().to_owned()]]).pop()?;
    let (_, name) = key.rsplit_once('/')?;

    let is_listable = match item.api.unwrap_or_default() {
        Api::V2 => !name.starts_with('_'),
        Api::V3 => item.key_or_name().ends_with(&key),
    };
    if !is_listable {
        return None;
    }

    let facts = item.announcer.as_ref();
    Some(ObservedService {
        key,
        state: to_state(item),
        unit: facts.and_then(|facts| facts.unit.clone()),
        check_period: facts.map(|facts| Duration::from_millis(facts.check_period_ms)),
        declared_redundant: facts.and_then(|facts| facts.redundant),
        is_ephemeral: facts.is_some_and(|facts| facts.is_ephemeral),
        primary: to_primary(item),
        is_recovering: facts.is_some_and(|facts| facts.is_recovering),
    })
}

/// Returns the state of an announcer's check `primary`. The last result of an ended announcer is void.
pub(in crate::service) fn to_primary(item: &Item) -> Option<PrimaryFacts> {
    let facts = item.announcer.as_ref()?;
    let mut check = facts.primary?;
    check.is_primary &= facts.stop.is_none() && item.state != NOT_RUNNING;
    Some(check)
}

pub(in crate::service) fn to_state(item: &Item) -> AnnouncerState {
    let facts = item.announcer.as_ref();
    if let Some(cause) = facts.and_then(|facts| facts.stop) {
        return match cause {
            StopCause::Requested => AnnouncerState::Stopped,
            StopCause::Shutdown => AnnouncerState::ShutDown,
            StopCause::Restart | StopCause::Other => AnnouncerState::Down,
        };
    }

    let has_failed_check = facts.is_some_and(|facts| facts.has_failed_check);
    match item.state.as_str() {
        ANNOUNCED if has_failed_check => AnnouncerState::Suspect,
        ANNOUNCED if item.is_settling => AnnouncerState::Settling,
        ANNOUNCED => AnnouncerState::Announced,
        CUT_OFF | UNKNOWN => AnnouncerState::Disconnected,
        DRAINED | WITHDRAWN if item.is_failing != Some(true) => AnnouncerState::Withdrawn,
        _ => AnnouncerState::Down,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use oxetcd_fleet::rollout::presence::AnnouncerState::{
        Announced, Disconnected, Down, Settling, ShutDown, Stopped, Suspect, Withdrawn,
    };

    use super::*;

    fn item(state: &str, mut fields: Value) -> Item {
        fields["name"] = json!("/services/web/a");
        fields["level"] = json!("ok");
        fields["state"] = json!(state);
        serde_json::from_value(fields).expect("an item")
    }

    fn stopped(cause: &str) -> Item {
        item("not running", json!({"announcer": {"stop": cause}}))
    }

    fn observe(items: &[Item]) -> Vec<AnnouncerState> {
        let services = select_announcers(items.iter());
        services.iter().map(|service| service.state).collect()
    }

    #[test]
    fn only_a_confirmed_stop_is_deliberate() {
        assert_eq!(observe(&[stopped("requested")]), [Stopped]);
        assert_eq!(observe(&[stopped("shutdown")]), [ShutDown]);
        assert_eq!(observe(&[stopped("restart")]), [Down]);
        assert_eq!(observe(&[stopped("of a later release")]), [Down]);
        assert_eq!(observe(&[item("not running", json!({}))]), [Down]);
    }

    #[test]
    fn a_running_announcer_is_rated_by_its_check() {
        let failed_once = json!({"announcer": {"hasFailedCheck": true}});
        for (state, fields, expected) in [
            ("announced", json!({}), Announced),
            ("announced", json!({"isSettling": true}), Settling),
            ("announced", failed_once, Suspect),
            ("drained", json!({}), Withdrawn),
            ("withdrawn for a turn", json!({"isFailing": true}), Down),
            ("unknown", json!({}), Disconnected),
        ] {
            assert_eq!(observe(&[item(state, fields)]), [expected], "{state}");
        }
    }

    #[test]
    fn a_successor_speaks_for_the_key() {
        let mut items = [stopped("requested"), item("starting", json!({}))];
        assert_eq!(observe(&items), [Down]);

        items.reverse();
        assert_eq!(observe(&items), [Down]);
    }

    #[test]
    fn a_key_that_no_listing_shows_is_ignored() {
        for (api, key, count) in [
            ("v2", "/web/_a", 0),
            ("v3", "/web/_a", 1),
            ("v3", "web//a", 0),
            ("v2", "/web", 0),
        ] {
            let announcer = item("announced", json!({"api": api, "key": key}));
            assert_eq!(observe(&[announcer]).len(), count, "{api} {key}");
        }
    }
}
