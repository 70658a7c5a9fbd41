//! Accounts for the hooks that did not fit into a host's report.
//!
//! Such hooks may watch any key. So they are tracked together, as one hook that every change
//! concerns and that cannot confirm any.

use super::hooks::FleetHooks;
use crate::api::Api;
use crate::fleet::rollout::progress::UNREPORTED;
use crate::fleet::rollout::state::ChangeRecord;
use crate::fleet::rollout::{Cause, Group, HookResult};

impl<'a> FleetHooks<'a> {
    /// Returns whether a host that a change would wait for may have hooks that are not known.
    pub(crate) fn has_unreported(self) -> bool {
        self.list_incomplete_hosts().next().is_some()
    }

    /// Returns a result for each host with unreported hooks.
    pub(crate) fn rate_unreported(self, api: Api) -> Vec<HookResult> {
        let group = to_group(api);
        self.list_incomplete_hosts()
            .map(|host| self.find(&group, host).rate(0))
            .collect()
    }

    /// Makes `record` wait for exactly those hosts whose reports are incomplete now.
    pub(super) fn cover_unreported(self, record: &mut ChangeRecord, api: Api) {
        let group = to_group(api);
        record.covered.retain(|covered| covered.group != group);
        for host in self.list_incomplete_hosts() {
            record.cover(&group, host);
        }
    }

    fn list_incomplete_hosts(self) -> impl Iterator<Item = &'a String> {
        let incomplete = self.reports.hosts.iter().filter(move |(host, report)| {
            report.has_omissions
                && !report.is_silent
                && !self.state.has_drain(host, Cause::Operator)
        });
        incomplete.map(|(host, _)| host)
    }
}

pub(super) fn covers_unreported(record: &ChangeRecord) -> bool {
    record
        .covered
        .iter()
        .any(|covered| covered.group.hook == UNREPORTED)
}

fn to_group(api: Api) -> Group {
    Group {
        api,
        key: "/".to_owned(),
        hook: UNREPORTED.to_owned(),
    }
}
