//! An export as a keys file.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::api::Api;
use oxetcd_base::util::plural::counted;
use oxetcd_site::keys_file::{format_keys_file, list_parents};
use oxetcd_system::host::stderr;

use super::dump::{Dump, Saved};
use crate::Exit;
use crate::frame::terminal::diff::to_safe_line;

/// The keys of one keyspace that a keys file owns.
#[derive(Default)]
struct OwnedKeys {
    values: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The number of keys with a TTL or a lease, which a file would make permanent.
    temporary: usize,
}

/// Formats the keys below `prefix`, and warns about those that are left out.
///
/// # Errors
///
/// Both keyspaces have keys there, one is `doubtful`, or `apply` would not restore them.
pub(super) fn to_keys_file(
    dump: &Dump,
    prefix: &str,
    doubtful: &BTreeSet<String>,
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
    let mut owned = match api {
        Api::V2 => select_v2(dump),
        Api::V3 => select_v3(dump),
    };
    if let Some(key) = doubtful
        .iter()
        .find(|key| owned.values.contains_key(key.as_bytes()))
    {
        return Err(refuse(format!(
            "{key} is read with U+FFFD, which this source also gives for bytes that are not UTF-8"
        )));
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

    let mut text =
        format_keys_file(api, prefix, &owned.values).map_err(|error| refuse(error.to_string()))?;
    if owned.values.keys().any(|key| dump.secrets.covers(api, key)) {
        text.insert_str(0, "secret: true\n");
    }
    Ok(text)
}

/// Returns the values that expire neither by themselves nor with a directory.
fn list_permanent(nodes: &[Saved]) -> BTreeMap<&str, &[u8]> {
    let expiring = nodes.iter().filter(|node| node.ttl.is_some());
    let expiring: BTreeSet<&str> = expiring.map(|node| node.key.as_str()).collect();
    nodes
        .iter()
        .filter_map(|node| Some((node.key.as_str(), &*node.value.as_ref()?.0)))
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
            owned.values.insert(key.into(), value.to_vec());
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
