//! An in-memory copy of the keys that a hook watches.
//!
//! v3 keys are split at `/`, so a node may have both a value and children. The tree adds a leading slash if a key lacks it.

mod exact;
mod expiring;
mod pages;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use imbl::OrdMap;

use oxetcd_base::api::Api;
use oxetcd_base::proto::{self, EventType};
use oxetcd_base::util::digest::digest;
use oxetcd_base::util::user_file::excerpt;
use oxetcd_client::{Client, Event, Node};
use oxetcd_fleet::rollout::{Gap, View};

use crate::watched::coverage::Coverage;
use crate::watched::subject::Subject;
use crate::watched::v3::{self, Range, Warnings, to_index, to_path};
use pages::RemoteNodes;

pub use exact::has_ambiguous_value;
pub(crate) use pages::{PageIndex, Pages};

/// A snapshot of the watched keys at one store index. Cloning is cheap, because clones share their nodes.
#[derive(Clone, Debug)]
pub struct Tree {
    /// The normalized path of the hook's first watched key.
    pub root: String,
    /// The trees that `join` has merged into this tree, one per watched key. Empty if the hook
    /// watches a single key. A merged tree is never modified.
    parts: Vec<Tree>,
    api: Api,
    /// Whether the stored key names lack a leading slash, as v3 allows.
    is_relative: bool,
    /// The v2 index or v3 revision of this snapshot.
    pub index: u64,
    /// The highest `modified_index` in the v2 listing from which the tree was built. Used to detect
    /// a write between two reads of the same keys.
    pub modified: u64,
    /// The number of events that have written or removed a permanent key since the listing.
    pub permanent_changes: u64,
    /// The number of other events since the listing, except those that only renew a key's value.
    pub expiring_changes: u64,
    /// The id of the cluster from which the keys were listed.
    pub cluster: Option<String>,
    /// Whether the server that listed the keys is oxetcd rather than etcd. Used to recognize that
    /// oxetcd has taken over an etcd cluster.
    pub is_oxetcd: bool,
    /// The nodes by depth and key, so that the children of a directory are adjacent.
    nodes: OrdMap<(usize, Arc<str>), Arc<TreeNode>>,
    /// The nodes that are fetched on demand from the parent process. Set only in the child process
    /// that renders templates. If set, lookups use this field instead of `nodes`.
    remote: Option<Arc<RemoteNodes>>,
    /// The v3 keys that are not valid paths, such as `a//b`, and their values. Templates cannot see
    /// these keys.
    omitted: OrdMap<Bytes, Bytes>,
    /// The number of keys in the watched v3 byte range. This includes siblings such as `/a-b` when
    /// the hook watches `/a`.
    pub range_keys: usize,
    /// Whether the tree may be incomplete because the hook lacks read permission for some keys.
    pub is_partial: bool,
    /// The part of the watched range that the hook's permissions cover.
    pub coverage: Coverage,
    /// Whether the tree keeps old values of keys that the user is no longer allowed to read.
    has_kept_keys: bool,
    digest: OnceLock<String>,
}

/// A node of the key tree: a value or a directory. A v3 key can be both, because it can have a
/// value and keys below it.
#[derive(Clone, Debug, Default)]
pub struct TreeNode {
    pub key: Arc<str>,
    /// The node's value as text. If it is not UTF-8, it has U+FFFD in v2, and is `None` in v3.
    pub value: Option<Arc<str>>,
    /// The raw value. Set only if the value is not valid UTF-8.
    pub binary: Option<Bytes>,
    /// Whether the v2 API may have replaced bytes of `value`, and the raw value is unknown.
    pub is_ambiguous: bool,
    pub is_dir: bool,
    /// Whether the node has a TTL or a lease, and so can expire. Assumed to be true for a key that
    /// the hook no longer has permission to read.
    is_transient: bool,
    /// The value that the key had before an event made it permanent.
    last_expiring: Option<Arc<[u8]>>,
    is_relative: bool,
    /// The Base64 encoding of the value, cached when a template first needs it.
    pub(crate) encoded: OnceLock<Arc<str>>,
}

