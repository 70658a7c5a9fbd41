//! A copy of the keys at and below the keys of a hook. Pure.
//!
//! v3 keys are split at `/`, so a node may have a value and children. Those without a leading slash get one in the tree.

mod pages;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use imbl::OrdMap;

use crate::agent::hook::coverage::Coverage;
use crate::agent::hook::reconcile::digest::digest;
use crate::agent::hook::subject::{Api, Subject};
use crate::agent::hook::v3::{self, Range, Warnings, to_index, to_path};
use crate::client::{Client, Event, Node};
use crate::fleet::rollout::{Gap, View};
use crate::proto::{self, EventType};
use crate::util::user_file::excerpt;
use pages::RemoteNodes;

pub(crate) use pages::{PageIndex, Pages};

/// The keys at one index. A clone shares their structure.
#[derive(Clone, Debug)]
pub(crate) struct Tree {
    /// The first key of the hook.
    pub(crate) root: String,
    /// The tree of each key, if the hook has several. Such a tree is not changed.
    parts: Vec<Tree>,
    api: Api,
    /// Whether the keys have no leading slash in the store.
    is_relative: bool,
    /// The index of the store.
    pub(crate) index: u64,
    /// The highest modified index in its v2 listing.
    pub(crate) modified: u64,
    /// The id of the cluster that it was listed in, and whether that runs oxetcd.
    pub(crate) cluster: Option<String>,
    pub(crate) is_oxetcd: bool,
    /// The nodes by depth and key, so that the children of a directory are adjacent.
    nodes: OrdMap<(usize, Arc<str>), Arc<TreeNode>>,
    /// The replacement of `nodes` in the process that renders templates.
    remote: Option<Arc<RemoteNodes>>,
    /// The v3 keys that are not clean paths, with their values.
    omitted: OrdMap<Bytes, Bytes>,
    /// The number of keys in the v3 range of its watch, with those that are not below the key of the hook.
    pub(crate) range_keys: usize,
    /// Whether it may lack keys that the user may not read.
    pub(crate) is_partial: bool,
    /// The part of the keys that its watch follows.
    pub(crate) coverage: Coverage,
    /// Whether it has keys from an earlier listing, which the user may no longer read.
    has_kept_keys: bool,
    digest: OnceLock<String>,
}

/// A file or a directory; in v3, it may be both.
#[derive(Clone, Debug, Default)]
pub(crate) struct TreeNode {
    pub(crate) key: Arc<str>,
    /// The value of a file, if that is text.
    pub(crate) value: Option<Arc<str>>,
    /// The value of a v3 key, if that is not UTF-8.
    pub(crate) binary: Option<Bytes>,
    pub(crate) is_dir: bool,
    /// Whether it has a TTL or a lease, or was only kept from an earlier listing.
    is_transient: bool,
    is_relative: bool,
    /// The value in Base64, shared by all uses in templates.
    pub(crate) encoded: OnceLock<Arc<str>>,
}

/// A key that the hook does not watch, and the key of the hook.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotWatched {
    #[error("{0} is not below {1}, the key of the hook")]
    Outside(String, String),
    #[error(
        "{0} is hidden from {1}, the key of the hook, since a name in it begins with _; rename it, or give it a hook of its own"
    )]
    Hidden(String, String),
}

