//! Finds out whether the changes of a hook's keys are *whole*, so that the hook need not wait for
//! further ones. An apply, an undo, and a single key whose writer waits are whole. An event does not
//! say that, but the cluster's history does.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use oxetcd_base::util::pace::Pace;
use oxetcd_client::Client;
use oxetcd_fleet::rollout::{KeyScope, WholeChangeQuery};

use crate::hook::keys::feed::FeedState;

/// The interval between two questions while the keys keep changing.
const QUESTION_PAUSE: Duration = Duration::from_millis(100);

/// Follows `feed`, and signals `found` after each whole change of the keys in `scope`.
pub(super) async fn watch_whole_changes(
    client: Arc<Client>,
    scope: KeyScope,
    mut feed: watch::Receiver<FeedState>,
    found: watch::Sender<()>,
) {
    let mut pace = Pace::default();
    let mut seen = feed.borrow_and_update().clone();

    while feed.changed().await.is_ok() {
        let state = feed.borrow_and_update().clone();
        let has_changed = seen.version > 0 && state.permanent_version != seen.permanent_version;
        let (after, until) = (seen.index, state.index);
        seen = state;
        if !has_changed || !client.is_at_oxetcd() {
            continue;
        }

        // After an error, the hook merely waits as it does after a plain write.
        let scope = scope.clone();
        let query = WholeChangeQuery {
            scope,
            after,
            until,
        };
        if let Ok(true) = Box::pin(client.has_whole_change(&query)).await {
            found.send_replace(());
        }
        pace.pause(QUESTION_PAUSE).await;
    }
}
