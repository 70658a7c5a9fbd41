//! Determines from a host's report which of its followers run, which are away, and which are gone.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::access::{Principal, site_layout as layout};
use oxetcd_fleet::report::{DEAD, FollowerFacts, Item, NOT_RUNNING, Report, UNKNOWN};
use oxetcd_fleet::rollout::KeyScope;
use oxetcd_fleet::rollout::state::{FleetState, FollowerPresence, FollowerRecord};
use oxetcd_rollout::coordinator::ObservedFollower;
use oxetcd_store::Store;

use super::{Follower, list_followers};

/// The maximum number of one service's instances that are taken from a follower's list. The limit
/// keeps most turns of a large service from rewriting the records of all its followers.
const CONFIRMED_MAX: usize = 32;

/// The inputs for observing the followers of all hosts at one moment.
pub(in crate::service) struct FollowerSurvey<'a> {
    store: &'a Store,
    state: &'a FleetState,
    directories: BTreeSet<&'a str>,
    /// The announced keys of the `directories` that have been read so far.
    listings: BTreeMap<&'a str, Vec<String>>,
}

impl<'a> FollowerSurvey<'a> {
    pub(in crate::service) fn new(store: &'a Store, state: &'a FleetState) -> Self {
        Self {
            store,
            state,
            directories: state.list_service_directories(),
            listings: BTreeMap::new(),
        }
    }

    /// Returns the followers of the host that sent `report`, by the names of their hooks.
    pub(in crate::service) fn observe(
        &mut self,
        sender: &Principal,
        report: &Report,
    ) -> BTreeMap<String, ObservedFollower> {
        let known = self
            .state
            .hosts
            .get(&report.name)
            .map(|host| &host.followers);
        let mut observed = BTreeMap::new();

        let watches_service = |facts: &FollowerFacts| {
            self.directories
                .iter()
                .any(|directory| may_overlap(facts, directory))
        };
        let candidates = list_followers(self.store, sender, report, watches_service);
        for follower in candidates
            .into_iter()
            .filter(|follower| follower.is_running)
        {
            let listed = self.list_confirmed(&follower);
            let earlier = known.and_then(|known| known.get(&follower.name.hook));
            if listed.is_none() && earlier.is_none() {
                continue;
            }

            let skipped = self.list_skipped(&follower, earlier);
            let record = FollowerRecord {
                scope: KeyScope {
                    api: follower.facts.api,
                    keys: follower.facts.keys,
                    recursive: follower.facts.recursive,
                },
                daemon_started: report.started,
                is_standalone: follower.facts.is_standalone,
                presence: FollowerPresence::Running,
                listed: listed.unwrap_or_default(),
                skipped,
            };
            observed.insert(follower.name.hook, ObservedFollower::Running(record));
        }

        for (hook, record) in known.into_iter().flatten() {
            if is_away(report, hook, record) {
                observed.insert(hook.clone(), ObservedFollower::Away);
            }
        }
        observed
    }

    /// Lists the current announcements that `follower` has applied. Returns `None` if it watches no
    /// announcement.
    fn list_confirmed(&mut self, follower: &Follower) -> Option<BTreeSet<String>> {
        let store = self.store;
        let facts = &follower.facts;

        let mut confirmed: Option<BTreeSet<String>> = None;
        for &directory in &self.directories {
            if !may_overlap(facts, directory) {
                continue;
            }

            let announced = self
                .listings
                .entry(directory)
                .or_insert_with(|| store.list_announced(directory));
            let followed = announced
                .iter()
                .filter_map(|key| Some((key, find_creation(store, follower, key)?)));
            for (key, created) in followed.take(CONFIRMED_MAX) {
                let listed = confirmed.get_or_insert_default();
                if created <= facts.applied && !facts.skips(key) {
                    listed.insert(key.clone());
                }
            }
        }
        confirmed
    }

    /// Lists the instances that `follower` skips. Call this after `list_confirmed`, which reads the
    /// announcements.
    fn list_skipped(
        &self,
        follower: &Follower,
        earlier: Option<&FollowerRecord>,
    ) -> BTreeSet<String> {
        let facts = &follower.facts;
        let mut skipped = BTreeSet::new();
        if !facts.skipped.is_empty() {
            for key in self.listings.values().flatten() {
                if facts.skips(key) && find_creation(self.store, follower, key).is_some() {
                    skipped.insert(key.clone());
                }
            }
        }

        // Keep an instance through its restart, until the follower has judged its new announcement.
        // The report that the instance is healthy can arrive before the follower's report.
        for key in earlier.into_iter().flat_map(|record| &record.skipped) {
            let is_undecided = match find_creation(self.store, follower, key) {
                Some(created) => created > facts.applied,
                None => self
                    .state
                    .hosts
                    .values()
                    .any(|host| host.instances.contains_key(key)),
            };
            if is_undecided {
                skipped.insert(key.clone());
            }
        }
        skipped
    }
}

