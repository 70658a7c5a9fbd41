//! Keeps a balancer's instances listed while they announce themselves in a rebuilt cluster.
//!
//! The workers regain their rights with the first apply, and their announcers return one by one.
//! Without a grace period, the first instance would get all requests.

use std::time::{Duration, Instant};

use crate::agent::hook::reconcile::storage::site::BackendLists;

/// The time that instances get to return. systemd restarts a refused announcer every 5 s.
const GRACE: Duration = Duration::from_secs(30);

/// The instances of the former cluster that the new one has never had.
pub(super) struct AwaitedInstances {
    lists: BackendLists,
    pub(super) deadline: Instant,
}

impl AwaitedInstances {
    pub(super) fn new(lists: BackendLists, now: Instant) -> Self {
        Self {
            lists,
            deadline: now + GRACE,
        }
    }

    /// Adds the instances that are still awaited to `announced`. Returns whether there are any.
    pub(super) fn add_to(&mut self, announced: &mut BackendLists, now: Instant) -> bool {
        // Forget an instance that has returned, so that its next withdrawal takes effect.
        self.lists.retain(|service, awaited| {
            if let Some(returned) = announced.get(service) {
                awaited.retain(|host, _| !returned.contains_key(host));
            }
            now < self.deadline && !awaited.is_empty()
        });

        for (service, awaited) in &self.lists {
            announced
                .entry(service.clone())
                .or_default()
                .extend(awaited.clone());
        }
        !self.lists.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to_lists(hosts: &str) -> BackendLists {
        let list = hosts
            .chars()
            .map(|host| (host.to_string(), format!("{host}:1")));
        BackendLists::from([(String::from("shop"), list.collect())])
    }

    #[test]
    fn an_instance_is_kept_until_it_has_returned_or_the_time_is_over() {
        let start = Instant::now();
        let mut awaited = AwaitedInstances::new(to_lists("abc"), start);

        for (seconds, announced, listed) in [
            (0, "a", "abc"),
            (5, "ab", "abc"),
            (6, "b", "bc"),
            (30, "b", "b"),
        ] {
            let mut lists = to_lists(announced);
            let is_waiting = awaited.add_to(&mut lists, start + Duration::from_secs(seconds));
            assert_eq!(lists, to_lists(listed));
            assert_eq!(is_waiting, seconds < 30);
        }
    }
}
