//! Resolves a deadlock between a stopping announcer and the host's daemon.
//!
//! The announcer's unit has `After=etcd.service`. systemd runs stop jobs before start jobs, so it
//! does not start the daemon until the announcer has exited. But the announcer needs the daemon to
//! remove its key.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use oxetcd_client::{Client, Fault};
use oxetcd_system::host::stderr;

use crate::systemd::{Job, UnitState, list_jobs, run_systemctl};

const DAEMON: &str = "etcd.service";

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The timeout of the request that checks whether the cluster is reachable without the daemon.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Lets a queued start of the daemon overtake this announcer's stop. Returns only if that is
/// impossible and no other endpoint responds, in which case the announcer must exit.
pub(super) async fn wait_for_deadlock(client: &Client) {
    loop {
        sleep(POLL_INTERVAL).await;
        let Some(jobs) = list_jobs_if_queued().await else {
            continue;
        };

        // Keep the order while another unit is starting, because the daemon may need that unit.
        if !jobs.iter().any(|job| job.kind == "start" && job.is_running) {
            stderr::line(format_args!(
                "starting {DAEMON}, which systemd has queued behind this stop"
            ));
            run_systemctl(&[
                "start",
                "--no-block",
                "--no-ask-password",
                "--job-mode=ignore-dependencies",
                DAEMON,
            ])
            .await;
        }

        if !is_reachable(client).await && list_jobs_if_queued().await.is_some() {
            return;
        }
    }
}

/// Returns systemd's jobs if the daemon is down, and its start is waiting for another job.
async fn list_jobs_if_queued() -> Option<Vec<Job>> {
    let jobs = list_jobs().await.ok()?;
    let job = jobs.iter().find(|job| job.unit == DAEMON)?;
    let is_waiting = !job.is_running && matches!(job.kind.as_str(), "start" | "restart");

    // While a requested restart waits, the daemon still serves.
    if !is_waiting || UnitState::query(DAEMON).await?.is_active() {
        return None;
    }
    Some(jobs)
}

async fn is_reachable(client: &Client) -> bool {
    match timeout(PROBE_TIMEOUT, Box::pin(client.fetch_own_records())).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => error.fault() != Fault::Unavailable,
        Err(_) => false,
    }
}
