//! Keeps the store's watched keys equal to those of the hosts' state hooks, so that the history
//! records every write that can alter a host.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::Permission;
use oxetcd_base::api::Api;
use oxetcd_fleet::change_details::{WATCHED_KEY_BYTES_MAX, WATCHED_KEYS_MAX, WatchedKey};
use oxetcd_fleet::report::table::HeardReport;
use oxetcd_fleet::rollout::KeyScope;
use oxetcd_store::{Store, WatchUpdate};

use crate::service::rollouts::rollout_rights::{may_read_value, may_use_below, select_trusted};

/// The time for which a key stays watched after the last report of its hook. A host that is off or
/// restarts still applies the writes of that time when it returns.
const LINGER: Duration = Duration::from_hours(24);

/// The interval between two searches for the keys that no hook watches any more.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The maximum number of keys that one log entry adds, and that it removes.
const UPDATE_KEYS_MAX: usize = 128;

/// The leader's knowledge of the watched keys beyond the store. A new leader begins without any.
#[derive(Default)]
pub(super) struct WatchKeeper {
    last_sweep: Option<Instant>,
    /// The time since which each stored key has had no hook.
    orphans: BTreeMap<(Api, String), Instant>,
}

/// The keys of one host's state hooks, and the identity with which that host reads them.
struct HostScopes<'a> {
    sender: Principal,
    scopes: Vec<&'a KeyScope>,
}

impl WatchKeeper {
    /// Returns the next update of the store's watched keys, if one is due.
    pub(super) fn plan(
        &mut self,
        store: &Store,
        heard: &[HeardReport],
        now: Instant,
    ) -> Option<WatchUpdate> {
        if !store.accepts_watched_keys() {
            return None;
        }

        let unreported = list_unreported_scopes(store, heard);
        let mut hosts = Vec::from_iter(select_trusted(store, heard).map(|(heard, sender)| {
            let hooks = heard.report.items.hooks.iter();
            let scopes = hooks.filter_map(|hook| Some(&hook.progress.as_ref()?.scope));
            HostScopes {
                sender,
                scopes: scopes.collect(),
            }
        }));
        hosts.push(HostScopes {
            sender: Principal::Root,
            scopes: unreported.iter().collect(),
        });

        let is_due = self
            .last_sweep
            .is_none_or(|last| now - last >= SWEEP_INTERVAL);
        if !is_due && !hosts.iter().any(|host| host.may_have_new_key(store)) {
            return None;
        }
        self.last_sweep = Some(now);
        self.compare(store, &select_wanted(store, &hosts), now)
    }

    fn compare(&mut self, store: &Store, wanted: &WantedKeys, now: Instant) -> Option<WatchUpdate> {
        let mut added = Vec::new();
        for ((api, key), &recursive) in wanted {
            if !store.has_watched_key(*api, key, recursive) {
                added.push(WatchedKey {
                    api: *api,
                    key: key.clone(),
                    recursive,
                });
            }
        }

        // The keys of former hooks give way at once if the present ones need their place.
        let is_full = store.list_watched_keys().count() + added.len() > WATCHED_KEYS_MAX;
        let earlier = std::mem::take(&mut self.orphans);
        let mut removed = Vec::new();
        for stored in store.list_watched_keys() {
            let name = (stored.api, stored.key.clone());
            if wanted.contains_key(&name) {
                continue;
            }

            let since = earlier.get(&name).copied().unwrap_or(now);
            self.orphans.insert(name, since);
            if is_full || now - since >= LINGER {
                removed.push(stored);
            }
        }

        added.truncate(UPDATE_KEYS_MAX);
        removed.truncate(UPDATE_KEYS_MAX);
        let is_empty = added.is_empty() && removed.is_empty();
        (!is_empty).then_some(WatchUpdate { removed, added })
    }
}

impl HostScopes<'_> {
    fn list_keys(&self) -> impl Iterator<Item = (&KeyScope, &String)> {
        let scopes = self.scopes.iter();
        scopes.flat_map(|&scope| scope.keys.iter().map(move |key| (scope, key)))
    }

    /// Returns whether the store lacks a key of this host. Most calls check no permission.
    fn may_have_new_key(&self, store: &Store) -> bool {
        self.list_keys().any(|(scope, key)| {
            let lacks = |recursive| !store.has_watched_key(scope.api, key, recursive);
            lacks(scope.recursive) && self.accept(store, scope, key).is_some_and(lacks)
        })
    }

    /// Returns `None` if the host may not read `key`, and otherwise whether it watches the keys below too.
    fn accept(&self, store: &Store, scope: &KeyScope, key: &str) -> Option<bool> {
        if key.len() > WATCHED_KEY_BYTES_MAX {
            return None;
        }

        let (sender, api) = (&self.sender, scope.api);
        if scope.recursive && may_use_below(store, sender, Permission::Read, api, key) {
            return Some(true);
        }
        may_read_value(store, sender, api, key).then_some(false)
    }
}

