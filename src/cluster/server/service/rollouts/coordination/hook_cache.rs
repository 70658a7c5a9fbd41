//! Caches the hook statuses that are extracted from host reports, so that a decision of the leader
//! reads only the reports that have changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use oxetcd_base::access::Principal;
use oxetcd_fleet::report::Report;
use oxetcd_fleet::report::table::HeardReport;
use oxetcd_lifecycle::membership::reports::Reports;
use oxetcd_rollout::coordinator::{HookReports, ReportedHooks};
use oxetcd_store::Store;

use crate::service::rollouts::observations::{is_judged_silent, observe_host_hooks};
use crate::service::rollouts::rollout_rights::identify_sender;

/// A cache of the result of `observe_hooks`, by host.
#[derive(Default)]
pub(super) struct HookCache {
    hooks: HookReports,
    /// The report and the sender from which each host's entry in `hooks` was built.
    origins: BTreeMap<String, (Arc<Report>, Option<Principal>)>,
    /// The access hash and the last change of keys, on which the trust in every host depends.
    rights: (u64, u64),
}

impl HookCache {
    /// Returns the state hooks that the hosts currently report.
    pub(super) fn observe(&mut self, store: &Store, reports: &Reports) -> &HookReports {
        let heard = reports.list_heard();
        let cluster = reports.find_cluster_id();
        self.refresh(store, &heard, |host| {
            observe_host_hooks(store, host, cluster.as_deref())
        });

        for host in &heard {
            if let Some(observed) = self.hooks.hosts.get_mut(&host.report.name) {
                observed.is_silent = is_judged_silent(host, reports);
            }
        }
        self.hooks.is_incomplete = reports.may_lack_hosts(store);
        self.hooks.sites = store.list_placements();
        &self.hooks
    }

    /// Makes the cache hold the hosts in `heard`, and calls `read` for those whose entry is outdated.
    fn refresh(
        &mut self,
        store: &Store,
        heard: &[HeardReport],
        mut read: impl FnMut(&HeardReport) -> ReportedHooks,
    ) {
        let rights = (store.access_hash(), store.last_key_change_id());
        if std::mem::replace(&mut self.rights, rights) != rights {
            self.origins.clear();
        }

        for host in heard {
            let name = &host.report.name;
            let sender = identify_sender(store, host);
            let is_current = self.origins.get(name).is_some_and(|(report, known)| {
                Arc::ptr_eq(report, &host.report) && *known == sender
            });
            if !is_current {
                self.hooks.hosts.insert(name.clone(), read(host));
                self.origins
                    .insert(name.clone(), (Arc::clone(&host.report), sender));
            }
        }

        if self.hooks.hosts.len() > heard.len() {
            let is_heard = |name: &String| heard.iter().any(|host| host.report.name == *name);
            self.hooks.hosts.retain(|name, _| is_heard(name));
            self.origins.retain(|name, _| is_heard(name));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use oxetcd_store::HistoryLimits;

    use super::*;

    fn hear(name: &str) -> HeardReport {
        let report = json!({"name": name, "role": "worker", "version": "0.9.0", "started": 1});
        HeardReport {
            report: Arc::new(serde_json::from_value(report).expect("a report")),
            age: Duration::ZERO,
            is_proven: Some(true),
        }
    }

    /// Returns the names of the hosts whose reports the cache reads.
    fn list_read(cache: &mut HookCache, heard: &[HeardReport]) -> Vec<String> {
        let mut names = Vec::new();
        cache.refresh(&Store::new(HistoryLimits::default()), heard, |host| {
            names.push(host.report.name.clone());
            ReportedHooks::default()
        });
        names
    }

    #[test]
    fn a_report_is_read_again_only_if_it_or_the_rights_have_changed() {
        let mut cache = HookCache::default();
        let mut heard = Vec::from(["a", "b", "c"].map(hear));
        assert_eq!(list_read(&mut cache, &heard), ["a", "b", "c"]);
        assert!(list_read(&mut cache, &heard).is_empty());

        heard[1] = hear("b");
        heard[2] = hear("d");
        assert_eq!(list_read(&mut cache, &heard), ["b", "d"]);
        assert_eq!(Vec::from_iter(cache.hooks.hosts.keys()), ["a", "b", "d"]);

        cache.rights.0 ^= 1;
        assert_eq!(list_read(&mut cache, &heard), ["a", "b", "d"]);
    }
}
