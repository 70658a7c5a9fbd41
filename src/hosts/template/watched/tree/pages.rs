//! Splits a key tree into pages. Templates are rendered in a child process, which fetches only the
//! pages that it needs from its parent.
//!
//! Parent and child run the same executable, so the encoding needs neither a version nor
//! validation.

use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::{Buf, BufMut};
use serde::{Deserialize, Serialize};

use oxetcd_base::api::Api;

use super::{Tree, TreeNode, depth};
use crate::watched::coverage::Coverage;

/// The target size of the keys and values that the rendering process fetches in one page. Larger
/// pages need fewer round trips, but transfer more unused keys.
const PAGE_BYTES: usize = 32 << 10;

/// The flags of an encoded node.
const IS_DIR: u8 = 1;
const IS_RELATIVE: u8 = 2;
const HAS_VALUE: u8 = 4;
const IS_TRANSIENT: u8 = 8;

/// A key tree's nodes, split into ordered pages that the template rendering process fetches on
/// demand.
pub(crate) struct Pages<'t> {
    tree: &'t Tree,
    pages: Vec<Vec<&'t TreeNode>>,
}

/// A lookup table from a key to the page that contains it. The process that renders templates
/// fetches keys one page at a time, and uses this table to choose the page.
#[derive(Serialize, Deserialize)]
pub(crate) struct PageIndex {
    roots: Vec<(String, Coverage)>,
    api: Api,
    first_keys: Vec<String>,
}

/// The nodes of a tree as the rendering process sees them. They are fetched from the parent process
/// on demand, a page at a time.
pub(super) struct RemoteNodes {
    api: Api,
    pages: Vec<RemotePage>,
    fetch: Box<dyn Fn(usize) -> Vec<u8> + Send + Sync>,
}

struct RemotePage {
    first_depth: usize,
    first_key: String,
    /// The page's nodes, each with its depth in the key tree. Unset until the page is fetched.
    nodes: OnceLock<Vec<(usize, Arc<TreeNode>)>>,
}

impl<'t> Pages<'t> {
    /// Splits a tree into pages of about `PAGE_BYTES`, without copying its keys or values.
    pub(crate) fn split(tree: &'t Tree) -> Self {
        let mut pages = Vec::new();
        let mut page = Vec::new();
        let mut page_bytes = 0;

        for node in tree.nodes.values() {
            page.push(node.as_ref());
            page_bytes += node.key.len() + node.bytes().map_or(0, <[u8]>::len);
            if page_bytes >= PAGE_BYTES {
                pages.push(std::mem::take(&mut page));
                page_bytes = 0;
            }
        }

        if !page.is_empty() {
            pages.push(page);
        }
        Self { tree, pages }
    }

    pub(crate) fn to_index(&self) -> PageIndex {
        let parts = self.tree.parts().iter();
        let roots = parts.map(|part| (part.root.clone(), part.coverage));
        let first_keys = self.pages.iter().map(|page| page[0].key.to_string());
        PageIndex {
            roots: roots.collect(),
            api: self.tree.api,
            first_keys: first_keys.collect(),
        }
    }

    /// Encodes one page: for each node its flags, its key and its value.
    pub(crate) fn encode(&self, number: usize) -> Vec<u8> {
        let mut page = Vec::new();
        for node in &self.pages[number] {
            let flags = u8::from(node.is_dir) * IS_DIR
                + u8::from(node.is_relative) * IS_RELATIVE
                + u8::from(node.has_value()) * HAS_VALUE
                + u8::from(node.is_transient) * IS_TRANSIENT;
            page.put_u8(flags);

            for field in [node.key.as_bytes(), node.bytes().unwrap_or_default()] {
                page.put_u64(field.len() as u64);
                page.put_slice(field);
            }
        }
        page
    }
}