impl Tree {
    /// Creates a tree without keys.
    pub(crate) fn empty(root: &str, api: Api, index: u64) -> Self {
        Self {
            root: clean(root),
            parts: Vec::new(),
            modified: 0,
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

    /// Builds it from a v2 listing; `node` is none if the key does not exist.
    pub(crate) fn new(root: &str, index: u64, node: Option<Node>) -> Self {
        let mut tree = Self::empty(root, Api::V2, index);
        let mut rest = Vec::from_iter(node);
        while let Some(node) = rest.pop() {
            tree.insert(&clean(&node.key), value_of(&node), node.ttl.is_some());
            tree.modified = tree.modified.max(node.modified_index);
            rest.extend(node.nodes);
        }
        tree
    }

    /// Joins the trees of a hook's keys, which are from one state. There is at least one.
    pub(crate) fn join(parts: Vec<Self>) -> Self {
        let mut tree = parts[0].clone();
        if parts.len() > 1 {
            for part in &parts[1..] {
                // Insert into the larger map, whose structure stays shared.
                let mut smaller = part.nodes.clone();
                if smaller.len() > tree.nodes.len() {
                    std::mem::swap(&mut smaller, &mut tree.nodes);
                }
                tree.nodes.extend(smaller);
                tree.omitted.extend(part.omitted.clone());
                tree.is_partial |= part.is_partial;
            }
            (tree.parts, tree.digest) = (parts, OnceLock::new());
        }
        tree
    }

    /// Returns the tree of each key of the hook.
    pub(crate) fn parts(&self) -> &[Self] {
        if self.parts.is_empty() {
            std::slice::from_ref(self)
        } else {
            &self.parts
        }
    }

    /// Sets or removes a watched key as `etcdctl apply` would, which removes the directories that it empties.
    pub(crate) fn assume(&mut self, key: &str, value: Option<&[u8]>, warnings: &mut Warnings) {
        let value = value.map(|value| match self.api {
            Api::V2 => Bytes::from(String::from_utf8_lossy(value).into_owned()),
            Api::V3 => Bytes::copy_from_slice(value),
        });
        self.write(key.as_bytes(), value.as_ref(), false, warnings);
        self.digest = OnceLock::new();
    }

    /// Applies an event of a recursive watch on the key of the hook.
    pub(crate) fn apply(&mut self, event: &Event) {
        (self.index, self.digest) = (event.node.modified_index, OnceLock::new());
        let key = clean(&event.node.key);
        if !matches!(
            event.action.as_str(),
            "delete" | "compareAndDelete" | "expire"
        ) {
            // The store creates the directories above a key without events.
            for (end, _) in key.match_indices('/') {
                if end >= self.root.len()
                    && self
                        .find(&key[..end])
                        .is_none_or(|node| node.value.is_some())
                {
                    self.insert(&key[..end], None, false);
                }
            }
            self.insert(&key, value_of(&event.node), event.node.ttl.is_some());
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
            is_transient,
            value,
            ..TreeNode::default()
        });
    }

    fn store(&mut self, node: TreeNode) {
        let place = (depth(&node.key), Arc::clone(&node.key));
        self.nodes.insert(place, Arc::new(node));
    }

    /// Builds it from the v3 keys of a hook's range.
    pub(crate) fn from_range(subject: &Subject, range: Range, warnings: &mut Warnings) -> Self {
        let mut tree = Self::empty(&subject.key, Api::V3, range.index);
        tree.range_keys = range.count;
        for kv in range.keys {
            tree.write(&kv.key, Some(&kv.value), kv.lease != 0, warnings);
        }
        tree
    }

    /// Records the cluster in which a client has just listed it.
    pub(crate) fn note_cluster(&mut self, client: &Client) {
        (self.cluster, self.is_oxetcd) = (client.cluster_id(), client.is_at_oxetcd());
    }

    /// Returns the keys that have values; without any, the directories below the hook's own.
    pub(crate) fn list_keys(&self) -> Vec<&str> {
        let has_values = self.nodes.values().any(|node| node.has_value());
        let nodes = self.nodes.values();
        let keys = nodes.filter(|node| node.has_value() || !has_values && *node.key != self.root);
        keys.map(|node| &*node.key).collect()
    }

    /// Returns whether a clean key has a value that stays until it is deleted. In v2, it expires with its directories.
    pub(crate) fn is_permanent(&self, key: &str) -> bool {
        let mut directories = key
            .match_indices('/')
            .filter_map(|(end, _)| self.find(&key[..end]));
        self.find(key)
            .is_some_and(|node| node.has_value() && !node.is_transient)
            && (self.api == Api::V3 || !directories.any(|node| node.is_transient))
    }

    /// Returns whether a key has a TTL or a lease, as those of announcers do.
    pub(crate) fn has_transient_keys(&self) -> bool {
        self.nodes.values().any(|node| node.is_transient)
    }

    /// Returns the keys of an earlier tree that this one lacks.
    pub(crate) fn missing(&self, earlier: &Self) -> BTreeSet<String> {
        let is_key = |node: &TreeNode| self.api == Api::V2 || node.has_value();
        let nodes = earlier.nodes.values().filter(|node| is_key(node));
        let missing = nodes.filter(|node| !self.find(&node.key).is_some_and(|own| is_key(own)));
        missing.map(|node| node.stored_key().to_owned()).collect()
    }

    /// Copies keys from an earlier tree.
    pub(crate) fn keep(
        &mut self,
        earlier: &Self,
        keys: &BTreeSet<String>,
        warnings: &mut Warnings,
    ) {
        self.has_kept_keys = !keys.is_empty();
        for node in keys.iter().filter_map(|key| earlier.find(&clean(key))) {
            if self.api == Api::V2 {
                self.insert(&node.key, node.value.clone(), true);
            } else {
                let value = node.bytes().map(Bytes::copy_from_slice);
                self.write(node.stored_key().as_bytes(), value.as_ref(), true, warnings);
            }
        }
    }

    /// Returns whether it has no key, except for the hook's own directory.
    pub(crate) fn is_empty(&self) -> bool {
        self.omitted.is_empty()
            && self
                .nodes
                .values()
                .all(|node| *node.key == self.root && !node.has_value())
    }

    /// Returns whether not even the hook's own directory was created.
    pub(crate) fn is_missing(&self) -> bool {
        self.is_empty() && (self.nodes.is_empty() || self.root == "/")
    }

    /// Returns the number of v3 keys that templates do not see.
    pub(crate) fn count_omitted(&self) -> usize {
        self.omitted.len()
    }

    /// Applies those events of whole v3 revisions that are newer than the tree.
    pub(crate) fn apply_revisions(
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
                    self.write(&kv.key, value, kv.lease != 0, warnings);
                }
                (self.index, self.digest) = (to_index(kv.mod_revision), OnceLock::new());
            }
        }
    }

    /// Sets or removes the value of a v3 key. A node exists while it has a value or children.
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
        node.value = value.and_then(|value| Some(str::from_utf8(value).ok()?.into()));
        node.encoded = OnceLock::new();
        node.is_transient = is_transient;
        node.binary = value.filter(|_| node.value.is_none()).cloned();
        if node.binary.is_some() {
            warnings.add(node.describe_binary());
        }
        loop {
            let (key, exists) = (Arc::clone(&node.key), node.has_value() || node.is_dir);
            if exists {
                self.store(node);
            } else {
                self.nodes.remove(&(depth(&key), Arc::clone(&key)));
            }
            let Some(end) = key.rfind('/').filter(|_| key.len() > self.root.len()) else {
                return;
            };
            node = self.find_or_new(&key[..end.max(1)]);
            let is_dir = exists || self.children(&node.key).next().is_some();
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

    /// Returns the clean form of a key that the hook watches.
    pub(crate) fn watched(&self, key: &str) -> Result<String, NotWatched> {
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

    /// Returns the node of a clean key.
    pub(crate) fn find(&self, key: &str) -> Option<&Arc<TreeNode>> {
        let Some(remote) = &self.remote else {
            return self.nodes.get(&(depth(key), Arc::from(key)));
        };
        let next = remote.list_from(depth(key), key).next();
        next.filter(|node| *node.key == *key)
    }

    /// Returns the nodes of one depth whose keys begin with `prefix`, by key.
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

    /// Returns the nodes directly in a directory, by name.
    pub(crate) fn children<'t>(
        &'t self,
        key: &str,
    ) -> impl Iterator<Item = &'t Arc<TreeNode>> + use<'t> {
        self.scan(depth(key) + 1, format!("{}/", key.trim_end_matches('/')))
    }

    /// Returns all nodes below a directory, by key.
    pub(crate) fn below(&self, key: &str) -> Vec<&Arc<TreeNode>> {
        let mut all = Vec::new();
        for depth in depth(key) + 1.. {
            let count = all.len();
            all.extend(self.scan(depth, format!("{}/", key.trim_end_matches('/'))));
            if all.len() == count {
                break;
            }
        }
        all.sort_by(|one, other| one.key.cmp(&other.key));
        all
    }

    /// Returns the digest of all keys and values, as state files record it.
    pub(crate) fn digest(&self) -> &str {
        self.digest.get_or_init(|| self.digest_nodes(|_| true))
    }

    /// Returns the state by which a rollout identifies it.
    pub(crate) fn to_state(&self) -> String {
        View::to_state(&self.digest_nodes(TreeNode::has_value), self.digest())
    }

    /// Returns how it may differ from the store for lack of a permission.
    pub(crate) fn find_gap(&self) -> Option<Gap> {
        if !self.parts.is_empty() {
            let gaps = self.parts.iter().filter_map(Self::find_gap);
            return gaps.max_by_key(|gap| *gap == Gap::Stale);
        }
        // The removal of a directory that may be read only in part has no event.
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
        nodes.sort_by(|one, other| one.key.cmp(&other.key));
        let omitted = self.omitted.iter();
        let omitted = omitted.flat_map(|(key, value)| [b"file".as_slice(), key, value]);
        let parts = nodes.into_iter().flat_map(|node| {
            let kind = if node.has_value() { "file" } else { "dir" };
            [
                kind.as_bytes(),
                node.key.as_bytes(),
                node.bytes().unwrap_or_default(),
            ]
        });
        digest(parts.chain(omitted))
    }
}

