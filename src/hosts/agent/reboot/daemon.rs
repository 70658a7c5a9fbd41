//! Requests to this host's daemon over its Unix socket.

use serde_json::Value;
use tokio::time::sleep;

use oxetcd_client::report::read_own_report_with_hooks;
use oxetcd_client::{Client, Request};
use oxetcd_fleet::report::Report;
use oxetcd_fleet::rollout::{Cause, OwnRecords, QueueStatus, Response};

use super::{POLL_INTERVAL, RebootError, RebootFailure, RebootSession};

/// A client of the local daemon. It never fails over to another member, because requests such as a
/// drain affect the host that receives them.
pub struct Daemon {
    client: Client,
}

impl Daemon {
    /// Returns a client for this host's daemon, or `None` if the daemon's Unix socket does not
    /// exist.
    pub fn find(session: &impl RebootSession) -> Option<Self> {
        let socket = session.client().local_daemon().existing_socket()?;
        Some(Self {
            client: session.connect(socket),
        })
    }

    pub(super) async fn read_report(&self) -> Result<Report, RebootFailure> {
        let report = read_own_report_with_hooks(&self.client).await;
        report.map_err(|error| RebootFailure::Unavailable(RebootError::NoDaemon(error.to_string())))
    }

    /// Returns the reason why the daemon is unhealthy, or `None` if it is healthy.
    pub(super) async fn find_failure(&self) -> Result<Option<String>, RebootFailure> {
        let response = self.client.send(&Request::page("/health")).await?;
        let health: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let reason = health["reason"].as_str().unwrap_or("it is not healthy");
        Ok((health["health"] != "true").then(|| reason.to_owned()))
    }

    /// Reads this host's drains and rollout turns linearizably.
    pub(super) async fn fetch_records(&self) -> Result<OwnRecords, RebootFailure> {
        Ok(self.client.fetch_own_records().await?)
    }

    /// Asks the cluster for permission to take this host out of service. If it is granted, the cluster drains the host.
    pub(super) async fn request_reboot(
        &self,
        services: &[String],
        is_overdue: bool,
    ) -> Result<Response, RebootFailure> {
        Ok(self
            .client
            .ask_reboot("etcdctl reboot", services, is_overdue)
            .await?)
    }

    /// Waits until this host's status in the reboot queue differs from `known`.
    pub(super) async fn wait_for_room(&self, known: &QueueStatus) {
        while !self
            .client
            .watch_turn(None, known)
            .await
            .is_ok_and(|queue_status| queue_status.differs_from(known))
        {
            sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) async fn leave_queue(&self) -> Result<(), RebootFailure> {
        Ok(self.client.withdraw_reboot().await?)
    }

    /// Ends the drain that was started for a reboot. A drain by an operator stays in effect.
    pub async fn end_drain(&self) -> Result<(), RebootFailure> {
        Ok(self.client.set_drain(None, Cause::Reboot, None).await?)
    }
}

pub(super) fn has_drain(records: Option<&OwnRecords>, cause: Cause) -> bool {
    records.is_some_and(|records| records.drains.iter().any(|drain| drain.cause == cause))
}
