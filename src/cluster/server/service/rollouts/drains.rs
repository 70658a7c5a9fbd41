//! Handles the requests that begin and end a drain, which takes a host out of service for
//! maintenance or a reboot.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use oxetcd_base::access::{Need, Principal};
use oxetcd_fleet::report::PrimaryFacts;
use oxetcd_fleet::rollout::{
    Cause, Change, DrainCommand, FleetRequest, REBOOT_LOCK, RebootRequest, Refusal, Response,
    Verdict,
};
use oxetcd_lifecycle::membership::reports::Reports;

use super::records::{RecordError, to_origin};
use super::rollout_rights::to_trust;
use crate::service::Service;

/// The maximum time that `DrainMode::Wait` waits for a drain to be granted. Keep it well below the
/// 30 s request timeout of clients.
const WAIT_MAX: Duration = Duration::from_secs(10);

const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The action to take if an operator's drain cannot be granted yet.
///
/// The mode is sent as the query parameter `mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DrainMode {
    /// The member waits briefly, and responds with an error if the drain is still blocked. This is
    /// the default.
    Wait,
    /// If the drain is blocked, the member responds with [`Verdict::Wait`] at once.
    Try,
    /// The host is drained without waiting, even if that takes a service down.
    Force,
}

impl Service {
    /// Begins or ends a drain of the caller's own host. This requires root, unless the drain is for a reboot.
    pub(crate) async fn drain_own_host(
        &self,
        caller: &Principal,
        reports: &Reports,
        host: String,
        command: DrainCommand,
        mode: DrainMode,
    ) -> Result<Response, RecordError> {
        let store = self.read_latest().await?;
        let may = |need, key| store.access().allows(caller, need, key);
        let may_reboot = matches!(caller, Principal::Host(_)) || may(Need::Write, REBOOT_LOCK);
        let is_allowed =
            command.cause == Cause::Reboot && may_reboot || may(Need::ChangeCluster, "");
        if !is_allowed || !store.hosts().admits(caller) {
            return Err(RecordError::Denied);
        }

        // Refuse the reboot if several daemons report under this host's name. They may be clones
        // with the same machine id, and each would believe that it holds the reboot lock.
        let is_reboot = command.cause == Cause::Reboot && command.reason.is_some();
        if is_reboot && !store.has_member_named(&host) && reports.is_contested(&host) {
            return Err(Refusal::Copied(host).into());
        }

        let reboot_queue = if command.cause == Cause::Reboot {
            command.queue.as_ref()
        } else {
            None
        };
        let Some(queue) = reboot_queue else {
            let is_trusted = to_trust(&store, caller).is_trusted();
            await_primary_check(reports, &host, &command, mode).await;
            return self.drain(host, command, mode, is_trusted).await;
        };

        let change = Change::Reboot(RebootRequest {
            host: host.clone(),
            reason: command.reason,
            seen: command.seen.unwrap_or_else(|| self.records_revision()),
            is_overdue: queue.is_overdue,
            origin: to_origin(&store, caller, &queue.services),
        });
        let mut response = self.change_records(&change).await?;
        self.add_queue_status(&mut response, &host, None, false);
        Ok(response)
    }

    /// Begins or ends a drain of `host`.
    ///
    /// Only with `is_trusted` does the drain of a reboot make the host's services count as down
    /// when another host asks for its turn in a rollout.
    pub(crate) async fn drain(
        &self,
        host: String,
        command: DrainCommand,
        mode: DrainMode,
        is_trusted: bool,
    ) -> Result<Response, RecordError> {
        let started = Instant::now();
        loop {
            let response = self.try_drain(&host, &command, mode, is_trusted).await?;
            let Verdict::Wait(obstacle) = &response.verdict else {
                return Ok(response);
            };
            if mode == DrainMode::Try {
                return Ok(response);
            }

            // Report a refused drain as an error, because a script may assume from status 200 that
            // the host is drained.
            let blocker = response.blocker.as_ref();
            let reason =
                blocker.map_or_else(|| obstacle.to_string(), |blocker| blocker.reason.clone());
            if command.cause == Cause::Reboot {
                return Err(RecordError::Postponed(format!(
                    "{host} may not reboot yet: {reason}"
                )));
            }
            let is_stuck = blocker.is_some_and(|blocker| blocker.is_stuck);
            if started.elapsed() >= WAIT_MAX || is_stuck {
                return Err(RecordError::Conflict(format!(
                    "{host} is not drained: {reason}; try again later, or drain it anyway with \
                     etcdctl host drain --force, or with ?mode=force"
                )));
            }

            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn try_drain(
        &self,
        host: &str,
        command: &DrainCommand,
        mode: DrainMode,
        is_trusted: bool,
    ) -> Result<Response, RecordError> {
        let seen = || command.seen.unwrap_or_else(|| self.records_revision());

        if command.cause == Cause::Operator
            && mode == DrainMode::Force
            && let Some(reason) = &command.reason
        {
            let request = FleetRequest::ForcedDrain {
                host: host.to_owned(),
                reason: reason.clone(),
                seen: seen(),
            };
            return Ok(self.coordinate(&request).await?.response);
        }

        let change = Change::Drain {
            host: host.to_owned(),
            cause: command.cause,
            reason: command.reason.clone(),
            seen: seen(),
            // The coordinator reads the services from the host's report.
            services: is_trusted.then(Vec::new),
        };
        self.change_records(&change).await
    }
}

/// Waits before an operator's drain until the report of `host` would show a switchover that has just happened.
///
/// A caller that does not let the member wait must allow for that delay itself.
pub(crate) async fn await_primary_check(
    reports: &Reports,
    host: &str,
    command: &DrainCommand,
    mode: DrainMode,
) {
    let begins_drain = command.cause == Cause::Operator && command.reason.is_some();
    if mode == DrainMode::Wait
        && begins_drain
        && let Some(delay) = PrimaryFacts::find_detection_time(&reports.list_services(host).0)
    {
        sleep(delay.min(WAIT_MAX)).await;
    }
}
