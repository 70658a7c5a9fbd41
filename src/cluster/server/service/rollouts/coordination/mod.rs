//! Connects the daemon to the coordinator, which schedules rollouts, drains and reboots.
//! Any member can authorize a request and forward it to the leader.
//!
//! - `leader` runs the coordinator on the leader.
//! - `entries` converts the coordinator's decisions into log entries.
//! - `hook_cache` caches the hook statuses from host reports.
//! - `watched_keys` tells the store which keys the state hooks watch.

mod entries;
mod hook_cache;
mod leader;
mod watched_keys;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use oxetcd_fleet::rollout::{FleetRequest, ListedBlocker, Response};
use oxetcd_lifecycle::membership::Administration;
use oxetcd_lifecycle::membership::coordinator_access::FleetReply;
use oxetcd_replication::consensus::Refused;

use self::leader::LeaderCoordinator;
use super::record_error::RecordError;
use crate::service::Service;

/// The delay before responding to a host while a new leader is still collecting status reports. It
/// keeps the host from retrying in a busy loop.
const NEW_LEADER_PAUSE: Duration = Duration::from_millis(500);

/// A handle to the coordinator, which schedules rollouts, drains and reboots on the leader.
/// `administration` sends requests to the leader, and `local` handles them while this member is the
/// leader.
pub(in crate::service) struct Coordination {
    local: Arc<LeaderCoordinator>,
    administration: Administration,
}

/// The result of a request that may change the rollout and drain records.
pub(super) struct Committed {
    pub(in crate::service) response: Response,
    pub(super) has_changed: bool,
}

impl Service {
    /// Sets up this member's handling of rollout, drain and reboot requests. The leader decides
    /// these requests, and other members forward them to the leader.
    pub(crate) fn connect_coordinator(&self, administration: &Administration) {
        self.coordination.get_or_init(|| {
            let local = LeaderCoordinator::new(self.handle.clone(), administration.reports.clone());
            let shared = local.clone();
            administration.set_coordinator(Box::new(move |request| {
                Box::pin(shared.clone().decide(Some(request)))
            }));

            Coordination {
                local,
                administration: administration.clone(),
            }
        });
    }

    /// Runs the coordinator's timer whenever this member leads. Call [`Service::connect_coordinator`] first.
    pub(crate) async fn run_coordinator(self: Arc<Self>) {
        if let Some(coordination) = self.coordination.get() {
            coordination.local.clone().keep_ticking().await;
        }
    }

    /// Submits an authorized request to the leader's coordinator, and returns once this member has applied the decision.
    pub(super) async fn coordinate(
        &self,
        request: &FleetRequest,
    ) -> Result<Committed, RecordError> {
        let coordination = self.coordination.get().ok_or(Refused::NoLeader)?;
        let reply = coordination.administration.ask_coordinator(request).await;
        let committed = match reply.map_err(|_| Refused::Unanswered)? {
            FleetReply::Decided {
                response,
                has_changed,
            } => Committed {
                response: *response,
                has_changed,
            },
            FleetReply::Invalid(message) => return Err(RecordError::Invalid(message)),
            FleetReply::Conflict(message) => return Err(RecordError::Conflict(message)),
            FleetReply::Unable(message) => return Err(RecordError::Postponed(message)),
        };

        if self.records_revision() < committed.response.revision {
            self.barrier().await?;
        }

        // Delay the response if a new leader is still collecting host reports, so that the host
        // does not retry in a busy loop. The host cannot watch for the collection to end, because
        // its progress is not replicated.
        let blocker = committed.response.blocker.as_ref();
        if blocker.is_some_and(|blocker| blocker.kind == ListedBlocker::NEW_LEADER) {
            sleep(NEW_LEADER_PAUSE).await;
        }
        Ok(committed)
    }
}