impl PageIndex {
    /// Returns the key tree for the child process that renders templates. The tree loads its keys
    /// lazily, by calling `fetch` to get each page of keys from the parent process.
    ///
    /// The tree supports only the methods `watched`, `is_unreadable`, `find`, `scan`, `children` and `below`.
    pub(crate) fn into_tree(
        self,
        fetch: impl Fn(usize) -> Vec<u8> + Send + Sync + 'static,
    ) -> Tree {
        let parts = self.roots.iter().map(|(root, coverage)| Tree {
            coverage: *coverage,
            ..Tree::empty(root, self.api, 0)
        });
        let mut tree = Tree::join(parts.collect());

        let pages = self.first_keys.into_iter().map(|first_key| RemotePage {
            first_depth: depth(&first_key),
            first_key,
            nodes: OnceLock::new(),
        });
        tree.remote = Some(Arc::new(RemoteNodes {
            api: self.api,
            pages: pages.collect(),
            fetch: Box::new(fetch),
        }));
        tree
    }
}

impl RemoteNodes {
    /// Returns the nodes at `depth` in key order, starting at `key` or the next greater key.
    pub(super) fn list_from<'n>(
        &'n self,
        depth: usize,
        key: &str,
    ) -> impl Iterator<Item = &'n Arc<TreeNode>> + use<'n> {
        let start = (depth, key);
        let next_page = self
            .pages
            .partition_point(|page| (page.first_depth, page.first_key.as_str()) <= start);

        let page = match next_page.checked_sub(1) {
            Some(number) => self.load(number),
            None => &[],
        };
        let skipped = page.partition_point(|(node_depth, node)| (*node_depth, &*node.key) < start);

        let later = (next_page..self.pages.len()).flat_map(|number| self.load(number));
        page[skipped..]
            .iter()
            .chain(later)
            .take_while(move |(node_depth, _)| *node_depth == depth)
            .map(|(_, node)| node)
    }

    fn load(&self, number: usize) -> &[(usize, Arc<TreeNode>)] {
        self.pages[number]
            .nodes
            .get_or_init(|| decode(self.api, &(self.fetch)(number)))
    }
}

impl fmt::Debug for RemoteNodes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteNodes").finish_non_exhaustive()
    }
}

fn decode(api: Api, mut page: &[u8]) -> Vec<(usize, Arc<TreeNode>)> {
    let mut nodes = Vec::new();
    while !page.is_empty() {
        let flags = page.get_u8();
        let key = str::from_utf8(take_field(&mut page)).expect("the key was a string");
        let value = take_field(&mut page);

        let mut node = TreeNode {
            last_expiring: None,
            key: key.into(),
            value: None,
            binary: None,
            is_ambiguous: false,
            is_dir: flags & IS_DIR != 0,
            is_relative: flags & IS_RELATIVE != 0,
            is_transient: flags & IS_TRANSIENT != 0,
            encoded: OnceLock::new(),
        };
        if flags & HAS_VALUE != 0 {
            node.set_value(api, Some(value));
        }
        nodes.push((depth(key), Arc::new(node)));
    }
    nodes
}

fn take_field<'p>(page: &mut &'p [u8]) -> &'p [u8] {
    let length = usize::try_from(page.get_u64()).expect("the length was a usize");
    let (field, rest) = page.split_at(length);
    *page = rest;
    field
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::watched::v3::Warnings;

    #[test]
    fn a_remote_tree_has_the_same_nodes_and_fetches_on_demand() {
        let mut tree = Tree::empty("s", Api::V3, 1);
        let mut put =
            |key: &str, value: &[u8]| tree.assume(key, Some(value), &mut Warnings::default());
        put("s/1", b"");
        put("s/binary", b"\xff");
        for number in 0..40 {
            put(
                &format!("s/{}/{number}", number % 7),
                &[b'x'; PAGE_BYTES / 3],
            );
        }

        let fetches = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&fetches);
        let source = tree.clone();
        let remote = Pages::split(&tree).to_index().into_tree(move |number| {
            counter.fetch_add(1, Ordering::Relaxed);
            Pages::split(&source).encode(number)
        });

        assert_eq!(
            remote.find("/s/3/10").expect("a node").stored_key(),
            "s/3/10"
        );
        assert_eq!(fetches.load(Ordering::Relaxed), 1);

        let existing = tree.nodes.values().map(|node| &*node.key);
        for key in existing.chain(["/", "/a", "/s/3/1", "/s/9/9", "/s/3/10/x"]) {
            let read = |tree: &Tree| format!("{:?} {:?}", tree.find(key), tree.below(key));
            assert!(read(&remote) == read(&tree), "{key}");
        }
    }
}
