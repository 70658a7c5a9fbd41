//! Builds the environment variables for a hook's command, such as `ETCD_WATCH_KEY`.

use std::path::Path;

use oxetcd_base::api::Api;
use oxetcd_base::cluster::Address;
use oxetcd_client::watch::Change;
use oxetcd_client::{Client, Node};

/// The maximum size of an environment variable on Linux, in bytes, including its name.
const VARIABLE_BYTES_MAX: usize = (128 << 10) - 2;

/// The environment variables to set or unset for one run of a command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Variables {
    pub(crate) set: Vec<(&'static str, String)>,
    /// The variables that cannot be set for this change, as (name, reason). They are unset, so that
    /// the command does not inherit a value from this process.
    pub(crate) left_out: Vec<(&'static str, &'static str)>,
}

/// Returns the `ETCD_WATCH_*` variables for a change. An absent value becomes an empty string.
pub(crate) fn variables(change: &Change, api: Api) -> Variables {
    let event = &change.event;
    let node = &event.node;
    let before = event.prev_node.as_ref();
    let is_directory = node.dir || before.is_some_and(|before| before.dir);
    let ttl = node.ttl.map(|ttl| ttl.to_string());
    let previous = before.and_then(|before| before.value.clone());

    let candidates = [
        ("ETCD_WATCH_ACTION", event.action.clone()),
        ("ETCD_WATCH_KEY", node.key.clone()),
        ("ETCD_WATCH_VALUE", node.value.clone().unwrap_or_default()),
        ("ETCD_WATCH_MODIFIED_INDEX", node.modified_index.to_string()),
        ("ETCD_WATCH_PREV_VALUE", previous.unwrap_or_default()),
        ("ETCD_WATCH_TTL", ttl.unwrap_or_default()),
        ("ETCD_WATCH_DIR", is_directory.to_string()),
    ];

    let is_binary = |node: &Node| api == Api::V3 && node.value.is_none();
    let mut variables = Variables::default();
    for (name, value) in candidates {
        let has_binary_value = match name {
            "ETCD_WATCH_VALUE" => event.action != "delete" && is_binary(node),
            "ETCD_WATCH_PREV_VALUE" => before.is_some_and(is_binary),
            _ => false,
        };
        if has_binary_value {
            variables.left_out.push((name, "not UTF-8"));
        } else if name.len() + 1 + value.len() > VARIABLE_BYTES_MAX {
            variables.left_out.push((name, "longer than 128 KiB"));
        } else if value.contains('\0') {
            variables.left_out.push((name, "contains a NUL character"));
        } else {
            variables.set.push((name, value));
        }
    }
    variables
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
    let members: Vec<String> = members.iter().map(Address::url).collect();
    vec![
        ("ETCD_HOOK_NAME", String::from(name)),
        ("ETCDCTL_PEERS", members.join(",")),
        ("ETCD_CLUSTER_ID", client.cluster_id().unwrap_or_default()),
    ]
}
