//! The coordinator in the daemon, from cluster version 6 on. Any member authorizes a request, and the `leader` decides it
//! and commits the decision as one or more log `entries`.

mod entries;
mod hook_cache;
mod leader;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use self::leader::LeaderCoordinator;
use super::record_error::RecordError;
use super::{Refused, Service};
use crate::fleet::rollout::{FleetRequest, ListedBlocker, Response};
use crate::membership::Administration;
use crate::membership::coordinator_access::FleetReply;

/// The time between two requests of a host while a new leader waits for reports.
const NEW_LEADER_PAUSE: Duration = Duration::from_millis(500);

/// A member's own coordinator, and its way to that of the leader.
pub(super) struct Coordination {
    own: Arc<LeaderCoordinator>,
    administration: Administration,
}

/// The result of a request that may change the records.
pub(super) struct Committed {
    pub(super) response: Response,
    pub(super) has_changed: bool,
}

impl Service {
    /// Lets this member forward requests to the leader, and decide those of others while it leads.
    pub(crate) fn connect_coordinator(&self, administration: &Administration) {
        self.coordination.get_or_init(|| {
            let own = LeaderCoordinator::new(self.handle.clone(), administration.reports.clone());
            let shared = own.clone();
            administration.set_coordinator(Box::new(move |request| {
                Box::pin(shared.clone().decide(Some(request)))
            }));

            Coordination {
                own,
                administration: administration.clone(),
            }
        });
    }

    /// Runs the coordinator's timer whenever this member leads. Call [`Service::connect_coordinator`] first.
    pub(crate) async fn run_coordinator(self: Arc<Self>) {
        if let Some(coordination) = self.coordination.get() {
            coordination.own.clone().keep_ticking().await;
        }
    }

    /// Has the leader decide an authorized request, and returns once this member has applied the decision.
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

        // The records do not show this wait, so the host's watch will tell it to ask again at once. Pace that loop.
        let blocker = committed.response.blocker.as_ref();
        if blocker.is_some_and(|blocker| blocker.kind == ListedBlocker::NEW_LEADER) {
            sleep(NEW_LEADER_PAUSE).await;
        }
        Ok(committed)
    }
}
