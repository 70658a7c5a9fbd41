//! Watches the key prefixes that hold hook definitions, to tell when the hooks must be read again.

use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::select_all;

use oxetcd_client::Client;
use oxetcd_fleet::hook_keys::HookPrefixes;
use oxetcd_template::watched::subject::Subject;

use super::feed::{Feed, FeedState, Feeds, Relisting};

/// The watches on the prefixes that hold hook definitions. Each is paired with the state that it
/// had at the last call of `mark_seen`, so that later changes can be detected.
pub(crate) struct PrefixWatch(Vec<(Rc<Feed>, FeedState)>);

impl PrefixWatch {
    /// Starts a recursive watch on each prefix. `prefixes` must not be empty.
    pub(crate) fn start(
        client: &Arc<Client>,
        prefixes: &HookPrefixes,
        relisting: Relisting,
    ) -> Self {
        let feeds = Feeds::default();
        let watches = prefixes.prefixes.iter().map(|prefix| {
            let subject = Subject {
                api: prefixes.api,
                key: prefix.clone(),
                recursive: true,
            };
            (
                feeds.subscribe(client, &[subject], relisting),
                FeedState::default(),
            )
        });
        Self(watches.collect())
    }

    /// Marks all changes so far as handled, so that `changed` waits for a new change.
    pub(crate) fn mark_seen(&mut self) {
        for (feed, seen) in &mut self.0 {
            seen.clone_from(&feed.state.borrow());
        }
    }

    /// Waits until a watched key may have changed, or until a watch fails or recovers. Cancel safe.
    pub(crate) async fn changed(&self) {
        let waits = self
            .0
            .iter()
            .map(|(feed, seen)| Box::pin(wait_for_change(feed, seen)));
        select_all(waits).await;
    }
}

async fn wait_for_change(feed: &Feed, seen: &FeedState) {
    let differs = |state: &FeedState| {
        state.version != seen.version
            || state.overtaken != seen.overtaken
            || state.outage.is_some() != seen.outage.is_some()
    };

    let has_ended = feed.state.clone().wait_for(differs).await.is_err();
    if has_ended {
        std::future::pending::<()>().await;
    }
}
