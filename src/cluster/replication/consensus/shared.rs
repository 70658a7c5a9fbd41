//! The state through which the driver wakes the users of its handles.

use std::sync::Arc;

use tokio::sync::watch;

use oxetcd_base::cluster::MemberId;
use oxetcd_store::mvcc::WatchIndex;

#[derive(Default)]
pub(super) struct Shared {
    /// The registry of v3 watches. The driver wakes them after applying entries.
    pub(super) watches: Arc<WatchIndex>,
    /// The channel on which the driver publishes the current revision of the rollout and drain records.
    pub(super) records_revision: watch::Sender<u64>,
    /// The channel on which the driver publishes the term and its leader.
    pub(super) leadership: watch::Sender<(u64, Option<MemberId>)>,
    /// The channel on which the driver publishes the ID of the history's last key change.
    pub(super) last_key_change: watch::Sender<u64>,
    /// A channel that counts the live `StopDelay` guards, which delay this member's shutdown.
    /// Each guard is one receiver.
    pub(super) stop_delays: watch::Sender<()>,
}
