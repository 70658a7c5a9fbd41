//! The keys and locks that a drained host has not withdrawn.
//!
//! Processes of 0.1.0, and those that do not reach the socket of their etcd, are in no report. So the tree is searched too.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::agent::lock::DRAIN_GRACE;
use crate::client::{Client, Get, Node};
use crate::ctl::Exit;
use crate::fleet::report::view::{Host, View};
use crate::fleet::report::{ANNOUNCED, CUT_OFF, HOLDING};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const NOT_FOUND: u16 = 404;

/// Waits until a host has withdrawn everything, for at most `patience`. Returns the remaining keys, each with a description.
pub(super) async fn wait(
    client: &Client,
    name: &str,
    patience: Duration,
) -> Result<BTreeMap<String, String>, Exit> {
    let deadline = Instant::now() + patience;
    let mut keys = vec![String::from("/")];
    loop {
        let view = client.read_fleet().await?;
        let Some(host) = view.host(name) else {
            return Ok(BTreeMap::new());
        };
        let mut remaining = BTreeMap::new();
        for node in read_expiring(client, std::mem::take(&mut keys)).await? {
            if let Some((key, description)) = attribute(&node, host, &view) {
                remaining.insert(key.to_owned(), description);
                keys.push(node.key);
            }
        }
        remaining.extend(list_reported(host));
        if remaining.is_empty() || Instant::now() >= deadline {
            return Ok(remaining);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Reads the values with a TTL at and below these keys.
async fn read_expiring(client: &Client, keys: Vec<String>) -> Result<Vec<Node>, Exit> {
    let get = Get {
        recursive: true,
        ..Get::default()
    };
    let (mut nodes, mut expiring) = (Vec::new(), Vec::new());
    for key in keys {
        let response = client.send(&get.request(&key)).await?;
        if response.is_success() {
            nodes.push(response.event()?.node);
        } else if response.status != NOT_FOUND {
            return Err(Exit::from_answer(&response));
        }
    }
    while let Some(node) = nodes.pop() {
        if node.dir {
            nodes.extend(node.nodes);
        } else if node.ttl.is_some() {
            expiring.push(node);
        }
    }
    Ok(expiring)
}

fn list_reported(host: &Host) -> impl Iterator<Item = (String, String)> {
    let services = host.items.services.iter();
    let services = services.filter(|item| [ANNOUNCED, CUT_OFF].contains(&item.state.as_str()));
    let services = services.filter_map(|item| {
        Some((
            item.key.clone()?,
            format!("its announcer still reports {:?}", item.state),
        ))
    });
    let locks = host.items.locks.iter().filter(|item| item.state == HOLDING);
    services.chain(locks.map(|item| {
        let (process, grace) = (&item.detail, DRAIN_GRACE.as_secs());
        (
            item.name.clone(),
            format!("held by {process}, whose job has {grace} s to end, unless it ignores drains"),
        )
    }))
}

/// Returns the lock or key of a node that belongs to the host, with a description.
fn attribute<'n>(node: &'n Node, host: &Host, view: &View) -> Option<(&'n str, String)> {
    let value = node.value.as_deref().unwrap_or_default();
    let is_name = |word: &str| word == host.name || Some(word) == host.hostname.as_deref();
    let mut others = view.hosts.iter().filter(|other| other.name != host.name);
    if let ["pid", pid, _, "on", hostname] = value.split(' ').collect::<Vec<_>>()[..] {
        let (lock, process) = (node.key.rsplit_once('/')?.0, format!("pid {pid}"));
        // Several daemons may share a host name.
        let twins = others.filter(|other| other.hostname == host.hostname);
        let is_own = is_name(hostname)
            && twins
                .flat_map(|other| &other.items.locks)
                .all(|item| item.detail != process);
        return is_own.then(|| {
            (
                lock,
                format!("held or requested by {process}; stop or restart that process"),
            )
        });
    }
    let address = host.address.as_deref();
    let address =
        address.filter(|address| !address.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()));
    let has_address = address.is_some_and(|address| {
        let is_separator =
            |c: char| !(c.is_alphanumeric() || ".-".contains(c) || address.contains(c));
        value.split(is_separator).any(|word| word == address)
    });
    let has_key = |host: &Host| {
        host.items
            .services
            .iter()
            .any(|item| item.key.as_ref() == Some(&node.key))
    };
    let is_own = has_key(host) || has_address || node.key.split('/').any(is_name);
    (is_own && !others.any(has_key)).then(|| {
        (
            node.key.as_str(),
            String::from("still set; stop or restart the process that renews it"),
        )
    })
}
