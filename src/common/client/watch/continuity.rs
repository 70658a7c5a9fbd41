//! The proof that a resumed watch continues the history of the one before it, so that its keys need no new listing.
//!
//! The cluster's id and index do not prove that: members that start from copies of their data directories keep the id, and
//! may pass the old index again. But each such rollback stops all members. So a member of the same cluster that was already
//! running while the earlier watch worked has the same history.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::time::timeout;

use oxetcd_base::cluster::Address;
use oxetcd_system::net::watch::UPTIME_HEADER;

use crate::liveness::HEARTBEAT_TIMEOUT;
use crate::response::read_number;
use crate::{Client, Request};

/// The facts about the last stream of a watch. Its times count from the boot, and so include a suspend.
#[derive(Default)]
pub(crate) struct Continuity {
    source: Option<String>,
    /// A time at which it certainly worked.
    worked_at: Duration,
    checked_at: Duration,
}

impl Continuity {
    /// Records a new stream, and returns whether it continues the last one.
    ///
    /// `source` identifies its cluster and its caller's rights. It is none if the stream may leave out events.
    pub(crate) async fn begin(
        &mut self,
        client: &Client,
        member: &Address,
        source: Option<String>,
    ) -> bool {
        let began_at = now();
        let is_continuous = source.is_some()
            && source == self.source
            && fetch_uptime(client, member)
                .await
                .is_some_and(|uptime| self.worked_at + uptime > now());

        *self = Self {
            source,
            worked_at: began_at,
            checked_at: began_at,
        };
        is_continuous
    }

    /// Records that the member has passed a check while the stream was open.
    pub(crate) fn confirm(&mut self) {
        // Count only the check before, because the end of the stream may be on its way.
        self.worked_at = std::mem::replace(&mut self.checked_at, now());
    }
}

async fn fetch_uptime(client: &Client, member: &Address) -> Option<Duration> {
    let request = Request::page("/v2/cluster-version");
    let probing = Box::pin(client.follow_redirects(member, &request));
    let (_, response) = timeout(HEARTBEAT_TIMEOUT, probing).await.ok()?.ok()?;
    read_number(&response.headers, UPTIME_HEADER).map(Duration::from_millis)
}

fn now() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}
