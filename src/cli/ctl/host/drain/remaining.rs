//! Finds the keys and locks that a drained host has not withdrawn.
//!
//! The host's status report normally lists its announcers and lock holders. It omits those that
//! cannot reach the local etcd socket. To find their keys, this module also
//! searches the service and lock directories.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use oxetcd_agent::lock::DRAIN_GRACE;
use oxetcd_base::api::Api;
use oxetcd_base::proto::RangeRequest;
use oxetcd_client::error_code::{NOT_A_DIRECTORY, NOT_FOUND};
use oxetcd_client::{Answer, Client, Error, Get, Node, clean_key};
use oxetcd_fleet::report::view::{FleetView, Host, Presence};
use oxetcd_fleet::report::{ANNOUNCED, HOLDING, Item, NOT_RUNNING};

use super::followers::UnconfirmedWithdrawal;
use crate::Exit;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The maximum wait for a drained host to release its locks, and to remove any service keys that
/// are not listed in its status report. The wait is short, because the processes that hold these
/// locks and keys might ignore the drain.
const UNREPORTED_KEYS_TIMEOUT: Duration = Duration::from_secs(5);

/// The conventional directories for services and locks. They are searched recursively for keys that
/// the drained host still holds.
const STANDARD_DIRECTORIES: [&str; 2] = ["/services", "/locks"];

const STILL_SET: &str = "still set; it expires unless a process renews it";

/// The keys and locks that a drained host still holds, each with an explanation for the operator.
#[derive(Default)]
pub(super) struct DrainRemainder {
    /// The service keys from the host's report that are still announced.
    pub(super) keys: BTreeMap<String, String>,
    /// The locks that the host still holds, and any service keys missing from its status report. An
    /// unreported key is assumed to be the host's if it has a TTL and mentions the host's name or
    /// address.
    pub(super) others: BTreeMap<String, String>,
    /// Whether the host is sending status reports. If it is not, it may be unaware of the drain.
    pub(super) is_reporting: bool,
    /// Whether statuses did not fit into the host's report, so that it may have further services.
    pub(super) has_omissions: bool,
    pub(super) unconfirmed: Vec<UnconfirmedWithdrawal>,
}

/// The state of a service's key in the store.
enum KeyState {
    /// The key still exists with a TTL or lease, for example after a crash or while its host is unreachable.
    Announced,
    /// The key is no longer announced as of `index`, which is a v2 index or a v3 revision.
    Gone { index: u64 },
}

/// A poller that waits until a drained host has withdrawn its service announcements and released
/// its locks.
pub(super) struct WithdrawalWatch<'a> {
    client: &'a Client,
    name: &'a str,
    /// The v2 paths that the next poll searches for this host's locks and service keys, in case its
    /// status report does not list them all.
    ///
    /// `None` until the first poll, which searches the service and lock directories. Later polls
    /// recheck only the keys that were found.
    search_paths: Option<BTreeSet<String>>,
    /// The longest stop delay of the host's services: the time that load balancers get to notice
    /// that a service's key is gone.
    stop_delay: Duration,
}

impl<'a> WithdrawalWatch<'a> {
    pub(super) fn new(client: &'a Client, name: &'a str) -> Self {
        Self {
            client,
            name,
            search_paths: None,
            stop_delay: Duration::ZERO,
        }
    }

