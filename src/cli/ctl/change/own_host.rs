//! Finds the hooks of the caller's own host that no wait can see.
//!
//! Hooks report through their host's daemon. Without one, as with the client package, a change
//! could fail on this host while the wait says that it has passed.

use std::path::Path;
use std::time::Duration;

use tokio::time::timeout;

use oxetcd_agent::hook::status::{self, Statuses};
use oxetcd_base::api::Api;
use oxetcd_client::Client;
use oxetcd_client::other_etcd::find_other_etcd;
use oxetcd_fleet::rollout::KeyScope;

use crate::Exit;
use crate::frame::hook_directories::STATE_DIRECTORY;
use crate::frame::session::Session;

/// The longest wait for the cluster in a status, which must also work without it.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

const CAUSE: &str = "which has no running daemon to report through: start etcd here, as a worker if the host is no member";

/// Fails if a hook of this host watches one of `roots`, and cannot report to the cluster.
pub(super) async fn refuse_unseen_hook(
    session: &Session,
    api: Api,
    roots: &[String],
) -> Result<(), Exit> {
    let hooks = status::read_all(Path::new(STATE_DIRECTORY)).unwrap_or_default();
    let is_affected = |scope: &KeyScope| roots.iter().any(|root| scope.overlaps(api, root));

    match find_unseen(&session.client, &hooks, is_affected).await {
        Some(name) => Err(Exit::refused(format!(
            "nothing was changed, because a wait cannot see the hook {name} of this host, {CAUSE}, \
             or write without a wait and look at etcdctl hook status"
        ))),
        None => Ok(()),
    }
}

/// Returns a warning if the waits of other hosts leave out the `hooks` of this host.
pub(crate) async fn describe_unseen_host(client: &Client, hooks: &Statuses) -> Option<String> {
    let checking = async {
        find_unseen(client, hooks, |_| true).await?;
        // A server that is etcd itself has no waits.
        if find_other_etcd(client).await.is_some() {
            return None;
        }
        Some(format!(
            "no --wait or automatic undo includes this host, {CAUSE}"
        ))
    };
    timeout(STATUS_TIMEOUT, checking).await.ok()?
}

/// Returns the name of a selected hook that follows the cluster of `client`, if this host has no daemon there.
async fn find_unseen<'h>(
    client: &Client,
    hooks: &'h Statuses,
    is_selected: impl Fn(&KeyScope) -> bool,
) -> Option<&'h str> {
    let mut running = Vec::from_iter(hooks);
    running.retain(|(_, hook)| {
        let scope = hook.progress.as_ref().map(|progress| &progress.scope);
        let scope = scope.or(hook.event_scope.as_ref());
        hook.process.is_some() && scope.is_some_and(&is_selected)
    });
    if running.is_empty() || client.local_daemon().find_socket_in(client).await.is_some() {
        return None;
    }

    let cluster = client.fetch_cluster_id().await?;
    let (name, _) = running
        .into_iter()
        .find(|(_, hook)| hook.cluster.as_ref() == Some(&cluster))?;
    Some(name.as_str())
}
