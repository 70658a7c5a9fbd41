//! The format of `export` and `import`: a tree in a file.
//!
//! One JSON object with a flat list of nodes, sorted by key, one per line. A directory is in the list only if it
//! is empty or has a TTL; other directories follow from the keys in them. With v3 keys or leases, the format is
//! [`FORMAT_WITH_V3`]. A reader refuses a format that it does not know, instead of importing a part. The order of
//! leased keys is a field beside `v3` with a format of its own, because a reader skips an unknown field only there.
//! A v2 value that is not UTF-8 is written like such a v3 value, and makes the format [`FORMAT_WITH_BYTES`].
//! The marks of secret keys and the state of access control are further fields beside `v3`, and change no format.

use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use oxetcd_base::api::Api;
use oxetcd_base::secrecy::is_covered;
use oxetcd_base::util::lossy::lossy;
use oxetcd_client::Node;
use oxetcd_lifecycle::backup::Backup;
use oxetcd_template::watched::tree::is_within;

use super::v3::order::Order;
use super::v3::{Data, Keyspace};

/// The value of `format`.
pub(crate) const FORMAT: &str = "etcd-v2-tree/1";

/// The value of `format` in a file with the field `v3`.
pub(crate) const FORMAT_WITH_V3: &str = "etcd-keys/2";

/// The value of `format` in a file with a v2 value that is not UTF-8, with or without the field `v3`.
pub(crate) const FORMAT_WITH_BYTES: &str = "etcd-keys/3";

/// The warning for a source with users or roles.
pub(crate) const NO_USERS: &str = "users, roles and access control are not copied; set them up again with 'etcdctl user', 'role' and 'auth'";

/// The number of levels that a member allows in a v2 key.
pub(super) const LEVELS_MAX: usize = 128;

/// Keys of the cluster itself, which no client may write.
const CLUSTER: [&str; 4] = [
    "/_etcd/machines",
    "/_etcd/config",
    "/_etcd/withdrawn",
    "/_etcd/recovered",
];

/// The content of an export.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Dump {
    /// [`FORMAT`], [`FORMAT_WITH_V3`] or [`FORMAT_WITH_BYTES`].
    pub(crate) format: String,
    /// The server's version page.
    pub(crate) server: String,
    /// The id of the cluster; none from a server without one, such as etcd 0.4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cluster_id: Option<String>,
    /// When the tree was read, by the clock of the host that read it; TTLs count from here.
    pub(crate) exported: Timestamp,
    /// The store's index at that time.
    pub(crate) etcd_index: u64,
    /// The key of the directory that was read.
    pub(crate) prefix: String,
    /// Whether the source is known to have had access control on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) access_control: bool,
    /// The marks that cover any of its keys.
    #[serde(default, skip_serializing_if = "Marks::is_empty")]
    pub(crate) secrets: Marks,
    /// The nodes in it.
    pub(crate) nodes: Vec<Saved>,
    /// The v3 keys and leases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) v3: Option<Keyspace>,
    /// The order in which the leased v3 keys were created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) order: Option<Order>,
}

/// The keys and prefixes that are marked as secret, each without a trailing slash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Marks {
    pub(crate) v2: Vec<String>,
    pub(crate) v3: Vec<String>,
}

impl Marks {
    pub(super) fn is_empty(&self) -> bool {
        self.v2.is_empty() && self.v3.is_empty()
    }

    pub(super) fn of(&self, api: Api) -> &[String] {
        match api {
            Api::V2 => &self.v2,
            Api::V3 => &self.v3,
        }
    }

    pub(super) fn covers(&self, api: Api, key: &[u8]) -> bool {
        self.of(api).iter().any(|mark| is_covered(key, mark))
    }
}

/// A file or a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Saved {
    /// The key.
    pub(crate) key: String,
    /// The value of a file; none for a directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) value: Option<Data>,
    /// The TTL in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ttl: Option<u64>,
}

impl Dump {
    /// The keys in a backup.
    pub(crate) fn from_backup(backup: &Backup) -> Self {
        let mut nodes = Vec::new();
        flatten(&backup.tree(), &mut nodes);
        for saved in nodes.iter_mut().filter(|saved| saved.may_be_altered()) {
            saved.value = backup.value(&saved.key).map(Data);
        }

        let exported = Timestamp::from_nanosecond(backup.made_at().into()).unwrap_or_default();
        let (v3, order) = Keyspace::from_backup(backup, exported).unzip();
        Self {
            format: String::from(FORMAT),
            server: String::from("oxetcd"),
            cluster_id: None,
            exported,
            etcd_index: backup.summary().index,
            prefix: String::from("/"),
            access_control: backup.is_protected(),
            secrets: Marks {
                v2: backup.list_secret_marks(Api::V2),
                v3: backup.list_secret_marks(Api::V3),
            },
            nodes,
            v3,
            order: order.flatten(),
        }
    }

    /// Returns whether it has a key with a value, in either API.
    pub(super) fn has_keys(&self) -> bool {
        self.nodes.iter().any(|saved| saved.value.is_some())
            || self.v3.iter().any(|keyspace| !keyspace.keys.is_empty())
    }

    /// Returns the oldest format that can hold its content, so that as many releases as possible can read it.
    pub(crate) fn choose_format(&self) -> &'static str {
        let mut values = self.nodes.iter().flat_map(|saved| &saved.value);
        if values.any(|value| str::from_utf8(&value.0).is_err()) {
            FORMAT_WITH_BYTES
        } else if self.v3.is_some() {
            FORMAT_WITH_V3
        } else {
            FORMAT
        }
    }

    /// The remaining TTL at `now` of a node exported with `ttl`, in seconds; none if it has expired.
    pub(crate) fn left(&self, ttl: u64, now: Timestamp) -> Option<u64> {
        time_left(ttl, self.exported, now)
    }
}

