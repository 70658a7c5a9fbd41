//! Groups the v3 change history into blocks. A watch can then look up its key range in each block,
//! instead of scanning every change.
//!
//! Blocks are not part of the replicated state: their boundaries differ between members.

use std::sync::{Arc, OnceLock};

use imbl::OrdMap;

/// The target number of changes per block. A block can be larger, because a revision is never
/// split.
///
/// This also roughly bounds the linear scan of a watch that starts in the middle of a block.
const BLOCK_CHANGES: usize = 1024;

/// A keyspace's change history, split into blocks of consecutive revisions.
///
/// Each block caches a sorted list of its changes, so that watches can search the block by key
/// range. `T` is the type of that list.
#[derive(Clone, Debug, Default)]
pub(super) struct Blocks<T> {
    /// The complete blocks, keyed by their first revision.
    closed: OrdMap<i64, Arc<Block<T>>>,
    /// The first revision of the block that is being filled, and its number of changes so far.
    open: Option<(i64, usize)>,
}

/// A run of consecutive revisions, from `first` to `last` inclusive.
#[derive(Debug)]
pub(super) struct Block<T> {
    pub(super) first: i64,
    pub(super) last: i64,
    /// The block's changes: first the puts, then the deletions, each sorted by key. Built when a
    /// watch first searches this block.
    pub(super) sorted: OnceLock<T>,
}

impl<T> Blocks<T> {
    /// Adds `revision`, which has `count` key changes, to the end of the history.
    pub(super) fn add(&mut self, revision: i64, count: usize) {
        // Give a revision with many changes its own block, so that watches can binary-search its
        // changes. In a shared block, a watch that starts in the middle would have to scan them one
        // by one.
        if count >= BLOCK_CHANGES {
            self.close(revision - 1);
        }

        let (_, total) = self.open.get_or_insert((revision, 0));
        *total += count;
        if *total >= BLOCK_CHANGES {
            self.close(revision);
        }
    }

    /// Removes the blocks that begin before `revision`, even if they end after it. Watches miss no
    /// changes as a result, because they scan any revisions that no block covers.
    pub(super) fn remove_before(&mut self, revision: i64) {
        if self.open.is_some_and(|(first, _)| first < revision) {
            self.open = None;
        }

        while let Some(&(first, _)) = self.closed.get_min()
            && first < revision
        {
            self.closed.remove(&first);
        }
    }

    /// Returns the first complete block that begins at `revision` or later.
    pub(super) fn find_next(&self, revision: i64) -> Option<&Block<T>> {
        self.closed.get_next(&revision).map(|(_, block)| &**block)
    }

    fn close(&mut self, last: i64) {
        if let Some((first, _)) = self.open.take() {
            let sorted = OnceLock::new();
            let block = Block {
                first,
                last,
                sorted,
            };
            self.closed.insert(first, Arc::new(block));
        }
    }
}
