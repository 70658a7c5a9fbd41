//! The delivery of requests about rollouts, drains and reboots to the coordinator on the leader.
//!
//! ```text
//! request   17 · a `FleetRequest` as JSON
//! response  a `FleetReply` as JSON
//! ```

use std::time::Duration;

use bytes::Bytes;
use tokio::time::{sleep, timeout};

use oxetcd_base::cluster::{Member, Refusal};
use oxetcd_fleet::report::to_json;
use oxetcd_fleet::rollout::FleetRequest;

use super::Administration;
use super::admin::Leader;
use super::coordinator_access::{FleetHandler, FleetReply};

/// The first byte of such a request on an administration link.
pub(super) const COORDINATE: u8 = 17;

/// The longest request. A link carries 64 KiB, including the author.
const REQUEST_BYTES_MAX: usize = 62 << 10;

/// The interval at which a member that waits for a response checks that the leader is still the same.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The longest wait behind other forwarded requests. A request then fails, and its client repeats it.
const FORWARD_WAIT_MAX: Duration = Duration::from_secs(5);

impl Administration {
    /// Sets this member's coordinator, for all clones. Only the first call has an effect.
    pub fn set_coordinator(&self, handler: FleetHandler) {
        self.coordinator.own.get_or_init(|| handler);
    }

    /// Has the leader decide a request. It is repeated after a change of leader, which its `seen` makes safe.
    ///
    /// # Errors
    ///
    /// [`Refusal::Unavailable`]: no leader has responded in time. The request may still take effect.
    pub async fn ask_coordinator(&self, request: &FleetRequest) -> Result<FleetReply, Refusal> {
        // Apply the limit on the leader too, so that the result does not depend on the member.
        let encoded = [vec![COORDINATE], to_json(request)].concat();
        if encoded.len() > REQUEST_BYTES_MAX {
            return Ok(FleetReply::Invalid(format!(
                "the request exceeds {REQUEST_BYTES_MAX} bytes: use fewer or shorter keys"
            )));
        }

        let attempt = || async {
            match self.find_leader(false)? {
                Leader::ThisMember => self.decide_here(request.clone()).await,
                Leader::Other(leader) => self.decide_at(&leader, &encoded).await,
            }
        };
        self.retry(false, attempt).await
    }

    /// Responds to a request that another member has authorized and forwarded.
    pub(super) async fn handle_fleet_request(&self, json: &[u8]) -> Result<Bytes, Refusal> {
        let reply = match serde_json::from_slice(json) {
            Ok(request) => self.decide_here(request).await?,
            Err(error) => FleetReply::Unable(format!(
                "the leader {} cannot read this request ({error}): upgrade it",
                self.local.name
            )),
        };
        Ok(to_json(&reply).into())
    }

    async fn decide_here(&self, request: FleetRequest) -> Result<FleetReply, Refusal> {
        match self.coordinator.own.get() {
            Some(decide) => decide(request).await,
            None => Err(Refusal::NotLeader { leader: None }),
        }
    }

    async fn decide_at(&self, leader: &Member, request: &[u8]) -> Result<FleetReply, Refusal> {
        let forwarding = async {
            let acquiring = timeout(FORWARD_WAIT_MAX, self.coordinator.forwards.acquire());
            let _permit = acquiring.await.map_err(|_| Refusal::Busy)?;
            self.forward(leader, request).await
        };

        // Do not wait for the link to time out, because a leader that hangs is replaced much sooner.
        let leader_change = async {
            while self.handle.applied().raft_status.leader == Some(leader.id) {
                sleep(LEADER_CHECK_INTERVAL).await;
            }
        };
        let json = tokio::select! {
            response = forwarding => response?,
            () = leader_change => return Err(Refusal::LeadershipLost),
        };

        Ok(serde_json::from_slice(&json).unwrap_or_else(|error| {
            FleetReply::Unable(format!(
                "cannot read the response of the leader {} ({error}): upgrade {}",
                leader.name, self.local.name
            ))
        }))
    }
}