/// Returns the seconds that remain at `now` of a TTL that was read at `exported`; none if it has expired.
pub(crate) fn time_left(ttl: u64, exported: Timestamp, now: Timestamp) -> Option<u64> {
    let passed = Duration::try_from(now.duration_since(exported)).unwrap_or_default();
    let left = Duration::from_secs(ttl).checked_sub(passed)?;
    // Rounded, so that it is off by half a second at most.
    let left = left.saturating_add(Duration::from_millis(500)).as_secs();
    Some(left.max(1))
}

impl Saved {
    /// Returns whether its value has U+FFFD, which stands for bytes that are not UTF-8 if the value was read as text.
    pub(super) fn may_be_altered(&self) -> bool {
        let has_replacement = |value: &Data| lossy(&value.0).contains(char::REPLACEMENT_CHARACTER);
        self.value.as_ref().is_some_and(has_replacement)
    }

    /// Whether it is `directory` or below it.
    pub(crate) fn is_in(&self, directory: &str) -> bool {
        is_within(&self.key, directory)
    }
}

/// Whether a key belongs to the cluster itself.
pub(crate) fn is_of_cluster(key: &str) -> bool {
    CLUSTER.iter().any(|own| is_within(key, own))
}

/// Append the nodes to save: `node` and all below it.
pub(crate) fn flatten(node: &Node, saved: &mut Vec<Saved>) {
    let key = node.shown_key();
    if is_of_cluster(key) {
        return;
    }
    // It is negative for a node that no leader has removed yet.
    let ttl = node.ttl.map(|ttl| u64::try_from(ttl).unwrap_or_default());
    let is_needed = !node.dir || node.nodes.is_empty() || ttl.is_some();
    if is_needed && key != "/" {
        saved.push(Saved {
            key: String::from(key),
            value: (!node.dir).then(|| node.value.clone().unwrap_or_default().into()),
            ttl,
        });
    }
    for child in &node.nodes {
        flatten(child, saved);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(key: &str, value: Option<&str>, nodes: Vec<Node>) -> Node {
        Node {
            key: String::from(key),
            value: value.map(String::from),
            dir: value.is_none(),
            nodes,
            ..Node::default()
        }
    }

    fn dump() -> Dump {
        Dump {
            format: String::from(FORMAT),
            server: String::from("etcd 0.4.6"),
            cluster_id: Some(String::from("1f")),
            exported: "2014-10-01T12:00:00Z".parse().expect("a time"),
            etcd_index: 7,
            prefix: String::from("/"),
            access_control: false,
            secrets: Marks::default(),
            nodes: Vec::new(),
            v3: None,
            order: None,
        }
    }

    #[test]
    fn only_empty_directories_and_those_with_a_ttl_are_saved() {
        let leased = Node {
            ttl: Some(9),
            ..node("/leased", None, vec![node("/leased/x", Some(""), vec![])])
        };
        let tree = node(
            "",
            None,
            vec![
                node(
                    "/_etcd",
                    None,
                    vec![
                        node("/_etcd/config", Some("{}"), vec![]),
                        node(
                            "/_etcd/registry",
                            None,
                            vec![node(
                                "/_etcd/registry/token",
                                None,
                                vec![node("/_etcd/registry/token/n1", Some("u"), vec![])],
                            )],
                        ),
                    ],
                ),
                node("/empty", None, vec![]),
                node("/full", None, vec![node("/full/k", Some("v"), vec![])]),
                leased,
            ],
        );
        let mut saved = Vec::new();
        flatten(&tree, &mut saved);
        let keys: Vec<&str> = saved.iter().map(|saved| saved.key.as_str()).collect();
        assert_eq!(
            keys,
            [
                "/_etcd/registry/token/n1",
                "/empty",
                "/full/k",
                "/leased",
                "/leased/x"
            ]
        );
        assert_eq!((saved[3].ttl, &saved[3].value), (Some(9), &None));
        assert_eq!(saved[4].value, Some(String::new().into()));
    }

    #[test]
    fn a_ttl_counts_from_the_export() {
        let dump = dump();
        let at = |text: &str| text.parse().expect("a time");
        assert_eq!(dump.left(60, at("2014-10-01T12:00:10.4Z")), Some(50));
        assert_eq!(dump.left(60, at("2014-10-01T12:00:59.9Z")), Some(1));
        assert_eq!(dump.left(60, at("2014-10-01T12:01:01Z")), None);
        // A clock that is behind does not lengthen a TTL.
        assert_eq!(dump.left(60, at("2014-10-01T11:00:00Z")), Some(60));
    }

    #[test]
    fn a_prefix_is_a_whole_component() {
        let saved = |key: &str| Saved {
            key: String::from(key),
            value: None,
            ttl: None,
        };
        assert!(saved("/a/b").is_in("/a") && saved("/a").is_in("/a/") && saved("/a").is_in("/"));
        assert!(!saved("/ab").is_in("/a") && !saved("/").is_in("/a"));
    }

    #[test]
    fn an_exported_file_can_be_parsed() {
        let mut dump = dump();
        dump.nodes.push(Saved {
            key: String::from("/a\n\"b"),
            value: Some(String::from("ü").into()),
            ttl: Some(3),
        });
        let text = serde_json::to_string(&dump).expect("JSON");
        assert_eq!(serde_json::from_str::<Dump>(&text).expect("a dump"), dump);
    }
}
