//! The interface between a member's administration and the coordinator, which the service provides.

use std::sync::OnceLock;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use oxetcd_base::cluster::Refusal;
use oxetcd_fleet::rollout::{self, FleetRequest, Response};

/// The number of requests that a member forwards at a time. Each takes a link, and a changed key makes all hosts ask at once.
const FORWARDS_MAX: usize = 16;

/// A member's access to its own coordinator, and to that of another leader.
pub(super) struct CoordinatorAccess {
    pub(super) own: OnceLock<FleetHandler>,
    pub(super) forwards: Semaphore,
}

/// A member's coordinator. It fails with a temporary refusal unless the member leads and has a quorum.
pub type FleetHandler =
    Box<dyn Fn(FleetRequest) -> BoxFuture<'static, Result<FleetReply, Refusal>> + Send + Sync>;

/// The coordinator's reply. Refusals are text, so that a member can relay those of a later release.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FleetReply {
    Decided {
        response: Box<Response>,
        /// Whether the decision has changed the records.
        has_changed: bool,
    },
    /// The request is malformed.
    Invalid(String),
    /// The records do not allow the request.
    Conflict(String),
    /// This leader cannot decide anything.
    Unable(String),
}

impl Default for CoordinatorAccess {
    fn default() -> Self {
        Self {
            own: OnceLock::new(),
            forwards: Semaphore::new(FORWARDS_MAX),
        }
    }
}

impl From<rollout::Refusal> for FleetReply {
    fn from(refusal: rollout::Refusal) -> Self {
        use rollout::Refusal::{InvalidName, InvalidStep, LargeStep, LongReason};

        if matches!(
            refusal,
            InvalidName(..) | InvalidStep | LargeStep | LongReason
        ) {
            Self::Invalid(refusal.to_string())
        } else {
            Self::Conflict(refusal.to_string())
        }
    }
}
