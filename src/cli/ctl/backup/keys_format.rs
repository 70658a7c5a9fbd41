//! An export as a keys file.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::api::Api;
use oxetcd_base::util::lossy::lossy;
use oxetcd_base::util::plural::counted;
use oxetcd_client::{Client, ExactValues, Get};
use oxetcd_fleet::history::WantedKeys;
use oxetcd_site::keys_file::{format_keys_file, list_parents};
use oxetcd_system::host::stderr;

use super::dump::{Dump, Saved};
use crate::Exit;
use crate::terminal::diff::to_safe_line;

/// The keys of one keyspace that a keys file owns.
#[derive(Default)]
struct OwnedKeys {
    values: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The number of keys with a TTL or a lease, which a file would make permanent.
    temporary: usize,
}

/// Returns the permanent v2 keys with U+FFFD, which the v2 API also returns for bytes that are not UTF-8.
pub(super) fn list_doubtful(dump: &Dump) -> BTreeMap<&str, &str> {
    let mut keys = list_permanent(&dump.nodes);
    keys.retain(|key, value| {
        key.contains(char::REPLACEMENT_CHARACTER) || value.contains(char::REPLACEMENT_CHARACTER)
    });
    keys
}

/// Returns the bytes of the doubtful values, and removes their keys from `doubtful`. Only members
/// since 0.5.0 send these bytes.
pub(super) async fn take_exact(
    client: &Client,
    prefix: &str,
    is_local: bool,
    doubtful: &mut BTreeMap<&str, &str>,
) -> Result<ExactValues, Exit> {
    if doubtful.is_empty() {
        return Ok(Vec::new());
    }

    let get = Get {
        recursive: true,
        hidden: true,
        quorum: !is_local,
        ..Get::default()
    };
    let response = client.send(&get.request_exactly(prefix)).await?;

    let mut exact = Vec::new();
    for (key, value) in response.read_exact_values()? {
        // Compare the texts, because the value may have changed since the first listing.
        let is_same = doubtful.get(key.as_str()).copied() == Some(&*lossy(&value));
        if is_same && !key.contains(char::REPLACEMENT_CHARACTER) {
            doubtful.remove(key.as_str());
            exact.push((key, value));
        }
    }
    Ok(exact)
}

/// Removes the keys for which a member confirms these bytes. Other servers cannot.
pub(super) async fn remove_confirmed(
    client: &Client,
    prefix: &str,
    doubtful: &mut BTreeMap<&str, &str>,
) {
    if doubtful.is_empty() {
        return;
    }
    let wanted = WantedKeys {
        api: Api::V2,
        prefixes: vec![prefix.to_owned()],
        keys: doubtful
            .iter()
            .map(|(&key, &value)| (key.to_owned(), value.into()))
            .collect(),
        ..WantedKeys::default()
    };
    if let Ok(plan) = client.diff_keys(&wanted).await {
        let different: BTreeSet<&[u8]> = plan.keys.iter().map(|diff| &*diff.key).collect();
        doubtful.retain(|key, _| different.contains(key.as_bytes()));
    }
}

/// Formats the keys below `prefix`, and warns about those that are left out.
///
/// # Errors
///
/// Both keyspaces have keys there, one is `doubtful`, or `apply` would not restore them.
pub(super) fn to_keys_file(
    dump: &Dump,
    prefix: &str,
    doubtful: &BTreeMap<&str, &str>,
    exact: ExactValues,
) -> Result<String, Exit> {
    let has_v2 = dump.nodes.iter().any(|node| node.value.is_some());
    let (api, prefix) = match &dump.v3 {
        Some(_) if has_v2 => {
            return Err(Exit::usage(format!(
                "{prefix} has v2 and v3 keys; choose with --api"
            )));
        }
        Some(_) => (Api::V3, prefix.trim_end_matches('/')),
        None => (Api::V2, dump.prefix.as_str()),
    };
    let refuse = |cause: String| {
        let text = format!("cannot export {prefix} as a keys file: {cause}");
        Exit::refused(to_safe_line(text.as_bytes()))
    };
    if let Some(key) = doubtful.keys().next() {
        return Err(refuse(format!(
            "{key} is read with U+FFFD, which the v2 API returns for bytes that are not UTF-8"
        )));
    }
    let mut owned = match api {
        Api::V2 => select_v2(dump),
        Api::V3 => select_v3(dump),
    };
    for (key, value) in exact {
        owned.values.insert(key.into_bytes(), value.to_vec());
    }

    if owned.values.remove(prefix.as_bytes()).is_some() {
        if owned.values.is_empty() {
            return Err(refuse("it is a key; name its directory".to_owned()));
        }
        stderr::line(format_args!(
            "warning: left out the key {prefix} itself, since a file owns only those below it"
        ));
    }
    if owned.temporary > 0 {
        let keys = counted(owned.temporary, "key", "keys");
        stderr::line(format_args!(
            "warning: left out {keys} with a TTL or a lease, which apply leaves alone"
        ));
    }
    format_keys_file(api, prefix, &owned.values).map_err(|error| refuse(error.to_string()))
}

/// Returns the values that expire neither by themselves nor with a directory.
fn list_permanent(nodes: &[Saved]) -> BTreeMap<&str, &str> {
    let expiring = nodes.iter().filter(|node| node.ttl.is_some());
    let expiring: BTreeSet<&str> = expiring.map(|node| node.key.as_str()).collect();
    nodes
        .iter()
        .filter_map(|node| Some((node.key.as_str(), node.value.as_deref()?)))
        .filter(|&(key, _)| {
            !list_parents(key)
                .chain([key])
                .any(|path| expiring.contains(path))
        })
        .collect()
}

fn select_v2(dump: &Dump) -> OwnedKeys {
    let permanent = list_permanent(&dump.nodes);
    let parents: BTreeSet<&str> = dump
        .nodes
        .iter()
        .flat_map(|node| list_parents(&node.key))
        .collect();
    let mut owned = OwnedKeys::default();
    for node in &dump.nodes {
        let key = node.key.as_str();
        if let Some(value) = permanent.get(key) {
            owned.values.insert(key.into(), value.as_bytes().to_vec());
        } else if node.value.is_some() {
            owned.temporary += 1;
        } else if !parents.contains(key) && key != dump.prefix {
            stderr::line(format_args!(
                "warning: left out the empty directory {}",
                to_safe_line(key.as_bytes())
            ));
        }
    }
    owned
}

fn select_v3(dump: &Dump) -> OwnedKeys {
    let mut owned = OwnedKeys::default();
    for one in dump.v3.iter().flat_map(|keyspace| &keyspace.keys) {
        if one.lease.is_some() {
            owned.temporary += 1;
        } else {
            owned
                .values
                .insert(one.key.0.to_vec(), one.value.0.to_vec());
        }
    }
    owned
}
