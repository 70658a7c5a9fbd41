//! Decides whether a removal was deliberate, and when the hook may be retired. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use oxetcd_fleet::history::HistoryEntry;
use oxetcd_fleet::rollout::order::OrderWait;

use crate::hook::status::Condition;

/// All hooks of this host, as far as they bear on a retirement.
#[derive(Default)]
pub(super) struct HostHooks {
    /// Whether the definitions are current. Until then, any hook might take over a file.
    pub(super) is_complete: bool,
    pub(super) hooks: BTreeMap<String, HookFacts>,
    /// The name and the text of each definition that this host cannot use.
    pub(super) unusable: Vec<(String, String)>,
    /// The units of the site's services that stay on this host.
    pub(super) site_units: BTreeSet<String>,
}

pub(super) struct HookFacts {
    pub(super) dests: BTreeSet<PathBuf>,
    /// The hooks that the present version or the last passed version names in `after`, or uses as
    /// backends.
    pub(super) after: Vec<String>,
    pub(super) presence: Presence,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::hook) enum Presence {
    Running,
    /// A new version starts when the running one has ended.
    Switching,
    Leaving,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Blocker {
    #[error("this host has not read its hooks yet")]
    Incomplete,
    #[error("the hook {0} comes first")]
    Busy(String),
    #[error("the hook {0} comes first, and has not passed; repair or remove it")]
    Failed(String),
    #[error("the hook {0} may take over its files, but cannot be used; correct or remove it")]
    Unusable(String),
    /// A member has found a hook on another host that comes first, or an instance that is needed.
    #[error("{}", .0.reason)]
    Fleet(OrderWait),
}

/// Returns whether `last`, the last recorded change of a missing key, has removed the version that
/// was written at the index `modified`. A restored history may end with an earlier removal.
pub(super) fn is_recorded_removal(last: &HistoryEntry, modified: u64) -> bool {
    let is_deliberate = matches!(last.action.as_str(), "apply" | "undo" | "write");
    is_deliberate && last.index > modified
}

impl HostHooks {
    /// Returns why the hook `name` must not be retired yet.
    pub(super) fn find_blocker(
        &self,
        name: &str,
        find_condition: impl Fn(&str) -> Condition,
    ) -> Option<Blocker> {
        let (Some(removed), true) = (self.hooks.get(name), self.is_complete) else {
            return Some(Blocker::Incomplete);
        };

        for (other, text) in &self.unusable {
            let mut dests = removed.dests.iter().filter_map(|dest| dest.to_str());
            if other == name || dests.any(|dest| text.contains(dest)) {
                return Some(Blocker::Unusable(other.clone()));
            }
        }

        for (other, hook) in &self.hooks {
            // Never wait for a predecessor, because its own removals wait for this hook.
            if self.depends_on(name, other) {
                continue;
            }

            let depends = self.depends_on(other, name);
            let inherits =
                hook.presence != Presence::Leaving && !hook.dests.is_disjoint(&removed.dests);
            if !depends && !inherits {
                continue;
            }

            let condition = find_condition(other);
            let has_passed = matches!(condition, Condition::UpToDate | Condition::Partial);
            let is_under_way = matches!(
                condition,
                Condition::Waiting | Condition::Queued | Condition::Running
            );
            if !has_passed && !is_under_way && hook.presence != Presence::Switching {
                return Some(Blocker::Failed(other.clone()));
            }
            if !has_passed || hook.presence != Presence::Running {
                return Some(Blocker::Busy(other.clone()));
            }
        }
        None
    }

    fn depends_on(&self, dependent: &str, name: &str) -> bool {
        let mut found = BTreeSet::new();
        let mut unvisited = vec![dependent];
        while let Some(next) = unvisited.pop() {
            for earlier in self
                .hooks
                .get(next)
                .into_iter()
                .flat_map(|hook| &hook.after)
            {
                if found.insert(earlier.as_str()) {
                    unvisited.push(earlier);
                }
            }
        }
        found.contains(name)
    }
}

#[cfg(test)]
mod tests {
    use super::Condition::{Failing, Queued, RolledBack, UpToDate};
    use super::Presence::{Leaving, Running, Switching};
    use super::*;

    /// Returns a host with the removed hook `tls`, and a hook `site`.
    fn to_host(dest: &str, after: &str, presence: Presence) -> HostHooks {
        let to_facts = |dest: &str, after: &str, presence| HookFacts {
            dests: [dest.into()].into(),
            after: vec![after.to_owned()],
            presence,
        };
        HostHooks {
            is_complete: true,
            hooks: BTreeMap::from([
                ("tls".to_owned(), to_facts("/cert", "ca", Leaving)),
                ("site".to_owned(), to_facts(dest, after, presence)),
            ]),
            unusable: Vec::new(),
            site_units: BTreeSet::new(),
        }
    }

    #[test]
    fn dependents_and_heirs_come_first() {
        let busy = || Some(Blocker::Busy("site".to_owned()));
        let failed = || Some(Blocker::Failed("site".to_owned()));

        for (dest, after, presence, condition, expected) in [
            ("/site", "db", Running, Failing, None),
            ("/site", "tls", Leaving, UpToDate, busy()),
            ("/site", "tls", Leaving, Failing, failed()),
            ("/site", "tls", Switching, UpToDate, busy()),
            ("/site", "tls", Running, Queued, busy()),
            ("/site", "tls", Running, UpToDate, None),
            ("/cert", "db", Running, Queued, busy()),
            ("/cert", "db", Running, RolledBack, failed()),
            ("/cert", "db", Running, UpToDate, None),
            ("/cert", "db", Leaving, Queued, None),
        ] {
            let found = to_host(dest, after, presence).find_blocker("tls", |_| condition);
            assert_eq!(found, expected, "{dest} {after} {condition:?}");
        }
    }

    #[test]
    fn an_unusable_hook_blocks_only_if_it_may_be_the_successor() {
        let mut host = to_host("/site", "db", Running);
        for (name, text, blocks) in [
            ("motd", "dest: /motd", false),
            ("renamed", "dest: /cert", true),
            ("tls", "", true),
        ] {
            host.unusable = vec![(name.to_owned(), text.to_owned())];
            assert_eq!(host.find_blocker("tls", |_| UpToDate).is_some(), blocks);
        }
    }

    #[test]
    fn an_expiry_and_the_removal_of_an_earlier_version_do_not_count() {
        for (action, index, expected) in [
            ("apply", 8, true),
            ("write", 8, true),
            ("expire", 8, false),
            ("apply", 6, false),
        ] {
            let last = HistoryEntry {
                action: action.to_owned(),
                index,
                ..HistoryEntry::default()
            };
            assert_eq!(is_recorded_removal(&last, 7), expected, "{action} {index}");
        }
    }
}