/// The error for reading a key that the hook does not watch. Each variant holds the requested key and the hook's key.
#[derive(Debug, thiserror::Error)]
pub enum NotWatched {
    #[error("{0} is not below {1}, the key of the hook")]
    Outside(String, String),
    #[error(
        "{0} is hidden from {1}, the key of the hook, since a name in it begins with _; rename it, or give it a hook of its own"
    )]
    Hidden(String, String),
}

impl Tree {
    pub fn empty(root: &str, api: Api, index: u64) -> Self {
        Self {
            root: clean(root),
            parts: Vec::new(),
            modified: 0,
            permanent_changes: 0,
            expiring_changes: 0,
            api,
            is_relative: !root.starts_with('/'),
            index,
            cluster: None,
            is_oxetcd: false,
            nodes: OrdMap::new(),
            remote: None,
            omitted: OrdMap::new(),
            range_keys: 0,
            is_partial: false,
            coverage: Coverage::Whole,
            has_kept_keys: false,
            digest: OnceLock::new(),
        }
    }

    /// Builds a tree from a v2 listing. `node` is `None` if the key does not exist.
    pub fn new(root: &str, index: u64, node: Option<Node>) -> Self {
        let mut tree = Self::empty(root, Api::V2, index);
        let mut rest = Vec::from_iter(node);
        while let Some(node) = rest.pop() {
            tree.insert(&clean(&node.key), value_of(&node), node.ttl.is_some());
            tree.modified = tree.modified.max(node.modified_index);
            rest.extend(node.nodes);
        }
        tree
    }

    /// Merges one tree per watched key into a single tree. There must be at least one tree, and all
    /// must reflect the same store state.
    pub fn join(parts: Vec<Self>) -> Self {
        let mut tree = parts[0].clone();
        if parts.len() > 1 {
            for part in &parts[1..] {
                // Insert the smaller map into the larger map, so that most nodes are shared instead of copied.
                let mut smaller = part.nodes.clone();
                if smaller.len() > tree.nodes.len() {
                    std::mem::swap(&mut smaller, &mut tree.nodes);
                }
                tree.nodes.extend(smaller);
                tree.omitted.extend(part.omitted.clone());
                tree.is_partial |= part.is_partial;
            }

            tree.parts = parts;
            tree.digest = OnceLock::new();
        }
        tree
    }

    /// Returns one subtree per watched key. If the hook watches a single key, returns this tree itself.
    pub fn parts(&self) -> &[Self] {
        if self.parts.is_empty() {
            std::slice::from_ref(self)
        } else {
            &self.parts
        }
    }

    /// Sets or removes a key in this local copy only, for example to preview a change. Like
    /// `etcdctl apply`, also removes directories that become empty.
    pub fn assume(&mut self, key: &str, value: Option<&[u8]>, warnings: &mut Warnings) {
        let value = value.map(Bytes::copy_from_slice);
        self.write(key.as_bytes(), value.as_ref(), false, warnings);
        self.digest = OnceLock::new();
    }

    /// Updates the tree with one event from the hook's recursive v2 watch.
    pub fn apply(&mut self, event: &Event) {
        self.index = event.node.modified_index;
        self.digest = OnceLock::new();

        let key = clean(&event.node.key);
        let value = event.node.value.as_deref().unwrap_or_default();
        let written = (!is_removal(event)).then_some(value.as_bytes());
        self.count_change(&key, written, self.is_permanent_change(event));
        if !is_removal(event) {
            // Add missing parent directories, because the store creates them without events.
            for (end, _) in key.match_indices('/') {
                if end >= self.root.len()
                    && self
                        .find(&key[..end])
                        .is_none_or(|node| node.value.is_some())
                {
                    self.insert(&key[..end], None, false);
                }
            }
            let fact = self.find_fact(&key);
            self.insert(&key, value_of(&event.node), event.node.ttl.is_some());
            self.keep_fact(&key, fact);
        } else if is_within(&self.root, &key) {
            self.nodes.clear();
        } else {
            let below: Vec<_> = self
                .below(&key)
                .iter()
                .map(|node| Arc::clone(&node.key))
                .collect();
            for key in below.into_iter().chain([key.into()]) {
                self.nodes.remove(&(depth(&key), key));
            }
        }
    }

