//! Collects the statuses that local processes, such as hooks and announcers, push to their daemon.
//! A status expires unless it is pushed again, which reveals a process that has died.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::{DEAD, Item, Items, Level, NAME_BYTES_MAX, NOT_RUNNING, Push, clean};

/// The time for which a process's hooks and services stay in the host's report after the process
/// has exited.
const RETENTION: Duration = Duration::from_secs(3600);

/// The detail of a service that was stopped for good. It stays listed, so that the leader sees why it has ended.
const RETIRED: &str = "retired";

/// The maximum number of tracked processes. At the limit, the process whose status expires first is evicted.
const SOURCES_MAX: usize = 1024;

/// The latest status that each local process has sent to the daemon, with the time at which the
/// status expires.
#[derive(Default)]
pub(super) struct Statuses(BTreeMap<String, (Instant, Items)>);

impl Statuses {
    /// Returns whether the status update `push` has the same items as the previous, unexpired
    /// update from the same process.
    pub(super) fn is_repetition(&self, push: &Push, now: Instant) -> bool {
        let known = self.0.get(&push.source);
        push.ttl > 0 && known.is_some_and(|(expiry, items)| now < *expiry && *items == push.items)
    }

    /// Stores the statuses that a local process has sent, replacing its previous ones. Also removes
    /// the statuses that earlier processes left behind for the same hooks and services.
    pub(super) fn push(&mut self, mut push: Push, now: Instant) {
        clean(&mut push.source, NAME_BYTES_MAX);
        push.items.bound();

        let new = &push.items;
        let has_name = |list: &[Item], old: &Item| list.iter().any(|item| item.name == old.name);
        self.0.remove(&push.source);
        self.0.retain(|_, (expiry, old)| {
            // Drop the statuses that another process pushed for the same hooks, or for removed ones.
            old.hooks
                .retain(|old| !has_name(&new.hooks, old) && !new.rules_out(old));
            old.hook_names
                .retain(|directory, _| !new.hook_names.contains_key(directory));

            // Keep another process's status for the same service until that status expires, because
            // two announcers of one key can run at the same time.
            if *expiry <= now {
                old.services.retain(|old| {
                    let mut announcers = new.services.iter().chain(&new.facts);
                    announcers.all(|announcer| announcer.key != old.key)
                });
                for service in &mut old.services {
                    if push.retired.contains(&service.name) {
                        service.outdate(NOT_RUNNING, Level::Ok);
                        RETIRED.clone_into(&mut service.detail);
                    }
                }
                old.locks.clear();
                old.facts.clear();
                // The omitted hooks of an ended process are still missing, until a successor reports.
                if old.hooks.is_empty() || !new.hooks.is_empty() {
                    old.omitted = 0;
                }
            }
            *old != Items::default() && now < *expiry + RETENTION
        });

        if self.0.len() >= SOURCES_MAX {
            let first = self.0.iter().min_by_key(|(_, (expiry, _))| *expiry);
            if let Some(source) = first.map(|(source, _)| source.clone()) {
                self.0.remove(&source);
            }
        }

        let expiry = now + Duration::from_secs(push.ttl.into());
        self.0.insert(push.source, (expiry, push.items));
    }

    /// Returns the statuses that all local processes have sent, such as those of hooks and
    /// services, sorted by name.
    pub(super) fn collect(&self, now: Instant) -> Items {
        self.collect_parts(now, Items::clone)
    }

    /// Returns the numbers of processes whose statuses have expired, and have left the report. Between
    /// two pushes, [`Self::collect`] gives another result only if one of these numbers has changed.
    pub(super) fn count_outdated(&self, now: Instant) -> [usize; 2] {
        [Duration::ZERO, RETENTION].map(|age| {
            let expiries = self.0.values().map(|(expiry, _)| *expiry);
            expiries.filter(|expiry| now >= *expiry + age).count()
        })
    }

    /// Returns the statuses of everything but hooks.
    pub(super) fn collect_without_hooks(&self, now: Instant) -> Items {
        self.collect_parts(now, Items::without_hooks)
    }

    fn collect_parts(&self, now: Instant, select: fn(&Items) -> Items) -> Items {
        let mut merged = Items::default();
        for (expiry, items) in self.0.values() {
            if now >= *expiry + RETENTION {
                continue;
            }

            let mut items = select(items);
            if now >= *expiry {
                items.locks.clear();
                items.facts.clear();
                // The process has stopped sending its status, so mark its hooks as dead. Skip hooks
                // that last reported "not running", because they stopped cleanly.
                for hook in (items.hooks.iter_mut()).filter(|hook| hook.state != NOT_RUNNING) {
                    hook.outdate(DEAD, Level::Problem);
                }
                for service in &mut items.services {
                    let is_retired = service.state == NOT_RUNNING && service.detail == RETIRED;
                    if !is_retired {
                        service.outdate(NOT_RUNNING, Level::Warning);
                    }
                }
                items.backups.iter_mut().for_each(Item::doubt);
            }

            merged.hook_names.append(&mut items.hook_names);
            merged.omitted = merged.omitted.saturating_add(items.omitted);
            for (list, more) in merged.lists_mut().into_iter().zip(items.lists_mut()) {
                list.append(more);
            }
        }

        for list in merged.lists_mut() {
            list.sort_by(|left, right| left.name.cmp(&right.name));
        }
        merged
    }
}
