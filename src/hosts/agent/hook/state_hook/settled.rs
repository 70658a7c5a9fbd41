//! Keeps permanent keys out of a rendering until their delay has ended. An expiring key would
//! otherwise make the hook load half of a script's writes.

use std::cell::RefCell;
use std::sync::Arc;

use oxetcd_rollout::host::release::KnownFacts;
use oxetcd_template::watched::tree::Tree;

use crate::hook::keys::feed::FeedState;
use crate::hook::record::facts;

/// The keys of the last rendering that took all of them.
#[derive(Default)]
pub(super) struct SettledKeys(RefCell<Option<Settled>>);

struct Settled {
    tree: Arc<Tree>,
    /// The facts of the last rendering, which may be newer than those in `tree`.
    known: KnownFacts,
    /// The feed's count of permanent changes that `tree` includes at least.
    permanent_version: u64,
}

impl SettledKeys {
    pub(super) fn keep(&self, tree: &Arc<Tree>, permanent_version: u64) {
        let mut known = KnownFacts::default();
        facts::follow(&mut known, tree);
        self.0.replace(Some(Settled {
            tree: Arc::clone(tree),
            known,
            permanent_version,
        }));
    }

    /// Returns the expiring keys of `latest` with the settled permanent keys, if newer ones are pending.
    pub(super) fn hold_back(&self, latest: &Tree, feed: &FeedState) -> Option<Arc<Tree>> {
        let mut settled = self.0.borrow_mut();
        let Settled {
            tree,
            known,
            permanent_version,
        } = settled.as_mut()?;

        // After an interruption, the earlier keys may be those of another cluster, or lost in a restore.
        let is_continuous =
            tree.cluster == latest.cluster && (feed.start..=latest.index).contains(&tree.index);
        if *permanent_version == feed.permanent_version || !is_continuous {
            return None;
        }

        facts::follow(known, latest);
        let mut mixed = latest.with_keys(tree, &known.newest()?.0);

        // Keep the index, because the hook must not report the pending writes as applied.
        mixed.index = tree.index;
        Some(Arc::new(mixed))
    }
}