    fn insert(&mut self, key: &str, value: Option<Arc<str>>, is_transient: bool) {
        self.store(TreeNode {
            key: key.into(),
            is_dir: value.is_none(),
            is_ambiguous: value.as_deref().is_some_and(exact::is_ambiguous),
            is_transient,
            value,
            ..TreeNode::default()
        });
    }

    fn store(&mut self, node: TreeNode) {
        let place = (depth(&node.key), Arc::clone(&node.key));
        self.nodes.insert(place, Arc::new(node));
    }

    pub fn from_range(subject: &Subject, range: Range, warnings: &mut Warnings) -> Self {
        let mut tree = Self::empty(&subject.key, Api::V3, range.index);
        tree.range_keys = range.count;
        for kv in range.keys {
            tree.write(&kv.key, Some(&kv.value), kv.lease != 0, warnings);
        }
        tree
    }

    /// Records the ID of the cluster from which `client` has just read these keys, and whether that
    /// cluster runs oxetcd.
    pub fn note_cluster(&mut self, client: &Client) {
        self.cluster = client.cluster_id();
        self.is_oxetcd = client.is_at_oxetcd();
    }

    /// Lists the keys that have values. If there are none, lists the directories below the root.
    ///
    /// A hook uses this list to check whether a replacement cluster has its data.
    pub fn list_keys(&self) -> Vec<&str> {
        let has_values = self.nodes.values().any(|node| node.has_value());
        let nodes = self.nodes.values();
        let keys = nodes.filter(|node| node.has_value() || !has_values && *node.key != self.root);
        keys.map(|node| &*node.key).collect()
    }

    /// Returns whether the normalized `key` has a value that never expires. A v2 key also expires
    /// if one of its ancestor directories has a TTL.
    pub fn is_permanent(&self, key: &str) -> bool {
        let mut directories = key
            .match_indices('/')
            .filter_map(|(end, _)| self.find(&key[..end]));
        self.find(key)
            .is_some_and(|node| node.has_value() && !node.is_transient)
            && (self.api == Api::V3 || !directories.any(|node| node.is_transient))
    }

    /// Returns the keys that [are permanent](Self::is_permanent), without a lookup for each.
    pub fn list_permanent_keys(&self) -> impl Iterator<Item = &str> {
        let mut nodes = self.nodes.values();
        let has_expiring_directory = nodes.any(|node| node.is_dir && node.is_transient);

        self.nodes
            .values()
            .filter(|node| node.has_value() && !node.is_transient)
            .map(|node| &*node.key)
            .filter(move |key| !has_expiring_directory || self.is_permanent(key))
    }

    /// Returns whether any key has a TTL or a lease, as service announcements do.
    pub fn has_transient_keys(&self) -> bool {
        self.nodes.values().any(|node| node.is_transient)
    }

    /// Returns the keys that exist in `earlier` but not in this tree.
    pub fn missing(&self, earlier: &Self) -> BTreeSet<String> {
        let is_key = |node: &TreeNode| self.api == Api::V2 || node.has_value();
        let nodes = earlier.nodes.values().filter(|node| is_key(node));
        let missing = nodes.filter(|node| !self.find(&node.key).is_some_and(|found| is_key(found)));
        missing.map(|node| node.stored_key().to_owned()).collect()
    }