    /// Waits until all of these hold:
    ///
    /// - The host's service keys are gone.
    /// - The announcers' `--stop-delay` has passed.
    /// - All healthy hooks that read the keys, such as a load balancer's, have applied the removal.
    ///
    /// `patience` limits the wait for the keys. If `is_forced` is set, it also limits the wait for
    /// the hooks.
    pub(super) async fn wait(
        mut self,
        patience: Duration,
        is_forced: bool,
        show_wait: impl Fn(&str),
    ) -> Result<DrainRemainder, Exit> {
        let start = Instant::now();
        let mut gone_since = None;
        let mut shown = BTreeSet::new();

        loop {
            let remainder = self.read_remainder().await?;
            let is_late = start.elapsed() >= patience;

            let awaited = remainder
                .unconfirmed
                .iter()
                .find(|withdrawal| !withdrawal.is_stuck());
            if let Some(withdrawal) = awaited
                && withdrawal.follower.is_some()
                && shown.insert(withdrawal.describe())
            {
                show_wait(&withdrawal.describe());
            }

            let has_ended = if remainder.keys.is_empty() {
                let has_delay_passed =
                    gone_since.get_or_insert_with(Instant::now).elapsed() >= self.stop_delay;
                let awaits_others = !remainder.others.is_empty()
                    && start.elapsed() < patience.min(UNREPORTED_KEYS_TIMEOUT);
                let awaits_followers = awaited.is_some() && !(is_forced && is_late);
                has_delay_passed && !awaits_others && !awaits_followers
            } else {
                gone_since = None;
                is_late
            };
            if has_ended {
                return Ok(remainder);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn read_remainder(&mut self) -> Result<DrainRemainder, Exit> {
        let view = self.client.read_fleet().await?;
        let Some(host) = view.host(self.name) else {
            return Ok(DrainRemainder::default());
        };
        let mut remainder = DrainRemainder {
            is_reporting: host.state == Presence::Reporting,
            has_omissions: host.items.omitted > 0,
            ..DrainRemainder::default()
        };

        let paths = self
            .search_paths
            .get_or_insert_with(|| list_directories(&view));
        for node in read_expiring(self.client, std::mem::take(paths)).await? {
            if let Some((key, description)) = attribute_to_host(&node, host, &view) {
                remainder.others.insert(key.to_owned(), description);
                paths.insert(node.key);
            }
        }

        for service in &host.items.services {
            if service.state != NOT_RUNNING {
                self.stop_delay = self
                    .stop_delay
                    .max(Duration::from_secs(service.stop_delay.unwrap_or(0)));
            }

            if service.state == ANNOUNCED {
                remainder.keys.insert(
                    service.label(),
                    format!("its announcer still reports {ANNOUNCED:?}"),
                );
                continue;
            }

            let index = if is_announced_elsewhere(service.key_or_name(), host, &view) {
                None
            } else if let KeyState::Gone { index } = read_key(self.client, service).await? {
                Some(index)
            } else {
                remainder.keys.insert(service.label(), STILL_SET.to_owned());
                continue;
            };
            remainder.unconfirmed.extend(
                UnconfirmedWithdrawal::find(self.client, &view, host, service, index).await?,
            );
        }

        remainder
            .others
            .retain(|key, _| !remainder.keys.contains_key(key));
        remainder.others.extend(list_held_locks(host));
        Ok(remainder)
    }
}

/// Lists `/services`, `/locks`, and every v2 directory in which any host announces a service or uses a lock.
fn list_directories(view: &FleetView) -> BTreeSet<String> {
    let mut directories = BTreeSet::from(STANDARD_DIRECTORIES);
    for host in &view.hosts {
        let services = host
            .items
            .services
            .iter()
            .filter(|item| item.api != Some(Api::V3));
        directories
            .extend(services.filter_map(|item| Some(item.key_or_name().rsplit_once('/')?.0)));
        directories.extend(host.items.locks.iter().map(Item::key_or_name));
    }

    directories.remove("");
    directories.into_iter().map(String::from).collect()
}

async fn read_key(client: &Client, service: &Item) -> Result<KeyState, Exit> {
    let key = service.key_or_name();
    if service.api != Some(Api::V3) {
        let response = client.send(&Get::default().request(key)).await?;
        return Ok(match to_node(&response)? {
            Some(node) if node.ttl.is_some() => KeyState::Announced,
            Some(_) | None => KeyState::Gone {
                index: response.index.unwrap_or(0),
            },
        });
    }

    let range = RangeRequest {
        key: key.to_owned().into(),
        ..RangeRequest::default()
    };
    let response = client.call(&range).await?;
    if response.kvs.iter().any(|found| found.lease != 0) {
        return Ok(KeyState::Announced);
    }

    let index = response
        .header
        .map_or(0, |header| header.revision.cast_unsigned());
    Ok(KeyState::Gone { index })
}

/// Returns the node in the response to a read, or none if the key does not exist.
fn to_node(response: &Answer) -> Result<Option<Node>, Exit> {
    match response.event() {
        Ok(event) => Ok(Some(event.node)),
        Err(Error::Api(error)) if [NOT_FOUND, NOT_A_DIRECTORY].contains(&error.error_code) => {
            Ok(None)
        }
        Err(_) => Err(Exit::from_answer(response)),
    }
}

/// Reads the v2 keys or directories in `keys`, and returns the leaf nodes that have a TTL.
async fn read_expiring(client: &Client, keys: BTreeSet<String>) -> Result<Vec<Node>, Exit> {
    let mut nodes = Vec::new();
    for key in keys {
        let get = Get {
            recursive: STANDARD_DIRECTORIES.contains(&key.as_str()),
            ..Get::default()
        };
        let response = client.send(&get.request(&key)).await?;
        nodes.extend(to_node(&response)?);
    }

    let mut expiring = Vec::new();
    while let Some(node) = nodes.pop() {
        if node.dir {
            nodes.extend(node.nodes);
        } else if node.ttl.is_some() {
            expiring.push(node);
        }
    }
    Ok(expiring)
}

fn list_held_locks(host: &Host) -> impl Iterator<Item = (String, String)> {
    let locks = host.items.locks.iter().filter(|item| item.state == HOLDING);
    locks.map(|item| {
        let process = &item.detail;
        let grace = DRAIN_GRACE.as_secs();
        (
            item.name.clone(),
            format!("held by {process}, whose job has {grace} s to end, unless it ignores drains"),
        )
    })
}

/// Returns whether an announcer of this key runs on another host.
fn is_announced_elsewhere(key: &str, host: &Host, view: &FleetView) -> bool {
    let others = view.hosts.iter().filter(|other| other.name != host.name);
    let mut services = others.flat_map(|other| &other.items.services);
    services.any(|item| item.key_or_name() == key && item.state != NOT_RUNNING)
}

/// Returns a name and a message for the operator if `node` appears to be a lock or a service key of
/// `host`. The name is the lock's directory or the service's key.
fn attribute_to_host<'n>(
    node: &'n Node,
    host: &Host,
    view: &FleetView,
) -> Option<(&'n str, String)> {
    let value = node.value.as_deref().unwrap_or_default();
    let is_name = |word: &str| word == host.name || Some(word) == host.hostname.as_deref();
    let others = view.hosts.iter().filter(|other| other.name != host.name);

    if let ["pid", pid, _, "on", hostname] = value.split(' ').collect::<Vec<_>>()[..] {
        let lock = node.key.rsplit_once('/')?.0;
        let process = format!("pid {pid}");

        // The lock's value names its holder by hostname and PID, and hostnames need not be unique.
        // Skip the lock if another host with the same hostname reports a lock with that PID.
        let with_same_hostname = others.filter(|other| other.hostname == host.hostname);
        let belongs_to_host = is_name(hostname)
            && with_same_hostname
                .flat_map(|other| &other.items.locks)
                .all(|item| item.detail != process);
        if !belongs_to_host {
            return None;
        }
        return Some((
            lock,
            format!("held or requested by {process}; stop or restart that process"),
        ));
    }

    let address = host.address.as_deref();
    let address =
        address.filter(|address| !address.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()));
    let has_address = address.is_some_and(|address| {
        let is_separator =
            |c: char| !(c.is_alphanumeric() || ".-".contains(c) || address.contains(c));
        value.split(is_separator).any(|word| word == address)
    });

    let belongs_to_host = has_address || node.key.split('/').any(is_name);
    let mut facts = view.hosts.iter().flat_map(|host| &host.items.facts);
    let is_fact = facts.any(|fact| clean_key(fact.key_or_name()) == node.key);
    if !belongs_to_host || is_fact || is_announced_elsewhere(&node.key, host, view) {
        return None;
    }
    Some((node.key.as_str(), STILL_SET.to_owned()))
}
