//! Refuses a wait that could not see the hooks of the caller's own host.
//!
//! Hooks report through their host's daemon. Without one, as with the client package, a change
//! could fail on this host while the wait says that it has passed.

use std::path::Path;

use oxetcd_agent::hook::status::{self, HookStatus};
use oxetcd_base::api::Api;

use crate::Exit;
use crate::frame::hook_directories::STATE_DIRECTORY;
use crate::frame::session::Session;

/// Fails if a state hook of this host watches one of `roots`, and cannot report to the cluster.
pub(super) async fn refuse_unseen_hook(
    session: &Session,
    api: Api,
    roots: &[String],
) -> Result<(), Exit> {
    let client = &session.client;
    let cluster = client.fetch_cluster_id().await;
    let is_affected = |hook: &HookStatus| {
        let is_running_here =
            hook.process.is_some() && cluster.is_some() && hook.cluster == cluster;
        let scope = hook.progress.as_ref().map(|progress| &progress.scope);
        is_running_here
            && scope.is_some_and(|scope| roots.iter().any(|root| scope.overlaps(api, root)))
    };

    let hooks = status::read_all(Path::new(STATE_DIRECTORY)).unwrap_or_default();
    let Some((name, _)) = hooks.iter().find(|(_, hook)| is_affected(hook)) else {
        return Ok(());
    };
    if client.local_daemon().find_socket_in(client).await.is_some() {
        return Ok(());
    }

    Err(Exit::refused(format!(
        "nothing was changed, because a wait cannot see the hook {name} of this host, which has no running daemon to report \
         through: start etcd here, as a worker if the host is no member, or write without a wait and look at etcdctl hook status"
    )))
}