    /// Copies `keys` from the `earlier` tree, so that keys that have become unreadable keep their last values.
    pub fn keep(&mut self, earlier: &Self, keys: &BTreeSet<String>, warnings: &mut Warnings) {
        self.has_kept_keys = !keys.is_empty();
        for node in keys.iter().filter_map(|key| earlier.find(&clean(key))) {
            if self.api == Api::V2 {
                self.store(TreeNode {
                    is_transient: true,
                    ..TreeNode::clone(node)
                });
            } else {
                let value = node.bytes().map(Bytes::copy_from_slice);
                self.write(node.stored_key().as_bytes(), value.as_ref(), true, warnings);
            }
        }
    }

    /// Returns whether the tree has no keys other than its root directory.
    pub fn is_empty(&self) -> bool {
        self.omitted.is_empty()
            && self
                .nodes
                .values()
                .all(|node| *node.key == self.root && !node.has_value())
    }

    /// Returns whether the watched key is missing. An empty directory counts as present, unless it
    /// is the root, `/`.
    pub fn is_missing(&self) -> bool {
        self.is_empty() && (self.nodes.is_empty() || self.root == "/")
    }

    /// Returns the number of v3 keys that templates cannot see because their names are not valid
    /// paths, such as `/a//b` or `/a/../b`.
    pub fn count_omitted(&self) -> usize {
        self.omitted.len()
    }

    /// Returns a v3 key below `prefix` that is not a valid path, if there is one.
    pub fn find_omitted(&self, prefix: &str) -> Option<String> {
        let directory = format!("{prefix}/");
        let key = self
            .omitted
            .keys()
            .find(|key| key.starts_with(directory.as_bytes()))?;
        Some(String::from_utf8_lossy(key).into_owned())
    }

