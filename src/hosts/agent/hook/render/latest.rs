//! Renders the latest keys in the hook service. It retries after host failures, reports slow renderings, and cancels stale ones.

use std::future::pending;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use oxetcd_client::Client;
use oxetcd_hookfile::copies::CopyError;
use oxetcd_hookfile::render::{ClaimError, PrepareError};
use oxetcd_template::watched::tree::Tree;

use super::complete::prepare_and_consult;
use super::prepare::{Prepared, look_up_host, prepare};
use crate::hook::keys::feed::Feed;
use crate::hook::plan::state::StatePlan;
use crate::hook::status::HookStatus;
use crate::hook::status::notify::Notify;

/// The time that a rendering must run before it appears in the hook's status.
/// This avoids status updates for fast renderings.
const SHOW_AFTER: Duration = Duration::from_millis(250);

/// The minimum time that a rendering runs before newer keys may cancel it.
const CANCEL_AFTER: Duration = Duration::from_secs(1);

/// The delay before retrying a rendering after a `HostFailure`.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The parts of a running hook that a rendering needs.
pub(crate) struct HookRenderer {
    pub(crate) plan: Arc<StatePlan>,
    pub(crate) client: Arc<Client>,
    pub(crate) feed: Rc<Feed>,
    pub(crate) notify: Rc<Notify>,
}

/// A local failure that is unrelated to the keys, such as a daemon that has not started yet. It must not halt a rollout.
struct HostFailure(String);

impl HookRenderer {
    /// Renders `tree`, switching to a newer snapshot if the rendering is cancelled or retried.
    /// Returns the result with the snapshot that was used, or `None` if the feed has ended.
    pub(crate) async fn render(
        &self,
        mut tree: Arc<Tree>,
        claimed: Result<(), ClaimError>,
    ) -> Option<(Prepared, Arc<Tree>)> {
        if claimed.is_err() {
            let refused = prepare(Arc::clone(&self.plan), Arc::clone(&tree), claimed).await;
            return Some((refused, tree));
        }

        let mut was_cancelled = false;
        let mut is_blocked = false;
        let prepared = loop {
            tokio::select! {
                biased;
                result = self.try_render(&tree) => match result {
                    Ok(prepared) => break prepared,
                    Err(HostFailure(cause)) => {
                        self.update(|status| status.block(&cause));
                        if !is_blocked {
                            self.print(&format!("{cause}; retrying"));
                        }
                        is_blocked = true;
                        sleep(RETRY_AFTER).await;
                    }
                },
                // Cancel at most once. Otherwise frequent key changes could keep a slow template
                // from finishing, or a runaway template from reaching its limit.
                () = self.wait_for_newer_keys(), if !was_cancelled => {
                    self.print("rendering cancelled, because the keys have changed");
                    was_cancelled = true;
                }
            }
            tree = self.feed.snapshot().await?;
        };

        if is_blocked {
            self.update(HookStatus::unblock);
        }

        // Leave `awaits_rendering` set after an error. Otherwise the hook would look up to date until the executor reports it.
        if prepared.files.is_ok() {
            self.update(|status| status.awaits_rendering = false);
        }
        Some((prepared, tree))
    }

    async fn try_render(&self, tree: &Arc<Tree>) -> Result<Prepared, HostFailure> {
        look_up_host(&self.plan, tree, &self.client)
            .await
            .map_err(|error| {
                HostFailure(format!(
                    "cannot ask the etcd of this host for `host` ({error})"
                ))
            })?;

        let prepared = tokio::select! {
            biased;
            prepared = Box::pin(prepare_and_consult(&self.plan, tree, &self.client)) => prepared,
            never = self.show_if_slow() => match never {},
        };

        if let Err(error) = &prepared.files
            && matches!(
                **error,
                PrepareError::Lost(_) | PrepareError::Copy(CopyError::Ambiguous(_))
            )
        {
            return Err(HostFailure(error.to_string()));
        }

        Ok(prepared)
    }

    async fn show_if_slow(&self) -> ! {
        sleep(SHOW_AFTER).await;
        self.update(|status| status.awaits_rendering = true);
        self.notify.report_soon();
        pending().await
    }

    /// Waits until the keys have changed, and have then been quiet for the hook's `wait`.
    async fn wait_for_newer_keys(&self) {
        let earliest = Instant::now() + CANCEL_AFTER;
        let mut feed = self.feed.state.clone();
        let mut version = feed.borrow().version;
        let mut next_change = async || {
            let changed = feed
                .wait_for(|state| state.version != version)
                .await
                .map(|state| state.version);
            match changed {
                Ok(newer) => version = newer,
                Err(_) => pending().await,
            }
        };

        next_change().await;
        loop {
            let wait = self.plan.hook.wait.unwrap_or_default();
            let quiet = wait
                .min
                .max(earliest.saturating_duration_since(Instant::now()));
            if timeout(quiet, next_change()).await.is_err() {
                return;
            }
        }
    }

    fn update<T>(&self, change: impl FnOnce(&mut HookStatus) -> T) {
        self.notify.update(&self.plan.name, change);
    }

    fn print(&self, text: &str) {
        self.notify.log(Some(&self.plan.name), text);
    }
}
