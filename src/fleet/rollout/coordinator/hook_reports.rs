//! The state hooks in the reports of the hosts.

use std::collections::BTreeMap;

use crate::fleet::hook_source::HookSource;
use crate::fleet::rollout::{Group, HookProgress};

/// The state hooks in the last report of each host.
#[derive(Clone, Debug, Default)]
pub(crate) struct HookReports {
    pub(crate) hosts: BTreeMap<String, ReportedHooks>,
    /// Whether reports may be missing, or seem old, only because this member has not been listening for long enough.
    pub(crate) is_incomplete: bool,
}

/// The state hooks in one report.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReportedHooks {
    pub(crate) is_silent: bool,
    pub(crate) hooks: BTreeMap<Group, ReportedHook>,
    /// The state of the host's `hooks-from`.
    pub(crate) source: Option<HookSource>,
    /// Whether the host has proven its name and may read those prefixes. Only then can a rejected hook cause an undo.
    pub(crate) is_source_trusted: bool,
    /// The key that holds each hook, by the hook's name. Local hooks are missing.
    pub(crate) hook_keys: BTreeMap<String, String>,
}

/// One state hook in a report.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReportedHook {
    pub(crate) progress: HookProgress,
    /// Whether its host has proven its name and may read its keys. Only then can its failure cause an undo.
    pub(crate) is_trusted: bool,
}
