//! Builds the environment variables for a hook's command, such as `ETCD_WATCH_KEY`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;

use oxetcd_base::cluster::Address;
use oxetcd_client::watch::Change;
use oxetcd_client::{Client, EventValues, Node};

const PREVIOUS_VALUE: &str = "ETCD_WATCH_PREV_VALUE";

/// The maximum size of an environment variable on Linux, in bytes, including its name.
const VARIABLE_BYTES_MAX: usize = (128 << 10) - 2;

/// The environment variables to set or unset for one run of a command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Variables {
    pub(crate) set: Vec<(&'static str, OsString)>,
    /// The variables that cannot be set for this change, as (name, reason). They are unset, so that
    /// the command does not inherit a value from this process.
    pub(crate) left_out: Vec<(&'static str, &'static str)>,
}

impl Variables {
    /// Returns why the variables cannot describe the change, if they cannot. The previous value does
    /// not count, because otherwise the change that corrects a value would fail too.
    pub(crate) fn find_refusal(&self) -> Option<String> {
        let (name, reason) = self
            .left_out
            .iter()
            .find(|(name, _)| *name != PREVIOUS_VALUE)?;
        Some(format!(
            "{name} cannot be set ({reason}); use `json` to get the event on stdin"
        ))
    }
}

/// Returns the `ETCD_WATCH_*` variables for a change. An absent value becomes an empty string.
pub(crate) fn variables(change: &Change) -> Variables {
    let event = &change.event;
    let node = &event.node;
    let is_directory = node.dir || event.prev_node.as_ref().is_some_and(|before| before.dir);
    let ttl = node.ttl.map(|ttl| ttl.to_string());
    let (value, previous) = read_values(change);

    let candidates: [(&'static str, Vec<u8>); 7] = [
        ("ETCD_WATCH_ACTION", event.action.clone().into()),
        ("ETCD_WATCH_KEY", node.key.clone().into()),
        ("ETCD_WATCH_VALUE", value),
        (
            "ETCD_WATCH_MODIFIED_INDEX",
            node.modified_index.to_string().into(),
        ),
        (PREVIOUS_VALUE, previous),
        ("ETCD_WATCH_TTL", ttl.unwrap_or_default().into()),
        ("ETCD_WATCH_DIR", is_directory.to_string().into()),
    ];

    let mut variables = Variables::default();
    for (name, value) in candidates {
        if name.len() + 1 + value.len() > VARIABLE_BYTES_MAX {
            variables.left_out.push((name, "longer than 128 KiB"));
        } else if value.contains(&0) {
            variables.left_out.push((name, "contains a NUL character"));
        } else {
            variables.set.push((name, OsString::from_vec(value)));
        }
    }
    variables
}

/// Returns whether the JSON of a change may have a value in Base64.
pub(crate) fn has_encoded_value(change: &Change) -> bool {
    str::from_utf8(&change.json).is_ok_and(|json| json.contains("\"valueBase64\":"))
}

/// Returns whether a change has written the value that its key already had.
pub(crate) fn repeats_value(change: &Change) -> bool {
    let event = &change.event;
    if event.action != "set" || event.prev_node.is_none() {
        return false;
    }

    let (value, previous) = read_values(change);
    value == previous
}

/// Returns all bytes of the new value and of the previous value.
fn read_values(change: &Change) -> (Vec<u8>, Vec<u8>) {
    if has_encoded_value(change)
        && let Ok(values) = serde_json::from_slice::<EventValues>(&change.json)
    {
        let previous = values.prev_node.map(|previous| previous.0);
        return (values.node.0, previous.unwrap_or_default());
    }

    let to_bytes = |node: &Node| node.value.clone().unwrap_or_default().into_bytes();
    let previous = change.event.prev_node.as_ref().map(to_bytes);
    (to_bytes(&change.event.node), previous.unwrap_or_default())
}

/// Returns the variables that every hook command gets: the hook name, the member URLs and the cluster ID, if known.
pub(crate) fn hook_variables(name: &str, client: &Client) -> Vec<(&'static str, String)> {
    let mut members = client.members();
    members.retain(|member| {
        !member.is_socket() || client.is_local() || Path::new(&member.host).exists()
    });

    // List Unix sockets last, because scripts expect the first URL to be HTTP. etcdctl still
    // prefers a socket, wherever it is in the list.
    members.sort_by_key(Address::is_socket);
    let mut members: Vec<String> = members.iter().map(Address::url).collect();
    members.dedup();
    vec![
        ("ETCD_HOOK_NAME", String::from(name)),
        ("ETCDCTL_PEERS", members.join(",")),
        ("ETCD_CLUSTER_ID", client.cluster_id().unwrap_or_default()),
    ]
}
