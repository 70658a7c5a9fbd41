//! The changes of the keyspace in blocks, in which a watch finds its range without examining the other changes.
//!
//! Blocks are no part of the replicated state: where they begin differs between members.

use std::sync::{Arc, OnceLock};

use imbl::OrdMap;

/// Number of changes at which a block ends, with their revision. A watch examines about as many before it reaches a block.
const BLOCK_CHANGES: usize = 1024;

/// The blocks of a keyspace, each with its changes as a `T`.
#[derive(Clone, Debug, Default)]
pub(super) struct Blocks<T> {
    /// The complete ones, by their first revision.
    closed: OrdMap<i64, Arc<Block<T>>>,
    /// The first revision of the next one, and the number of its changes so far.
    open: Option<(i64, usize)>,
}

/// Consecutive revisions.
#[derive(Debug)]
pub(super) struct Block<T> {
    pub(super) first: i64,
    pub(super) last: i64,
    /// Its changes. The first watch that needs them sorts them.
    pub(super) sorted: OnceLock<T>,
}

impl<T> Blocks<T> {
    /// Adds the next revision, which has `count` changes. A large one is a block by itself, so that any watch reaches its start.
    pub(super) fn add(&mut self, revision: i64, count: usize) {
        if count >= BLOCK_CHANGES {
            self.close(revision - 1);
        }
        let (_, total) = self.open.get_or_insert((revision, 0));
        *total += count;
        if *total >= BLOCK_CHANGES {
            self.close(revision);
        }
    }

    /// Removes the blocks that begin before `revision`.
    pub(super) fn remove_before(&mut self, revision: i64) {
        self.open.take_if(|(first, _)| *first < revision);
        while let Some(&(first, _)) = self.closed.get_min()
            && first < revision
        {
            self.closed.remove(&first);
        }
    }

    /// Returns the first block that begins at `revision` or later.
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
