//! The task that rereads the keys holding hook definitions whenever they change. It polls frequently only after a failed read,
//! and while a site has not been applied.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::timeout;

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::util::backoff::Backoff;
use oxetcd_client::{Client, Fault, HookKeysError, RecordError};
use oxetcd_fleet::hook_keys::{HookKeys, HookPrefixes};
use oxetcd_fleet::rollout::to_idle_interval;
use oxetcd_hookfile::schema::opt_in::Origin;

use crate::hook::keys::feed::Relisting;
use crate::hook::keys::prefix_watch::PrefixWatch;
use crate::hook::record::origin::fetch_applied_prefixes;

/// The retry delays after a failed read of the hook definitions. A read can fail because a
/// permission is missing. No watch event signals that it has been granted,
/// so polling is needed.
const RETRIES: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(10));

pub(super) struct Snapshot {
    pub(super) keys: HookKeys,
    pub(super) cluster: String,
    /// The prefixes to which a keys file has been applied. They are fetched only if this host may
    /// have hooks from another cluster.
    pub(super) applied: Vec<String>,
    /// The facts that come with the hooks of a site.
    pub(super) assignment: Option<Assignment>,
}

pub(super) struct Assignment {
    pub(super) target: Option<String>,
    /// Whether an apply or an undo has made the list of hooks, rather than a restore or a lost right.
    pub(super) is_deliberate: bool,
}

impl Snapshot {
    /// Returns whether this is a site's list from which hooks may be missing by accident.
    pub(super) fn is_provisional(&self) -> bool {
        self.assignment
            .as_ref()
            .is_some_and(|assignment| !assignment.is_deliberate)
    }
}

pub(super) type Fetched = Result<Snapshot, HookKeysError>;

/// A handle to the task that reads hook definitions from the cluster's keys. Dropping the handle
/// aborts the task.
pub(super) struct Fetcher {
    pub(super) results: mpsc::Receiver<Fetched>,
    task: JoinHandle<()>,
}

impl Fetcher {
    /// Starts the task. `clusters` has the IDs of the clusters from which the host's hooks come.
    pub(super) fn start(client: &Arc<Client>, origin: &Origin, clusters: BTreeSet<String>) -> Self {
        let (sender, results) = mpsc::channel(1);
        let task = spawn_local(run(Arc::clone(client), origin.clone(), clusters, sender));
        Self { results, task }
    }
}

impl Drop for Fetcher {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn run(
    client: Arc<Client>,
    origin: Origin,
    mut clusters: BTreeSet<String>,
    results: mpsc::Sender<Fetched>,
) {
    let mut prefixes = origin.to_prefixes();
    let relisting = if let Origin::Site(site) = &origin {
        prefixes.prefixes.push(layout::inventory_prefix(site));
        Relisting::Never
    } else {
        Relisting::Always
    };
    let mut watch = PrefixWatch::start(&client, &prefixes, relisting);
    let mut backoff = RETRIES;

    loop {
        watch.mark_seen();
        let fetched = Box::pin(fetch(&client, &origin, &mut clusters)).await;

        let needs_retry = fetched.as_ref().map_or(true, Snapshot::is_provisional);
        if results.send(fetched).await.is_err() {
            return;
        }

        if needs_retry {
            // Retry after the backoff delay or the next key change, whichever comes first.
            let _ = timeout(backoff.next_delay(), watch.changed()).await;
            client.reload_credentials();
        } else if relisting == Relisting::Never {
            // Fetch at an interval too, because a host gets no event for a directory that it may only partly read.
            backoff.reset();
            let _ = timeout(to_idle_interval(1), watch.changed()).await;
        } else {
            backoff.reset();
            watch.changed().await;
        }
    }
}

async fn fetch(client: &Client, origin: &Origin, clusters: &mut BTreeSet<String>) -> Fetched {
    let (keys, assignment) = match origin {
        Origin::Prefixes(prefixes) => (client.fetch_hook_keys(prefixes).await?, None),
        Origin::Site(site) => {
            let listed = client.fetch_site_hooks(site).await?;
            let assignment = Assignment {
                target: listed.target,
                is_deliberate: listed.is_deliberate,
            };
            (listed.hooks, Some(assignment))
        }
    };

    let cluster = client.cluster_id().unwrap_or_default();
    clusters.insert(cluster.clone());
    let applied = match origin {
        Origin::Prefixes(prefixes) if clusters.len() > 1 => {
            fetch_applied(client, prefixes, keys.index).await?
        }
        Origin::Prefixes(_) | Origin::Site(_) => Vec::new(),
    };

    Ok(Snapshot {
        keys,
        cluster,
        applied,
        assignment,
    })
}

async fn fetch_applied(
    client: &Client,
    prefixes: &HookPrefixes,
    index: u64,
) -> Result<Vec<String>, HookKeysError> {
    let mut applied = Vec::new();
    for prefix in &prefixes.prefixes {
        let fetched = fetch_applied_prefixes(client, prefixes.api, prefix, index).await;
        match fetched.map_err(RecordError::from) {
            Ok(found) => applied.extend(found),
            Err(error) if error.fault() == Fault::Unavailable => {
                return Err(HookKeysError::Unavailable(error.to_string()));
            }
            // If the history is refused, the lost hooks stay held, and the others can still change.
            Err(_) => {}
        }
    }
    Ok(applied)
}
