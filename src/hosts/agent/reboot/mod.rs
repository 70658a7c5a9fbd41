//! Reboots this host while holding the cluster-wide reboot lock, which limits how many hosts reboot
//! at once. The lock is compatible with locksmith, CoreOS's reboot manager.
//!
//! - `plan` decides on the next step.
//! - `before` carries out the steps up to the reboot.
//! - `after` carries out the steps once the host has booted.
//! - `pending` keeps the state on disk across the reboot.

mod after;
mod before;
mod daemon;
mod error;
mod lock;
mod pending;
mod plan;
mod restraint;
mod system;
mod withdrawal;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use oxetcd_base::cluster::Address;
use oxetcd_base::util::escape::escape_controls;
use oxetcd_client::Client;
use oxetcd_system::host::{stderr, systemd};

pub use self::after::finish;
pub use self::before::{describe_wait, reboot};
pub use self::daemon::Daemon;
pub use self::error::{RebootError, RebootFailure};
pub use self::lock::Lock;
pub use self::plan::{Holder, Voter};
pub use self::system::read_machine_id;

/// The delay before the state of the host and cluster is read again.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The timeout for watching the reboot lock or the reboot queue for a change.
///
/// A host that has waited this long behind another queued host also asks to overtake that host.
const WATCH_TIMEOUT: Duration = Duration::from_secs(30);

/// The total time allowed for one step of a reboot, such as identifying this host or cancelling the
/// reboot.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);

/// The interface through which a reboot reaches the cluster and formats errors. The command that
/// starts the reboot implements it.
#[allow(async_fn_in_trait, reason = "no caller needs its futures to be `Send`")]
pub trait RebootSession {
    fn client(&self) -> &Arc<Client>;

    /// Creates a client that uses this session's settings, but connects only to `address`.
    fn connect(&self, address: Address) -> Client;

    /// Lists the voting members. If `checks` is set, also probes their health, which costs one
    /// request per member.
    async fn list_voters(&self, checks: bool) -> Result<Vec<Voter>, RebootFailure>;

    fn describe(&self, error: RebootError) -> String;
}

/// A reporter that sends the reboot's status line to stderr and systemd whenever the line changes.
#[derive(Default)]
struct Progress {
    last: String,
    shows_outage: bool,
}

impl Progress {
    fn show(&mut self, status: &str) {
        self.shows_outage = false;
        if status != self.last {
            let line = escape_controls(status).replace('\n', "; ");
            stderr::line(&line);
            systemd::ready(&line);
            status.clone_into(&mut self.last);
        }
    }

    async fn wait_for(&mut self, reason: &str) {
        self.show(&format!("waiting for {reason}"));
        sleep(POLL_INTERVAL).await;
    }

    /// Handles a failed step. Returns `Ok` when the step should be retried, or the error if it is
    /// fatal.
    async fn recover(
        &mut self,
        session: &impl RebootSession,
        failure: RebootFailure,
    ) -> Result<(), RebootError> {
        match failure {
            RebootFailure::Conflict => {}
            RebootFailure::Unavailable(error) => {
                session.client().prefer_next();
                // Log only the first error of an outage. Each retry goes to another member and gets
                // a different error text, so every retry would otherwise log a line.
                if !self.shows_outage {
                    self.show(&format!(
                        "waiting for the cluster: {}",
                        session.describe(error)
                    ));
                    self.shows_outage = true;
                }
                sleep(POLL_INTERVAL).await;
            }
            RebootFailure::Fatal(error) => return Err(error),
        }
        Ok(())
    }
}

/// Runs `step` with [`STEP_TIMEOUT`], and reports a timeout as a retryable failure.
async fn limit<T>(
    step: impl Future<Output = Result<T, RebootFailure>>,
) -> Result<T, RebootFailure> {
    let silence = || RebootFailure::Unavailable(RebootError::Refused(String::from("no response")));
    timeout(STEP_TIMEOUT, step)
        .await
        .unwrap_or_else(|_| Err(silence()))
}

/// Retries a change of the reboot lock until it does not conflict with a concurrent write.
pub async fn without_conflict<T>(
    change: impl AsyncFn() -> Result<T, RebootFailure>,
) -> Result<T, RebootError> {
    loop {
        match change().await {
            Ok(result) => return Ok(result),
            Err(RebootFailure::Conflict) => {}
            Err(RebootFailure::Unavailable(error) | RebootFailure::Fatal(error)) => {
                return Err(error);
            }
        }
    }
}
