//! Truncation of a host's status items to the size limit of a report.

use std::cmp::Reverse;

use super::{DETAIL_BYTES_MAX, HOLDING, ITEMS_BYTES_MAX, Item, Items, Level, Notices, to_json};

/// The maximum total size of the hooks' last failures. They have their own limit, so that one fault
/// in all hooks of a fleet cannot fill the members' tables with output.
const FAILURES_BYTES_MAX: usize = 32 << 10;

/// The order in which items get room in a report that is too large.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Priority {
    /// The items that a drain or a reboot of this host waits for, and the source of its hooks.
    Essential,
    Of(Level),
}

impl Items {
    /// Truncates each item's text fields to one short line. If the report is still too large, drops
    /// optional details and then whole items, starting with healthy ones.
    pub fn bound(&mut self) {
        self.bound_with(DETAIL_BYTES_MAX);
    }

    pub(super) fn bound_with(&mut self, detail_bytes_max: usize) {
        for item in self.lists_mut().into_iter().flatten() {
            item.bound(detail_bytes_max);
        }
        self.drop_earlier_failures();
        self.shrink_to(ITEMS_BYTES_MAX);
    }

    /// Drops optional details, and then whole items, until the rest fits into `bytes_max`.
    pub fn shrink_to(&mut self, bytes_max: usize) {
        let items = self.lists_mut().into_iter().flatten();
        let size: usize = items.map(|item| measure(item)).sum();

        // Drop the lists of names as a whole, because a shortened list would rule out existing hooks.
        if size + to_json(&self.hook_names).len() > bytes_max {
            self.hook_names.clear();
        }
        if size > bytes_max {
            self.drop_extras(size - bytes_max);
            self.drop_items(bytes_max);
        }
    }

    /// Lists the state hooks whose template settings may have been dropped.
    pub fn list_lacking_inputs(&self) -> impl Iterator<Item = &Item> {
        self.hooks.iter().filter(|hook| {
            let may_have_templates = hook.lacks_inputs || !hook.source_keys.is_empty();
            hook.progress.is_some() && hook.inputs.is_none() && may_have_templates
        })
    }

    fn drop_earlier_failures(&mut self) {
        let mut failures = Vec::from_iter(self.hooks.iter_mut().map(|hook| &mut hook.failure));
        failures.retain(|failure| failure.is_some());
        failures.sort_by_key(|failure| Reverse(failure.as_ref().map(|failure| failure.time)));

        let mut size = 0;
        for failure in failures {
            size += to_json(failure).len();
            if size > FAILURES_BYTES_MAX {
                *failure = None;
            }
        }
    }

    /// Tries to shrink the report by `excess` bytes without dropping a whole item. Removes optional
    /// details of hooks, such as older failures and extra warnings.
    fn drop_extras(&mut self, mut excess: usize) {
        let mut shrink = |hook: &mut Item, remove: fn(&mut Item)| {
            if excess > 0 {
                let before = measure(hook);
                remove(hook);
                excess = excess.saturating_sub(before.saturating_sub(measure(hook)));
            }
        };

        // Drop the older failures first, because a client that is waiting for a change still needs
        // the latest failure.
        let mut hooks = Vec::from_iter(&mut self.hooks);
        hooks.sort_by_key(|hook| hook.failure.as_ref().map(|failure| failure.time));
        let earlier_count = hooks.len().saturating_sub(1);

        for hook in &mut hooks[..earlier_count] {
            shrink(hook, |hook| hook.failure = None);
        }
        for hook in &mut hooks {
            shrink(hook, |hook| hook.activity = None);
            shrink(hook, Item::drop_runs);
            shrink(hook, |hook| hook.notices.warnings.truncate(1));
            shrink(hook, |hook| hook.removed_hooks.truncate(1));
        }
        for hook in &mut hooks {
            shrink(hook, |hook| {
                hook.lacks_inputs |= hook.inputs.take().is_some()
            });
        }
        for hook in &mut hooks {
            shrink(hook, |hook| hook.notices = Notices::default());
            shrink(hook, |hook| hook.removed_hooks.clear());
            shrink(hook, |hook| hook.failure = None);
        }
    }

    fn drop_items(&mut self, mut room: usize) {
        let mut omitted = self.omitted;

        let levels = [Level::Problem, Level::Warning, Level::Ok].map(Priority::Of);
        for priority in [Priority::Essential].into_iter().chain(levels) {
            for list in self.lists_mut() {
                list.retain(|item| {
                    if rank(item) != priority {
                        return true;
                    }
                    let left = room.checked_sub(measure(item));
                    room = left.unwrap_or(0);
                    omitted = omitted.saturating_add(usize::from(left.is_none()));
                    left.is_some()
                });
            }
        }
        self.omitted = omitted;
    }
}

/// Returns an item's priority. When a report is too large, the items with the lowest priority are
/// dropped first.
fn rank(item: &Item) -> Priority {
    if item.hooks_from.is_some() || item.announcer.is_some() || item.state == HOLDING {
        Priority::Essential
    } else if item.follower.is_some() || item.progress.is_some() || item.events.is_some() {
        // The rollout coordinator and the waits need these hooks even when they are healthy.
        Priority::Of(item.level.max(Level::Warning))
    } else {
        Priority::Of(item.level)
    }
}

/// Returns the number of bytes that `item` takes in a JSON list, including its comma.
fn measure(item: &Item) -> usize {
    to_json(item).len() + 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::StepFailure;

    #[test]
    fn the_earliest_failures_give_way_and_no_hook_does() {
        let hooks = (0..10).rev().map(|time| {
            let mut failure = StepFailure {
                time,
                ..StepFailure::default()
            };
            failure.output.text = "x".repeat(10_000);
            failure.output.journal = "y".repeat(10_000);

            let mut hook = Item::new(time.to_string(), "up to date", Level::Ok);
            hook.failure = Some(failure);
            hook
        });
        let mut items = Items {
            hooks: hooks.collect(),
            ..Items::default()
        };
        items.bound();

        // Each failure is cut to 6 KiB, so five fit into 32 KiB.
        let kept = items
            .hooks
            .iter()
            .filter_map(|hook| Some(hook.failure.as_ref()?.time));
        assert_eq!(Vec::from_iter(kept), [9, 8, 7, 6, 5]);
        assert_eq!((items.hooks.len(), items.omitted), (10, 0));
    }
}
