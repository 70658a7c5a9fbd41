//! The task that rereads the keys holding hook definitions whenever they change. It polls only after a failed read.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::timeout;

use crate::agent::hook::reconcile::PrefixWatch;
use crate::client::{Client, HookKeysError};
use crate::fleet::hook_keys::{HookKeys, HookPrefixes};
use crate::util::backoff::Backoff;

/// The retry delays after a failed read of the hook definitions. A read can fail because a
/// permission is missing, or the cluster version is too low. No watch event signals that either has
/// been fixed, so polling is needed.
const RETRIES: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(10));

pub(super) struct Snapshot {
    pub(super) keys: HookKeys,
    pub(super) cluster: String,
}

pub(super) type Fetched = Result<Snapshot, HookKeysError>;

/// A handle to the task that reads hook definitions from the cluster's keys. Dropping the handle
/// aborts the task.
pub(super) struct Fetcher {
    pub(super) results: mpsc::Receiver<Fetched>,
    task: JoinHandle<()>,
}

impl Fetcher {
    pub(super) fn start(client: &Arc<Client>, prefixes: &HookPrefixes) -> Self {
        let (sender, results) = mpsc::channel(1);
        let task = spawn_local(run(Arc::clone(client), prefixes.clone(), sender));
        Self { results, task }
    }
}

impl Drop for Fetcher {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn run(client: Arc<Client>, prefixes: HookPrefixes, results: mpsc::Sender<Fetched>) {
    let mut watch = PrefixWatch::start(&client, &prefixes);
    let mut backoff = RETRIES;

    loop {
        watch.mark_seen();
        let fetched = client
            .fetch_hook_keys(&prefixes)
            .await
            .map(|keys| Snapshot {
                keys,
                cluster: client.cluster_id().unwrap_or_default(),
            });

        let has_failed = fetched.is_err();
        if results.send(fetched).await.is_err() {
            return;
        }

        if has_failed {
            // Retry after the backoff delay or the next key change, whichever comes first.
            let _ = timeout(backoff.next_delay(), watch.changed()).await;
            client.reload_credentials();
        } else {
            backoff.reset();
            watch.changed().await;
        }
    }
}
