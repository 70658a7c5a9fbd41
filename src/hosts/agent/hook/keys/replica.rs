//! Combines the events of a hook's watches into consistent snapshots of its keys. This module does
//! no I/O.
//!
//! One watch can lag behind another, and a v2 transaction arrives as several events. Yet a snapshot
//! must show all keys at the same store index.
//!
//! The hook therefore picks an index, the *barrier*, and buffers later events until all watches
//! have reached that index. The barrier is never in the middle of a transaction, and is at least
//! the index of the newest event applied so far.

use std::sync::Arc;

use oxetcd_base::proto::Event;
use oxetcd_template::watched::subject::Subject;
use oxetcd_template::watched::tree::Tree;
use oxetcd_template::watched::v3::{Warnings, to_index};

use super::watch::Changes;

/// The local copy of a hook's keys, with one tree per watch.
pub(crate) struct Replica {
    pub(crate) parts: Vec<Part>,
    pub(crate) warnings: Warnings,
    pub(crate) barrier: Option<u64>,
    /// A counter that increases when an event or a full read changes a permanent key.
    pub(crate) permanent_version: u64,
    /// A counter that increases when an event changes the value of an expiring key.
    pub(crate) expiring_version: u64,
    /// The changes that are buffered to keep them out of the snapshot being taken at store index
    /// `barrier`. Each is paired with the position of its watch in `parts`.
    held: Vec<(usize, Changes)>,
    /// The keys of all `parts` at one store index, merged into one tree. It is cleared whenever a
    /// watch event changes a part.
    snapshot: Option<Arc<Tree>>,
}

/// The local copy of the keys that one watch covers.
pub(crate) struct Part {
    pub(crate) subject: Subject,
    pub(crate) tree: Tree,
    /// The index up to which the tree has all changes.
    pub(crate) reached: u64,
}

impl Replica {
    /// Creates an empty local copy of the watched keys, to be filled by a later read from the
    /// cluster.
    pub(crate) fn new(subjects: &[Subject]) -> Self {
        let parts = subjects.iter().map(|subject| {
            let mut tree = Tree::empty(&subject.key, subject.api, 0);
            tree.is_partial = true;
            Part {
                subject: subject.clone(),
                tree,
                reached: 0,
            }
        });

        Self {
            parts: parts.collect(),
            warnings: Warnings::default(),
            barrier: None,
            permanent_version: 0,
            expiring_version: 0,
            held: Vec::new(),
            snapshot: None,
        }
    }

    /// Returns the highest store index that the local copy of the keys has seen, from a watch event
    /// or a full read.
    pub(crate) fn index(&self) -> u64 {
        self.trees().map(|tree| tree.index).max().unwrap_or(0)
    }

    /// Returns the index up to which every watch has delivered all its changes.
    pub(crate) fn reached(&self) -> u64 {
        let indices = self.parts.iter().map(|part| part.reached);
        indices.min().unwrap_or(0)
    }

    pub(crate) fn trees(&self) -> impl Iterator<Item = &Tree> {
        self.parts.iter().map(|part| &part.tree)
    }

    /// Returns a consistent snapshot of all watched keys, or `None` if none is available yet.
    pub(crate) fn snapshot(&self) -> Option<Arc<Tree>> {
        self.snapshot.clone()
    }

    /// Replaces the cached keys with freshly read `trees`, and discards the buffered watch events.
    /// `trees` must already include every change received so far.
    ///
    /// Returns the highest index of the discarded events. The hook must still report that index as
    /// applied, because an announcer could be waiting for confirmation of its write.
    pub(crate) fn replace(&mut self, trees: Vec<Tree>) -> Option<u64> {
        for (part, tree) in self.parts.iter_mut().zip(trees) {
            let is_changed = tree.digest_permanent() != part.tree.digest_permanent();
            self.permanent_version += u64::from(is_changed);
            part.reached = tree.index;
            part.tree = tree;
        }

        let held = self.settle(self.index());
        held.iter().map(|(_, changes)| changes.last_index()).max()
    }

    /// Applies a watch's changes to `self.parts[at]`, and returns whether any were applied.
    ///
    /// If `self.barrier` is set, a snapshot of the keys is being taken at that index. Changes after
    /// that index are then buffered, to keep them out of the snapshot.
    pub(crate) fn apply(&mut self, at: usize, mut changes: Changes) -> bool {
        let last = changes.last_index();
        let limit = self.barrier.unwrap_or(u64::MAX);
        let part = &mut self.parts[at];
        let before = part.tree.index;
        let permanent_before = part.tree.permanent_changes;
        let expiring_before = part.tree.expiring_changes;

        match &mut changes {
            Changes::V2(change) if before < last && last <= limit => part.tree.apply(&change.event),
            Changes::V2(_) => {}
            Changes::V3(events) => {
                let revision_of =
                    |event: &Event| to_index(event.kv.as_ref().map_or(0, |kv| kv.mod_revision));
                // Drop events up to `part.reached`, because the tree is already current at that
                // revision.
                //
                // Such late events occur if a key is created and then deleted. `Follower::probe`
                // sees no net change, so it can advance `reached` before the two events arrive.
                events.retain(|event| revision_of(event) > part.reached);

                let due = events.partition_point(|event| revision_of(event) <= limit);
                part.tree
                    .apply_revisions(&part.subject, &events[..due], &mut self.warnings);
                events.drain(..due);
            }
        }

        self.permanent_version += part.tree.permanent_changes - permanent_before;
        self.expiring_version += part.tree.expiring_changes - expiring_before;
        let has_changed = part.tree.index > before;
        if has_changed {
            self.snapshot = None;
        }
        if last > limit {
            self.held.push((at, changes));
        }
        self.advance(at, last);
        has_changed
    }

    /// Records that the watch of `self.parts[at]` has delivered all changes up to `index`.
    pub(crate) fn advance(&mut self, at: usize, index: u64) {
        let limit = self.barrier.unwrap_or(u64::MAX);
        let part = &mut self.parts[at];
        part.reached = part.reached.max(index.min(limit));
    }

    /// Takes a snapshot of the keys at store index `index`. Every watch must have delivered its
    /// events up to that index.
    ///
    /// Stops buffering, and returns the buffered changes after `index` without applying them.
    pub(crate) fn settle(&mut self, index: u64) -> Vec<(usize, Changes)> {
        for part in &mut self.parts {
            part.tree.index = index;
        }

        self.snapshot = Some(Arc::new(Tree::join(self.trees().cloned().collect())));
        self.lift_barrier()
    }

    /// Stops buffering changes, and returns those that were buffered to keep them out of a
    /// snapshot. The caller must apply them.
    pub(crate) fn lift_barrier(&mut self) -> Vec<(usize, Changes)> {
        self.barrier = None;
        std::mem::take(&mut self.held)
    }
}
