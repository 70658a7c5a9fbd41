//! The status of state hooks, as extracted from the hosts' reports.

use std::collections::BTreeMap;

use crate::api::Api;
use crate::fleet::hook_source::HookSource;
use crate::fleet::rollout::{Group, HookProgress};

/// The state hooks in the last report of each host.
#[derive(Clone, Debug, Default)]
pub(crate) struct HookReports {
    pub(crate) hosts: BTreeMap<String, ReportedHooks>,
    /// Whether this member has only just begun to collect reports. If so, a missing or stale report
    /// does not mean that the host is down.
    pub(crate) is_incomplete: bool,
}

/// The status of the state hooks in one host's report.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReportedHooks {
    pub(crate) is_silent: bool,
    /// Whether statuses did not fit into the report. If so, a missing hook may still exist.
    pub(crate) has_omissions: bool,
    /// The prefixes outside of which the omitted hooks cannot read, or `None` if no limit is known.
    pub(crate) readable_prefixes: Option<Vec<(Api, String)>>,
    pub(crate) hooks: BTreeMap<Group, ReportedHook>,
    /// The status of the host's `hooks-from` source, which loads hook definitions from keys.
    pub(crate) source: Option<HookSource>,
    /// Whether the host is authenticated and may read its `hooks-from` prefixes. Only then can its
    /// rejection of a hook definition trigger an automatic undo.
    pub(crate) is_source_trusted: bool,
    /// The key that stores each hook's definition, by hook name. Hooks defined in local files have no entry.
    pub(crate) hook_keys: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ReportedHook {
    pub(crate) progress: HookProgress,
    /// Whether the host is authenticated and may read the hook's keys. Only then can the hook's failure cause an undo.
    pub(crate) is_trusted: bool,
}