impl TreeNode {
    /// Returns its key as the store has it.
    pub(crate) fn stored_key(&self) -> &str {
        &self.key[usize::from(self.is_relative)..]
    }

    /// Returns its value, whether that is text or not.
    pub(crate) fn bytes(&self) -> Option<&[u8]> {
        let text = self.value.as_deref().map(str::as_bytes);
        text.or(self.binary.as_deref())
    }

    /// Returns whether it is a file.
    pub(crate) fn has_value(&self) -> bool {
        self.bytes().is_some()
    }

    /// Returns the message for a value that is not UTF-8.
    pub(crate) fn describe_binary(&self) -> String {
        format!(
            "the value of {} is not UTF-8; a template can read it only as node(KEY).base64",
            excerpt(self.stored_key())
        )
    }

    /// Returns the last component of its key.
    pub(crate) fn name(&self) -> &str {
        self.key.rsplit('/').next().unwrap_or_default()
    }
}

fn value_of(node: &Node) -> Option<Arc<str>> {
    (!node.dir).then(|| node.value.as_deref().unwrap_or_default().into())
}

/// Returns a key with a leading slash, and without empty components.
pub(crate) fn clean(key: &str) -> String {
    let components: Vec<&str> = key.split('/').filter(|part| !part.is_empty()).collect();
    format!("/{}", components.join("/"))
}

/// Whether a clean key is `directory` or below it.
pub(crate) fn is_within(key: &str, directory: &str) -> bool {
    let rest = key.strip_prefix(directory.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns the number of components of a clean key.
fn depth(key: &str) -> usize {
    if key == "/" {
        0
    } else {
        key.matches('/').count()
    }
}
