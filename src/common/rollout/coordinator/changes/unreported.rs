//! Accounts for the hooks that did not fit into a host's report.
//!
//! Such hooks may watch any key that their host may read. So they are tracked together, as one hook
//! that cannot confirm any change of those keys.

use oxetcd_base::api::Api;
use oxetcd_fleet::rollout::history::KeyChange;
use oxetcd_fleet::rollout::progress::UNREPORTED;
use oxetcd_fleet::rollout::state::ChangeRecord;
use oxetcd_fleet::rollout::{Cause, Group, HookResult};

use super::hooks::FleetHooks;
use crate::coordinator::ReportedHooks;

impl<'a> FleetHooks<'a> {
    /// Returns whether a host that a change would wait for may have hooks that are not known.
    pub(super) fn has_unreported(self) -> bool {
        self.list_incomplete_hosts().next().is_some()
    }

    /// Returns whether an unreported hook may watch `key`, or a key below it.
    pub fn has_unreported_reader(self, api: Api, key: &str) -> bool {
        self.list_incomplete_hosts()
            .any(|(_, report)| may_read(report, api, key))
    }

    /// Returns a result for each host whose unreported hooks may watch a key below `prefixes`.
    pub(super) fn rate_unreported(self, api: Api, prefixes: &[String]) -> Vec<HookResult> {
        let group = Group::new(api, "/", UNREPORTED);
        self.list_incomplete_hosts()
            .filter(|(_, report)| prefixes.iter().any(|prefix| may_read(report, api, prefix)))
            .map(|(host, _)| self.find(&group, host).rate(0))
            .collect()
    }

    /// Makes `record` wait for exactly those readers of `change` whose reports are incomplete now.
    pub(super) fn cover_unreported(self, record: &mut ChangeRecord, change: &KeyChange) {
        // The keys are unknown once the history has dropped the change.
        if change.keys.is_empty() {
            return;
        }

        let group = Group::new(change.api, "/", UNREPORTED);
        record.covered.retain(|covered| covered.group != group);
        for (host, report) in self.list_incomplete_hosts() {
            let mut keys = change.keys.keys();
            if keys.any(|key| may_read(report, change.api, key)) {
                record.cover(&group, host);
            }
        }
    }

    fn list_incomplete_hosts(self) -> impl Iterator<Item = (&'a String, &'a ReportedHooks)> {
        self.reports.hosts.iter().filter(move |(host, report)| {
            report.has_omissions
                && !report.is_silent
                && !self.state.has_drain(host, Cause::Operator)
        })
    }
}

/// Returns false if the omitted hooks of `report` can read neither `key` nor any key below it.
fn may_read(report: &ReportedHooks, api: Api, key: &str) -> bool {
    let Some(prefixes) = &report.readable_prefixes else {
        return true;
    };

    // A hook that watches keys beyond its host's role may have credentials of its own.
    let may_exceed_role = report.hooks.values().any(|hook| !hook.is_trusted);
    may_exceed_role
        || prefixes.iter().any(|(keyspace, prefix)| {
            *keyspace == api && (key.starts_with(prefix.as_str()) || prefix.starts_with(key))
        })
}

pub(super) fn covers_unreported(record: &ChangeRecord) -> bool {
    record
        .covered
        .iter()
        .any(|covered| covered.group.hook == UNREPORTED)
}
