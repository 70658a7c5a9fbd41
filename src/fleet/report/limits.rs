//! Truncation of a host's status items to the size limit of a report.

use super::{DETAIL_BYTES_MAX, ITEMS_BYTES_MAX, Item, Items, Level, Notices, to_json};

impl Items {
    /// Truncates each item's text fields to one short line. If the report is still too large, drops
    /// optional details and then whole items, starting with healthy ones.
    pub(crate) fn bound(&mut self) {
        self.bound_with(DETAIL_BYTES_MAX);
    }

    pub(super) fn bound_with(&mut self, detail_bytes_max: usize) {
        let mut size = 0;
        for item in self.lists_mut().into_iter().flatten() {
            item.bound(detail_bytes_max);
            size += measure(item);
        }

        if size > ITEMS_BYTES_MAX {
            self.drop_extras(size - ITEMS_BYTES_MAX);
            self.drop_items();
        }
    }

    /// Tries to shrink the report by `excess` bytes without dropping a whole item. Removes optional
    /// details of hooks, such as older failures and extra warnings.
    fn drop_extras(&mut self, mut excess: usize) {
        let mut shrink = |hook: &mut Item, remove: fn(&mut Item)| {
            if excess > 0 {
                let before = measure(hook);
                remove(hook);
                excess = excess.saturating_sub(before - measure(hook));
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
            shrink(hook, |hook| hook.notices.warnings.truncate(1));
        }
        for hook in &mut hooks {
            shrink(hook, |hook| hook.inputs = None);
        }
        for hook in &mut hooks {
            shrink(hook, |hook| hook.notices = Notices::default());
            shrink(hook, |hook| hook.failure = None);
        }
    }

    fn drop_items(&mut self) {
        let mut room = ITEMS_BYTES_MAX;
        let mut omitted = self.omitted;

        for level in [Level::Problem, Level::Warning, Level::Ok] {
            for list in self.lists_mut() {
                list.retain(|item| {
                    if rank(item) != level {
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
fn rank(item: &Item) -> Level {
    if item.hooks_from.is_some() {
        Level::Problem
    } else if item.announcer.is_some() || item.follower.is_some() || item.progress.is_some() {
        // The rollout coordinator needs announcers and state hooks even when they are healthy.
        item.level.max(Level::Warning)
    } else {
        item.level
    }
}

/// Returns the number of bytes that `item` takes in a JSON list, including its comma.
fn measure(item: &Item) -> usize {
    to_json(item).len() + 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::report::StepFailure;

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