/// The keys to watch, each with whether that includes the keys below it.
type WantedKeys = BTreeMap<(Api, String), bool>;

/// Selects the keys that the hosts may read, up to the limit. The hosts take turns, so that one
/// with very many keys cannot displace those of the others.
fn select_wanted(store: &Store, hosts: &[HostScopes<'_>]) -> WantedKeys {
    let mut ranked = Vec::new();
    for host in hosts {
        let accepted = host
            .list_keys()
            .filter_map(|(scope, key)| Some((scope.api, key, host.accept(store, scope, key)?)));
        ranked.extend(accepted.enumerate());
    }
    ranked.sort_unstable();

    let mut wanted = WantedKeys::new();
    for (_, (api, key, recursive)) in ranked {
        let name = (api, key.clone());
        if wanted.len() < WATCHED_KEYS_MAX || wanted.contains_key(&name) {
            *wanted.entry(name).or_default() |= recursive;
        }
    }
    wanted
}

/// Lists the keys of the hooks that take turns on hosts without a daemon, which send no report.
/// The steps of these hooks have come from root, or while access control was off.
fn list_unreported_scopes(store: &Store, heard: &[HeardReport]) -> BTreeSet<KeyScope> {
    let reporting = BTreeSet::from_iter(heard.iter().map(|heard| &heard.report.name));

    let mut scopes = BTreeSet::new();
    for (group, rollout) in &store.records().state().rollouts {
        for (host, participant) in &rollout.participants {
            let has_daemon = reporting.contains(host) || store.hosts().get(host).is_some();
            if !has_daemon && participant.hook.trust.is_trusted() {
                scopes.insert(participant.hook.scope(group));
            }
        }
    }
    scopes
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use oxetcd_store::{ClusterTime, HistoryLimits, codec};

    use super::*;

    fn hear(name: &str, keys: &[String]) -> HeardReport {
        let progress = json!({"api": "v2", "keys": keys, "recursive": true});
        let hook =
            json!({"name": "app", "level": "ok", "state": "up to date", "progress": progress});
        let report = json!({"name": name, "role": "worker", "version": "0.9.0", "started": 1, "hooks": [hook]});
        HeardReport {
            report: Arc::new(serde_json::from_value(report).expect("a report")),
            age: Duration::ZERO,
            is_proven: Some(true),
        }
    }

    /// Applies the keeper's updates until it has none, and returns the watched keys.
    fn settle(
        keeper: &mut WatchKeeper,
        store: &mut Store,
        heard: &[HeardReport],
        now: Instant,
    ) -> Vec<String> {
        while let Some(update) = keeper.plan(store, heard, now) {
            let bytes = codec::entry(ClusterTime::ZERO, None, &update.encode());
            let entry = codec::decode_entry(&bytes).expect("an entry");
            store
                .apply_entry(&entry, 1, &mut Vec::new())
                .expect("applied");
        }
        Vec::from_iter(store.list_watched_keys().map(|watched| watched.key))
    }

    #[test]
    fn a_key_is_watched_at_once_and_for_a_day_after_its_hook() {
        let store = &mut Store::new(HistoryLimits::default()).at_latest_version();
        let keeper = &mut WatchKeeper::default();
        let start = Instant::now();
        let after = |hours| start + Duration::from_hours(hours);

        assert!(settle(keeper, store, &[], start).is_empty());
        let heard = [hear("a", &["/app".to_owned()])];
        assert_eq!(settle(keeper, store, &heard, start), ["/app"]);

        for hours in [1, 24] {
            assert_eq!(settle(keeper, store, &[], after(hours)), ["/app"]);
        }
        assert!(settle(keeper, store, &[], after(25)).is_empty());
    }

    #[test]
    fn a_host_with_too_many_keys_does_not_displace_another() {
        let store = &mut Store::new(HistoryLimits::default()).at_latest_version();
        let keeper = &mut WatchKeeper::default();
        let now = Instant::now();

        let many = Vec::from_iter((0..5000).map(|number| format!("/a/{number}")));
        let mut heard = vec![hear("a", &many)];
        assert_eq!(settle(keeper, store, &heard, now).len(), 4096);

        heard.push(hear("b", &["/z".to_owned()]));
        let watched = settle(keeper, store, &heard, now);
        assert_eq!((watched.len(), watched[4095].as_str()), (4096, "/z"));
    }
}