/// Returns the index at which the normalized `key` was announced, if `follower` watches it.
fn find_creation(store: &Store, follower: &Follower, key: &str) -> Option<u64> {
    let api = follower.facts.api;

    // A v3 key may lack the leading slash.
    [format!("/{key}"), key.to_owned()]
        .iter()
        .filter(|key| follower.follows(store, api, key))
        .find_map(|key| store.find_announcement_index(api, key))
}

/// Returns whether the remembered follower `hook` is away: `report` shows neither that it runs, nor
/// that it was removed or has opted out.
pub(super) fn is_away(report: &Report, hook: &str, record: &FollowerRecord) -> bool {
    let hooks = &report.items.hooks;
    let Some(item) = hooks.iter().find(|item| item.name == hook) else {
        // A daemon loses the status of a stopped hook when it restarts, and after an hour. So a
        // missing status shows a removal only if the hook's own service has left it out.
        let was_dropped_while_running =
            record.presence == FollowerPresence::Running && record.daemon_started == report.started;
        let is_service_running = !record.is_standalone && hooks.iter().any(is_running);
        let is_removed = was_dropped_while_running || is_service_running;
        return !is_removed || report.items.omitted > 0;
    };

    if item.follower.is_some() {
        return !is_running(item);
    }

    // A hook that is stopped, or whose file is invalid, reports its progress but no follower. A
    // removed hook reports neither.
    let is_of_site = item
        .source
        .as_deref()
        .and_then(layout::parse_hook_key)
        .is_some();
    item.progress.as_ref().is_some_and(|progress| {
        let may_be_follower = is_of_site || !progress.has_rollout;
        may_be_follower && (progress.inability.is_some() || !is_running(item))
    })
}

pub(super) fn is_running(hook: &Item) -> bool {
    !matches!(hook.state.as_str(), DEAD | NOT_RUNNING | UNKNOWN)
}

/// Returns false if the hook certainly watches no key below the normalized `directory`.
fn may_overlap(facts: &FollowerFacts, directory: &str) -> bool {
    let mut keys = facts.keys.iter().map(|key| key.trim_start_matches('/'));
    keys.any(|key| key.starts_with(directory) || directory.starts_with(key))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use oxetcd_fleet::rollout::state::FollowerPresence::{Awaited, Running};

    use super::*;

    fn judge(hooks: &Value, started: i64, presence: FollowerPresence, omitted: usize) -> bool {
        let report = json!({
            "name": "lb", "role": "worker", "version": "0.9.0", "started": started,
            "hooks": hooks, "omitted": omitted,
        });
        let record = FollowerRecord {
            daemon_started: 1,
            presence,
            ..FollowerRecord::default()
        };
        is_away(
            &serde_json::from_value(report).expect("a report"),
            "nginx",
            &record,
        )
    }

    #[test]
    fn a_stopped_follower_is_away_but_a_removed_or_opted_out_one_is_not() {
        for (state, mut hook, expected) in [
            ("up to date", json!({"follower": {}, "progress": {}}), false),
            ("dead", json!({"follower": {}, "progress": {}}), true),
            ("unknown", json!({"follower": {}, "progress": {}}), true),
            ("unknown", json!({"progress": {}}), true),
            (
                "not running",
                json!({"progress": {"inability": "not running"}}),
                true,
            ),
            (
                "failing",
                json!({"progress": {"inability": "invalid file"}}),
                true,
            ),
            ("not running", json!({}), false),
            ("up to date", json!({"progress": {}}), false),
            (
                "not running",
                json!({"progress": {"hasRollout": true}}),
                false,
            ),
        ] {
            hook["name"] = json!("nginx");
            hook["state"] = json!(state);
            hook["level"] = json!("ok");
            assert_eq!(judge(&json!([hook]), 1, Running, 0), expected, "{hook}");
        }
    }

    #[test]
    fn a_missing_status_is_a_removal_only_if_the_hook_service_has_left_it_out() {
        let none = json!([]);
        let other = json!([{"name": "motd", "state": "up to date", "level": "ok"}]);

        assert!(!judge(&none, 1, Running, 0), "the last hook was removed");
        assert!(
            !judge(&other, 2, Awaited, 0),
            "the service is back without it"
        );
        assert!(judge(&none, 2, Running, 0), "the daemon has restarted");
        assert!(judge(&none, 1, Awaited, 0), "the status has expired");
        assert!(judge(&other, 1, Running, 1), "the status does not fit");
    }

    #[test]
    fn another_hook_says_nothing_about_a_standalone_follower() {
        let record = FollowerRecord {
            daemon_started: 1,
            is_standalone: true,
            presence: Awaited,
            ..FollowerRecord::default()
        };

        for (name, state, expected) in [
            ("motd", "up to date", true),
            ("nginx", "not running", false),
        ] {
            let report = json!({
                "name": "lb", "role": "worker", "version": "0.9.0", "started": 2,
                "hooks": [{"name": name, "state": state, "level": "ok"}],
            });
            let report: Report = serde_json::from_value(report).expect("a report");
            assert_eq!(is_away(&report, "nginx", &record), expected, "{name}");
        }
    }
}
