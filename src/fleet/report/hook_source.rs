//! Builds the report item for a host's `hooks-from` setting, which loads hook definitions from
//! keys. The item tells operators whether loading works, and which hooks were rejected.

use std::cmp::Reverse;

use super::{DETAIL_BYTES_MAX, Item, Level, UP_TO_DATE, clean};
use crate::fleet::hook_keys::{HookSource, RejectedHook, Rejection, SOURCE_NAME};

/// The status that a host reports for `hooks-from` when it can read the hook definitions, but has
/// rejected some of them.
const INCOMPLETE: &str = "incomplete";

/// The maximum number of rejected hook definitions that a host lists in its report.
const REJECTED_MAX: usize = 16;

/// The maximum length of a key or prefix in a report. It is large enough for any v2 key, because a
/// truncated key could not be matched to the change that wrote it.
pub(super) const KEY_BYTES_MAX: usize = 4096;

impl HookSource {
    /// Builds the report item that shows whether this host can load its hook definitions from keys
    /// (`hooks-from`).
    pub(crate) fn into_item(self) -> Item {
        let worst = self.rejected.iter().map(RejectedHook::level).max();
        let (state, level) = match worst {
            _ if self.fault.is_some() => ("failing", Level::Problem),
            Some(level) => (INCOMPLETE, level),
            None if self.index == 0 => ("starting", Level::Ok),
            None => (UP_TO_DATE, Level::Ok),
        };

        let rejections = self.list_rejections().map(|(_, text)| text);
        let details = Vec::from_iter(self.fault.iter().cloned().chain(rejections));
        let labels = Vec::from_iter(self.prefixes.iter().map(|prefix| self.api.label(prefix)));

        let mut item = Item::new(SOURCE_NAME, state, level)
            .with_key(labels.join(","))
            .with_detail(details.join("; "));
        item.hooks_from = Some(self);
        item
    }

    fn list_rejections(&self) -> impl Iterator<Item = (Level, String)> {
        self.rejected.iter().map(|hook| {
            let text = format!("{}: {}", self.api.label(&hook.key), hook.explain());
            (hook.level(), text)
        })
    }

    /// Truncates the strings and the list of rejected hooks to their size limits. Keeps the most
    /// severe and most recent rejections, because the leader needs them to tell whether a key
    /// change has failed.
    pub(super) fn bound(&mut self) {
        self.rejected
            .sort_by_key(|hook| Reverse((hook.level(), hook.index)));
        self.rejected.truncate(REJECTED_MAX);

        for hook in &mut self.rejected {
            clean(&mut hook.key, KEY_BYTES_MAX);
            clean(&mut hook.reason, DETAIL_BYTES_MAX);
        }
        for prefix in &mut self.prefixes {
            clean(prefix, KEY_BYTES_MAX);
        }
        if let Some(fault) = &mut self.fault {
            clean(fault, DETAIL_BYTES_MAX);
        }
    }
}

impl Item {
    /// Describes the faults of an unhealthy item in a host's report, such as a hook or a service.
    pub(super) fn list_faults(&self) -> Vec<(Level, String)> {
        match &self.hooks_from {
            // This item is about loading hooks from keys. Each rejected hook is a separate fault.
            Some(source) if self.state == INCOMPLETE => source.list_rejections().collect(),
            Some(_) | None => vec![(self.level, format!("{}: {}", self.name, self.describe()))],
        }
    }
}

impl RejectedHook {
    fn level(&self) -> Level {
        match self.kind {
            Rejection::Shadowed => Level::Warning,
            Rejection::Invalid | Rejection::Duplicate | Rejection::Refused => Level::Problem,
        }
    }
}