    /// Applies the v3 events that are newer than the tree. `events` must consist of complete revisions.
    pub fn apply_revisions(
        &mut self,
        subject: &Subject,
        events: &[proto::Event],
        warnings: &mut Warnings,
    ) {
        let listed = self.index;
        for event in events {
            if let Some(kv) = &event.kv
                && to_index(kv.mod_revision) > listed
            {
                let value = (event.r#type != EventType::Delete as i32).then_some(&kv.value);
                if value.is_none() {
                    self.range_keys = self.range_keys.saturating_sub(1);
                } else if kv.version == 1 {
                    self.range_keys += 1;
                }

                if v3::is_within(subject, &kv.key) {
                    let key = clean(&String::from_utf8_lossy(&kv.key));
                    let was_permanent = self.is_permanent(&key);
                    let is_permanent = value.is_some() && kv.lease == 0;
                    let written = value.map(|value| &value[..]);
                    self.count_change(&key, written, was_permanent || is_permanent);

                    let fact = self.find_fact(&key);
                    self.write(&kv.key, value, kv.lease != 0, warnings);
                    self.keep_fact(&key, fact);
                }
                self.index = to_index(kv.mod_revision);
                self.digest = OnceLock::new();
            }
        }
    }

    /// Sets the value of a v3 key, or removes it if `value` is `None`. Tree nodes that are left
    /// without a value and without children are removed.
    fn write(
        &mut self,
        key: &[u8],
        value: Option<&Bytes>,
        is_transient: bool,
        warnings: &mut Warnings,
    ) {
        let Some(key) = to_path(key, warnings) else {
            match value {
                Some(value) => self
                    .omitted
                    .insert(Bytes::copy_from_slice(key), value.clone()),
                None => self.omitted.remove(key),
            };
            return;
        };

        let mut node = self.find_or_new(&clean(key));
        node.set_value(self.api, value.map(|value| &value[..]));
        node.is_transient = is_transient;

        // Store or remove the node, and then update its ancestors. v3 has no real directories, so
        // an ancestor counts as a directory only while it has children.
        loop {
            let key = Arc::clone(&node.key);
            let exists = node.has_value() || node.is_dir;
            if exists {
                self.store(node);
            } else {
                self.nodes.remove(&(depth(&key), Arc::clone(&key)));
            }

            if key.len() <= self.root.len() {
                return;
            }
            let Some(end) = key.rfind('/') else {
                return;
            };
            node = self.find_or_new(&key[..end.max(1)]);
            let is_dir = exists || self.children(&node.key).next().is_some();
            // If this ancestor is unchanged, so are the ones above it.
            if std::mem::replace(&mut node.is_dir, is_dir) == is_dir {
                return;
            }
        }
    }

    fn find_or_new(&self, key: &str) -> TreeNode {
        let new = || TreeNode {
            key: key.into(),
            is_relative: self.is_relative,
            ..TreeNode::default()
        };
        self.find(key)
            .map_or_else(new, |node| TreeNode::clone(node))
    }

    /// Normalizes a key, and fails if the hook does not watch it.
    pub fn watched(&self, key: &str) -> Result<String, NotWatched> {
        let key = clean(key);
        let roots = self.parts().iter().map(|part| part.root.as_str());
        let Some(root) = roots.clone().find(|root| is_within(&key, root)) else {
            return Err(NotWatched::Outside(
                excerpt(&key),
                Vec::from_iter(roots).join(" or "),
            ));
        };

        if self.api == Api::V2 && key[root.trim_end_matches('/').len()..].contains("/_") {
            return Err(NotWatched::Hidden(excerpt(&key), root.to_owned()));
        }
        Ok(key)
    }

    /// Returns whether the user's permissions hide the value of the normalized `key`, if it has one.
    pub fn is_unreadable(&self, key: &str) -> bool {
        self.parts().iter().any(|part| match part.coverage {
            Coverage::Prefix | Coverage::Below => key == part.root,
            Coverage::Own => key != part.root && is_within(key, &part.root),
            Coverage::Whole | Coverage::Part => false,
        })
    }

    /// Returns the node at `key`. The caller must first normalize `key` with [`clean`].
    pub fn find(&self, key: &str) -> Option<&Arc<TreeNode>> {
        let Some(remote) = &self.remote else {
            return self.nodes.get(&(depth(key), Arc::from(key)));
        };
        let next = remote.list_from(depth(key), key).next();
        next.filter(|node| *node.key == *key)
    }

    /// Returns the nodes at `depth` whose keys begin with `prefix`, sorted by key.
    pub(crate) fn scan(
        &self,
        depth: usize,
        prefix: String,
    ) -> impl Iterator<Item = &Arc<TreeNode>> {
        let from: Box<dyn Iterator<Item = &Arc<TreeNode>>> = match &self.remote {
            Some(remote) => Box::new(remote.list_from(depth, &prefix)),
            None => {
                let nodes = self.nodes.range((depth, Arc::from(prefix.as_str()))..);
                let level = nodes.take_while(move |((node_depth, _), _)| *node_depth == depth);
                Box::new(level.map(|(_, node)| node))
            }
        };
        from.take_while(move |node| node.key.starts_with(&prefix))
    }

    /// Returns the direct children of a directory, sorted by name.
    pub fn children<'t>(&'t self, key: &str) -> impl Iterator<Item = &'t Arc<TreeNode>> + use<'t> {
        self.scan(depth(key) + 1, format!("{}/", key.trim_end_matches('/')))
    }

    /// Returns all descendants of a directory, sorted by key.
    pub fn below(&self, key: &str) -> Vec<&Arc<TreeNode>> {
        let mut nodes = Vec::new();
        for depth in depth(key) + 1.. {
            let count = nodes.len();
            nodes.extend(self.scan(depth, format!("{}/", key.trim_end_matches('/'))));
            if nodes.len() == count {
                break;
            }
        }

        nodes.sort_by(|left, right| left.key.cmp(&right.key));
        nodes
    }

    /// Returns the digest of all keys and values. Hooks store this digest in their state files.
    pub fn digest(&self) -> &str {
        self.digest.get_or_init(|| self.digest_nodes(|_| true))
    }

    /// Returns the string that identifies this version of the keys in a rollout. It joins two
    /// digests: one that ignores directories, and one that includes them.
    pub fn to_state(&self) -> String {
        View::to_state(&self.digest_nodes(TreeNode::has_value), self.digest())
    }

