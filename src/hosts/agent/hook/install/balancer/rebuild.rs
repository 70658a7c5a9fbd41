//! Keeps a balancer's instances listed while they announce themselves in a rebuilt cluster.
//!
//! The workers regain their rights with the first apply, and their announcers return one by one.
//! Without a grace period, the first instance would get all requests. An instance that stops meanwhile
//! has no announcement to withdraw, so only its closed port shows that.
//!
//! A restored cluster also has the announcements of its backup, whose instances may be long gone.

use std::time::{Duration, Instant};

use futures_util::future::join_all;

use oxetcd_base::cluster::Address;
use oxetcd_system::net::{ConnectError, ConnectOptions, connect_tcp};

use crate::hook::record::site::BackendLists;

/// The time that instances get to return. systemd restarts a refused announcer every 5 s.
const GRACE: Duration = Duration::from_secs(30);

/// The interval at which the ports of the awaited instances are tried. Servers such as MariaDB count
/// each of these connections as an error.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The timeout of such a connection. It is short, because the balancer follows nothing meanwhile.
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);

/// The time within which an announcement from a backup expires. Its TTL is 10 s.
const EXPIRY: Duration = Duration::from_secs(12);

/// The instances in which the former cluster and the new one differ.
pub(super) struct LateInstances {
    /// The instances of the former cluster that the new one has never had.
    lists: BackendLists,
    /// The announcements that only the new cluster had at first, and that may come from a backup.
    doubted: BackendLists,
    since: Instant,
    next_probe: Instant,
    /// Whether any instance has accepted a connection. Until then, a refusal may be a firewall's.
    has_connected: bool,
}

impl LateInstances {
    pub(crate) fn new(lists: BackendLists, announced: &BackendLists, now: Instant) -> Self {
        let mut doubted = announced.clone();
        for (service, list) in &mut doubted {
            list.retain(|host, endpoint| !has_instance(&lists, service, host, endpoint));
        }

        Self {
            lists,
            doubted,
            since: now,
            next_probe: now,
            has_connected: false,
        }
    }

    /// Stops awaiting the instances whose ports refuse connections.
    pub(super) async fn forget_stopped(&mut self, now: Instant) {
        if now < self.next_probe {
            return;
        }
        self.next_probe = now + PROBE_INTERVAL;

        let endpoints = Vec::from_iter(self.lists.values().flat_map(|list| list.values().cloned()));
        let results = join_all(endpoints.iter().map(|endpoint| is_open(endpoint))).await;
        self.has_connected |= results.contains(&Some(true));

        for (endpoint, is_open) in endpoints.iter().zip(results) {
            if self.has_connected && is_open == Some(false) {
                for list in self.lists.values_mut() {
                    list.retain(|_, awaited| awaited != endpoint);
                }
            }
        }
    }

    /// Adds the awaited instances to `announced`, and removes the doubted ones. Returns when to do
    /// that again, or `None` if no such instance is left.
    pub(super) fn correct(
        &mut self,
        announced: &mut BackendLists,
        now: Instant,
    ) -> Option<Instant> {
        self.remove_doubted(announced, now);
        self.add_awaited(announced, now);

        // A doubted instance is better than none, for which the balancer would keep its last list.
        for (service, doubted) in &self.doubted {
            let list = announced.entry(service.clone()).or_default();
            if list.is_empty() {
                list.clone_from(doubted);
            }
        }

        if !self.lists.is_empty() {
            return Some(self.next_probe.min(self.since + GRACE));
        }
        if !self.doubted.is_empty() {
            return Some(self.since + EXPIRY);
        }
        None
    }

    fn remove_doubted(&mut self, announced: &mut BackendLists, now: Instant) {
        // Forget an announcement that has ended, because only a running announcer can write it again.
        self.doubted.retain(|service, doubted| {
            doubted.retain(|host, endpoint| has_instance(announced, service, host, endpoint));
            now < self.since + EXPIRY && !doubted.is_empty()
        });

        for (service, list) in announced {
            list.retain(|host, endpoint| !has_instance(&self.doubted, service, host, endpoint));
        }
    }

    fn add_awaited(&mut self, announced: &mut BackendLists, now: Instant) {
        // Forget an instance that has returned, so that its next withdrawal takes effect.
        self.lists.retain(|service, awaited| {
            if let Some(returned) = announced.get(service) {
                awaited.retain(|host, _| !returned.contains_key(host));
            }
            now < self.since + GRACE && !awaited.is_empty()
        });

        for (service, awaited) in &self.lists {
            announced
                .entry(service.clone())
                .or_default()
                .extend(awaited.clone());
        }
    }
}

/// Returns whether `endpoint` accepts or refuses a connection. Silence is `None`, because a busy instance is silent too.
async fn is_open(endpoint: &str) -> Option<bool> {
    let address = Address::parse(&format!("http://{endpoint}")).ok()?;
    let options = ConnectOptions {
        timeout: PROBE_TIMEOUT,
        keepalive: None,
    };
    match connect_tcp(&address, options).await {
        Ok(_) => Some(true),
        Err(ConnectError::Refused) => Some(false),
        Err(_) => None,
    }
}

fn has_instance(lists: &BackendLists, service: &str, host: &str, endpoint: &str) -> bool {
    let listed = lists.get(service).and_then(|list| list.get(host));
    listed.is_some_and(|listed| listed == endpoint)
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
        let mut awaited = LateInstances::new(to_lists("abc"), &to_lists("a"), start);

        for (seconds, announced, listed) in [
            (0, "a", "abc"),
            (5, "ab", "abc"),
            (6, "b", "bc"),
            (30, "b", "b"),
        ] {
            let mut lists = to_lists(announced);
            let due_at = awaited.correct(&mut lists, start + Duration::from_secs(seconds));
            assert_eq!(lists, to_lists(listed));
            assert_eq!(due_at.is_some(), seconds < 30);
        }
    }

    #[tokio::test]
    async fn a_refusal_counts_once_another_instance_has_accepted() {
        let bind = || std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let running = bind();
        let open = running.local_addr().expect("an address").to_string();
        let closed = bind().local_addr().expect("an address").to_string();

        for (endpoints, kept) in [([&open, &closed], 1), ([&closed, &closed], 2)] {
            let list = ["a", "b"]
                .map(String::from)
                .into_iter()
                .zip(endpoints.map(String::clone));
            let lists = BackendLists::from([(String::from("shop"), list.collect())]);
            let now = Instant::now();

            let mut awaited = LateInstances::new(lists, &BackendLists::new(), now);
            awaited.forget_stopped(now).await;
            assert_eq!(awaited.lists["shop"].len(), kept);
            assert_eq!(awaited.lists["shop"]["a"], *endpoints[0]);
        }
    }

    #[test]
    fn an_instance_from_a_backup_is_listed_once_it_is_known_to_run_or_is_the_last() {
        let start = Instant::now();
        let mut awaited = LateInstances::new(to_lists("a"), &to_lists("bc"), start);

        for (seconds, announced, listed) in [
            (0, "bc", "a"),
            (1, "abc", "a"),
            (2, "bc", "bc"),
            (3, "ac", "a"),
            (4, "abcd", "abd"),
            (12, "abcd", "abcd"),
        ] {
            let mut lists = to_lists(announced);
            let due_at = awaited.correct(&mut lists, start + Duration::from_secs(seconds));
            assert_eq!(lists, to_lists(listed));
            assert_eq!(due_at.is_some(), seconds < 12);
        }
    }
}
