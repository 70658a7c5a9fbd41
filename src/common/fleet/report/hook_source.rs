//! Builds the report item for a host's `hooks-from` setting, which loads hook definitions from
//! keys. The item tells operators whether loading works, and which hooks were rejected.

use std::cmp::Reverse;

use oxetcd_base::util::escape::escape_controls;

use super::{DETAIL_BYTES_MAX, Item, Level, NAME_BYTES_MAX, UP_TO_DATE, clean, clean_all};
use crate::hook_keys::{HookSource, RejectedHook, Rejection, SOURCE_NAME};
use crate::hook_source::SiteSource;

/// The status that a host reports for `hooks-from` when it can read the hook definitions, but has
/// rejected some of them.
const INCOMPLETE: &str = "incomplete";

/// The maximum number of rejected hook definitions that a host lists in its report.
const REJECTED_MAX: usize = 16;

/// The maximum number of units of retired services in a report.
const RUNNING_UNITS_MAX: usize = 64;

/// The maximum length of a key or prefix in a report. It is large enough for any v2 key, because a
/// truncated key could not be matched to the change that wrote it.
pub(super) const KEY_BYTES_MAX: usize = 4096;

/// The maximum size of the diff of refused files, and the end of a diff that was longer.
const DIFF_BYTES_MAX: usize = 16 << 10;
const DIFF_CUT: &str = "\n...\n";

impl HookSource {
    /// Builds the report item that shows whether this host can load its hook definitions from keys
    /// (`hooks-from`).
    pub fn into_item(self) -> Item {
        let worst = self.rejected.iter().map(RejectedHook::level).max();
        let site = self.site.as_ref();
        let site_fault = site.and_then(|site| site.fault.as_ref());
        let is_starting = match site {
            Some(site) => site.index == 0 || self.index == 0 && !self.prefixes.is_empty(),
            None => self.index == 0,
        };
        let (state, level) = match worst {
            _ if self.fault.is_some() || site_fault.is_some() => ("failing", Level::Problem),
            Some(level) => (INCOMPLETE, level),
            None if is_starting => ("starting", Level::Ok),
            None => (UP_TO_DATE, Level::Ok),
        };

        let rejections = self.list_rejections().map(|(_, text)| text);
        let mut details = Vec::from_iter(
            self.fault
                .iter()
                .chain(site_fault)
                .cloned()
                .chain(rejections),
        );
        details.dedup();
        let mut labels = Vec::from_iter(self.prefixes.iter().map(|prefix| self.api.label(prefix)));
        labels.extend(site.map(|site| format!("site {}", site.name)));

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
        clean_all(&mut self.prefixes, KEY_BYTES_MAX);
        clean_all(&mut self.fault, DETAIL_BYTES_MAX);
        self.site.iter_mut().for_each(SiteSource::bound);
    }
}

impl SiteSource {
    fn bound(&mut self) {
        clean(&mut self.name, NAME_BYTES_MAX);
        clean_all(&mut self.fault, DETAIL_BYTES_MAX);

        let units = std::mem::take(&mut self.running_units);
        for (mut service, mut unit) in units.into_iter().take(RUNNING_UNITS_MAX) {
            clean(&mut service, NAME_BYTES_MAX);
            clean(&mut unit, NAME_BYTES_MAX);
            self.running_units.insert(service, unit);
        }
        self.started_by
            .retain(|service| self.running_units.contains_key(service));

        if let Some(diff) = &mut self.refused_diff {
            *diff = escape_controls(diff).into_owned();
            if diff.len() > DIFF_BYTES_MAX {
                diff.truncate(diff.floor_char_boundary(DIFF_BYTES_MAX - DIFF_CUT.len()));
                diff.push_str(DIFF_CUT);
            }
        }
    }
}

impl Item {
    /// Returns the status of the host's site, if this item is that of `hooks-from`.
    pub(super) fn site_mut(&mut self) -> Option<&mut SiteSource> {
        self.hooks_from.as_mut()?.site.as_mut()
    }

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
