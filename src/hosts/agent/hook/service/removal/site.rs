//! Keeps a site's service working until it may leave this host.

use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::watch;
use tokio::task::{JoinHandle, spawn_local};

use oxetcd_client::{Client, HookKeysError};
use oxetcd_fleet::rollout::order::OrderWait;

use super::rules::Blocker;
use crate::hook::install::balancer::leaving::follow_while_leaving;
use crate::hook::plan::state::StatePlan;
use crate::hook::process::shutdown::Stage;
use crate::hook::status::notify::Notify;

/// The task in which a leaving balancer follows its backends. It holds the hook's locks.
pub(super) struct Following {
    stage: watch::Sender<Stage>,
    task: JoinHandle<()>,
}

impl Following {
    pub(super) fn start(plan: StatePlan, client: &Arc<Client>, notify: &Rc<Notify>) -> Self {
        let (stage, receiver) = watch::channel(Stage::Running);
        let following = follow_while_leaving(plan, Arc::clone(client), receiver, Rc::clone(notify));
        Self {
            stage,
            task: spawn_local(following),
        }
    }

    /// Waits until a running reload has ended, and the locks are free.
    pub(super) async fn stop(self) {
        self.stage.send_replace(Stage::Retiring);
        // Ignore a panic, which has freed the locks too.
        let _ = self.task.await;
    }
}

/// Fails unless the site, as it is now, has deliberately taken the service `name` from this host.
///
/// An undo or a restore also ends the wait for the new hosts, possibly before this host hears of it.
pub(super) async fn check_departure(
    client: &Client,
    site: &str,
    name: &str,
) -> Result<(), Blocker> {
    let fetched = Box::pin(client.fetch_site_hooks(site)).await;
    let reason = match &fetched {
        Ok(listed) if listed.hooks.has_hook(name) => {
            format!("the site {site} still assigns it to this host")
        }
        Ok(listed) if listed.is_deliberate => return Ok(()),
        Ok(_) => format!("the site {site} must first be applied to this cluster"),
        Err(error) => format!("cannot read the site {site}: {error}"),
    };

    Err(Blocker::Fleet(OrderWait {
        reason,
        is_stuck: fetched.is_err_and(|error| !matches!(error, HookKeysError::Unavailable(_))),
        ..OrderWait::default()
    }))
}