    /// Checks whether missing read permissions may have left this tree incomplete or stale. Returns
    /// the kind of problem, if any.
    pub fn find_gap(&self) -> Option<Gap> {
        if !self.parts.is_empty() {
            let gaps = self.parts.iter().filter_map(Self::find_gap);
            return gaps.max_by_key(|gap| *gap == Gap::Stale);
        }

        // Report the keys as possibly stale if the hook has read permission for only part of the
        // watched directory. Such a hook gets no watch event if the whole directory is removed.
        let is_unfollowed = self.coverage == Coverage::Part
            && self.find(&self.root).is_some_and(|root| root.is_dir);
        if self.has_kept_keys || is_unfollowed {
            return Some(Gap::Stale);
        }
        self.coverage.to_gap()
    }

    fn digest_nodes(&self, is_included: impl Fn(&TreeNode) -> bool) -> String {
        let mut nodes: Vec<_> = self
            .nodes
            .values()
            .filter(|node| is_included(node))
            .collect();
        nodes.sort_by(|left, right| left.key.cmp(&right.key));

        let omitted = self.omitted.iter();
        let omitted = omitted.flat_map(|(key, value)| [b"file".as_slice(), key, value]);
        let parts = nodes.into_iter().flat_map(|node| {
            let kind = if node.has_value() { "file" } else { "dir" };
            // Prefer the text, because an event tells nothing else of a v2 value.
            let text = node.value.as_deref().map(str::as_bytes);
            [
                kind.as_bytes(),
                node.key.as_bytes(),
                text.or(node.bytes()).unwrap_or_default(),
            ]
        });
        digest(parts.chain(omitted))
    }
}

impl TreeNode {
    /// Returns the key as the cluster stores it. This tree adds a leading slash to v3 keys that
    /// lack one, so that slash is removed again.
    pub fn stored_key(&self) -> &str {
        &self.key[usize::from(self.is_relative)..]
    }

    pub fn bytes(&self) -> Option<&[u8]> {
        let text = self.value.as_deref().map(str::as_bytes);
        self.binary.as_deref().or(text)
    }

    pub fn has_value(&self) -> bool {
        self.bytes().is_some()
    }

    pub(crate) fn describe_binary(&self) -> String {
        format!(
            "the value of {} is not UTF-8; deliver it with `copy`, since a template can read it only as node(KEY).base64",
            excerpt(self.stored_key())
        )
    }

    /// Returns the last path component of the node's key.
    pub fn name(&self) -> &str {
        self.key.rsplit('/').next().unwrap_or_default()
    }
}

fn is_removal(event: &Event) -> bool {
    matches!(
        event.action.as_str(),
        "delete" | "compareAndDelete" | "expire"
    )
}

fn value_of(node: &Node) -> Option<Arc<str>> {
    (!node.dir).then(|| node.value.as_deref().unwrap_or_default().into())
}

/// Normalizes `key` to have a leading slash and no empty components: `a//b/` becomes `/a/b`.
pub fn clean(key: &str) -> String {
    let components: Vec<&str> = key.split('/').filter(|part| !part.is_empty()).collect();
    format!("/{}", components.join("/"))
}

/// Returns whether a normalized key is `directory` or below it.
pub fn is_within(key: &str, directory: &str) -> bool {
    let rest = key.strip_prefix(directory.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Lists the paths that a normalized key [is within](is_within): `/`, `/a` and `/a/b` for `/a/b`.
pub fn list_enclosing(key: &str) -> impl Iterator<Item = &str> {
    let directories = key.match_indices('/').map(|(end, _)| &key[..end.max(1)]);
    directories.chain([key])
}

/// Returns the number of path components of a normalized key: 0 for `/`, and 2 for `/a/b`.
fn depth(key: &str) -> usize {
    if key == "/" {
        0
    } else {
        key.matches('/').count()
    }
}
