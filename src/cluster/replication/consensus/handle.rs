//! The handle through which requests reach the Raft event loop (the driver): writes, linearizable
//! reads, watches and membership changes.

use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use bytes::Bytes;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use oxetcd_base::access::Author;
use oxetcd_base::cluster::{MemberId, Refusal};
use oxetcd_store::mvcc::WatchIndex;
use oxetcd_store::{Command, Interest, SCAN_MAX, codec};

use super::applied_state::AppliedState;
use super::authorship::find_author;
use super::backup::Backup;
use super::change::ClusterChange;
use super::driver::submissions::submit;
use super::input::{DriverHealth, DriverInput, DriverRequest, InputSender, StartedWatch, Write};
use super::message::{LeaseRequest, LeaseResponse};
use super::metrics::Metrics;
use super::pending::subscriptions::search_history;
use super::response::{Refused, Responder, V2Written, V3Written};
use super::shared::Shared;

/// Maximum number of pending writes at one member. Further writes are refused with [`Refused::Busy`].
pub(crate) const PENDING_WRITES_MAX: usize = 4096;

/// A guard that briefly delays the member's shutdown, so that its holder can still commit a write.
pub type StopDelay = watch::Receiver<()>;

/// A handle for sending requests to this member's Raft event loop (the driver). It is cheap to
/// clone.
#[derive(Clone)]
pub struct Handle {
    inputs: Arc<InputSender>,
    write_permits: Arc<Semaphore>,
    applied: Arc<RwLock<AppliedState>>,
    shared: Arc<Shared>,
}

impl Handle {
    pub(super) fn new(
        inputs: InputSender,
        applied: Arc<RwLock<AppliedState>>,
        shared: Arc<Shared>,
    ) -> Self {
        Self {
            inputs: Arc::new(inputs),
            write_permits: Arc::new(Semaphore::new(PENDING_WRITES_MAX)),
            applied,
            shared,
        }
    }

    /// Creates a handle whose driver has stopped, so that each request fails at once. It is for tests.
    pub fn without_driver(applied: AppliedState) -> Self {
        let (inputs, _) = mpsc::unbounded_channel();
        Self::new(inputs, Arc::new(RwLock::new(applied)), Arc::default())
    }

    /// Commits `command`, and returns once a quorum has it on disk and this member has applied it.
    ///
    /// # Errors
    ///
    /// - [`Refused::Busy`]: [`PENDING_WRITES_MAX`] writes are pending, or the leader had no room for this one.
    /// - [`Refused::NoLeader`]: there was no leader. The command will not be applied.
    /// - [`Refused::Unanswered`]: the command timed out, but may still be applied.
    /// - [`Refused::Stopping`]: the driver has stopped. Other members may still apply the command.
    pub async fn write_v2(&self, command: Command) -> Result<V2Written, Refused> {
        self.write_encoded(codec::encode_command(&command)).await
    }

    /// Commits an encoded command, as [`Handle::write_v2`] does.
    pub async fn write_encoded(&self, command: Bytes) -> Result<V2Written, Refused> {
        let (response, result) = oneshot::channel();
        self.submit_write(command, Responder::V2(response), None)?;
        result.await.unwrap_or(Err(Refused::Stopping))
    }

    /// Submits an encoded v3 command at once, even if the returned future is never polled. Fails in
    /// the same cases as [`Handle::write_v2`].
    ///
    /// A command can still be applied after it has timed out. To learn of such a late write, pass
    /// `overdue`. The timeout error then goes to that channel, and the future keeps waiting for the
    /// result.
    pub fn write_v3(
        &self,
        command: Bytes,
        overdue: Option<mpsc::Sender<Refused>>,
    ) -> impl Future<Output = Result<V3Written, Refused>> + use<> {
        let (response, result) = oneshot::channel();
        let submitted = self.submit_write(command, Responder::V3(response), overdue);
        async move {
            submitted?;
            result.await.unwrap_or(Err(Refused::Stopping))
        }
    }

    fn submit_write(
        &self,
        command: Bytes,
        responder: Responder,
        overdue: Option<mpsc::Sender<Refused>>,
    ) -> Result<(), Refused> {
        let permit = self.write_permits.clone().try_acquire_owned();
        let permit = permit.map_err(|_| Refused::Busy)?;

        let command = match self.find_recordable_author() {
            Some(author) => codec::encode_authored(&author, &command),
            None => command,
        };

        let write = Write {
            command,
            responder,
            permit,
            overdue,
        };
        submit(&self.inputs, DriverRequest::Write(write));
        Ok(())
    }

    /// Returns the author of the request that the current task is serving. Returns `None` if no
    /// author is known, or if the cluster version has no audit log. That is so while a member migrates
    /// data below version 5, whose log has no authors: it then proposes the raise and changes of members.
    #[inline]
    pub fn find_recordable_author(&self) -> Option<Author> {
        find_author().filter(|_| self.applied().store.check_audit_log().is_ok())
    }

    /// Returns a guard that makes this member's shutdown wait until the guard is dropped, or until
    /// a short timeout expires.
    pub fn delay_stop(&self) -> StopDelay {
        self.shared.stop_delays.subscribe()
    }

    /// Waits until all guards from [`Handle::delay_stop`] are dropped.
    pub async fn wait_for_stop_delays(&self) {
        self.shared.stop_delays.closed().await;
    }

    /// Requests a leadership transfer to `member`, without retrying. The leader can name any voter,
    /// but a follower can name only itself.
    pub fn request_leader(&self, member: MemberId) {
        submit(&self.inputs, DriverRequest::TransferLeadership(member));
    }

    /// Writes a snapshot of the applied state, so that the log can be compacted. Returns whether
    /// the write succeeded.
    ///
    /// # Errors
    ///
    /// [`Refused::Stopping`]: the driver has stopped.
    pub async fn take_snapshot(&self) -> Result<bool, Refused> {
        let (response, receiver) = oneshot::channel();
        submit(&self.inputs, DriverRequest::Snapshot(response));
        receiver.await.map_err(|_| Refused::Stopping)
    }

    /// Returns the registry of this member's v3 watches.
    pub fn watch_index(&self) -> &Arc<WatchIndex> {
        &self.shared.watches
    }

    /// Returns a receiver that is notified whenever this member's rollout and drain records change.
    pub fn watch_records(&self) -> watch::Receiver<u64> {
        self.shared.records_revision.subscribe()
    }

    /// Waits until this member has applied everything that was committed in the cluster at the time of the
    /// call: a read after it is linearizable.
    ///
    /// # Errors
    ///
    /// - [`Refused::NoLeader`]: there is no leader.
    /// - [`Refused::Unanswered`], [`Refused::DiskStalled`]: the commit index was not confirmed and applied here in time.
    /// - [`Refused::Stopping`]: the driver has stopped.
    pub async fn barrier(&self) -> Result<(), Refused> {
        let (response, receiver) = oneshot::channel();
        submit(&self.inputs, DriverRequest::Barrier(response));
        receiver.await.unwrap_or(Err(Refused::Stopping))
    }

    /// Passes a request about leases to the leader, which responds once a quorum has confirmed its
    /// leadership. Call this only for leases that the store shows as kept by the leader, because a
    /// member below cluster version 11 does not know the message.
    ///
    /// # Errors
    ///
    /// - [`Refused::NoLeader`]: there is no leader.
    /// - [`Refused::Unanswered`], [`Refused::DiskStalled`]: the leader did not respond in time.
    /// - [`Refused::Stopping`]: the driver has stopped.
    pub async fn query_leases(&self, request: LeaseRequest) -> Result<LeaseResponse, Refused> {
        let (response, receiver) = oneshot::channel();
        submit(&self.inputs, DriverRequest::Leases(request, response));
        receiver.await.unwrap_or(Err(Refused::Stopping))
    }

    /// Starts a v2 watch for `interest` at index `since`, or at the next event if `since` is `None`. Unless `stream` is set,
    /// the watch ends after one event.
    ///
    /// # Errors
    ///
    /// [`Refused::Stopping`]: the driver has stopped.
    pub async fn watch(
        &self,
        interest: Interest,
        stream: bool,
        since: Option<u64>,
    ) -> Result<StartedWatch, Refused> {
        if let Some(found) = since.and_then(|since| self.search_history(&interest, stream, since)) {
            // Yield, so that a client that keeps requesting old events cannot starve the others.
            tokio::task::yield_now().await;
            return Ok(found);
        }

        let (response, receiver) = oneshot::channel();
        let request = DriverRequest::Watch {
            interest,
            stream,
            since,
            response,
        };
        submit(&self.inputs, request);
        receiver.await.map_err(|_| Refused::Stopping)
    }

    /// Searches the event history on the caller's thread, so that a long scan does not block the
    /// Raft event loop.
    ///
    /// Returns `None` without searching if the scan would be short. The caller then passes the
    /// request to the event loop.
    fn search_history(
        &self,
        interest: &Interest,
        stream: bool,
        since: u64,
    ) -> Option<StartedWatch> {
        let (store, position) = {
            let applied = self.applied();
            if since == 0 || applied.store.index().saturating_sub(since) < SCAN_MAX as u64 {
                return None;
            }
            (applied.store.clone(), applied.position())
        };

        Some(search_history(&store, position, interest, stream, since))
    }

    /// Changes the cluster's membership, and waits until this member has applied the change.
    ///
    /// # Errors
    ///
    /// - The errors of [`admit`](oxetcd_base::cluster::admit): a member cannot join.
    /// - [`Refusal::UnknownMember`], [`Refusal::CannotRemove`], [`Refusal::NoSuccessor`]: a member
    ///   cannot be removed.
    /// - [`Refusal::NotLeader`]: this member is not the leader.
    /// - [`Refusal::Busy`]: too many changes are queued.
    /// - [`Refusal::LeadershipLost`]: leadership was lost, or the driver has stopped. The change
    ///   may still be committed.
    pub async fn change_cluster(&self, change: ClusterChange) -> Result<(), Refusal> {
        let change = match self.find_recordable_author() {
            Some(author) => ClusterChange::Authored(author, Box::new(change)),
            None => change,
        };

        let (response, receiver) = oneshot::channel();
        submit(&self.inputs, DriverRequest::Change { change, response });
        receiver.await.unwrap_or(Err(Refusal::LeadershipLost))
    }

    /// Asks the Raft event loop (the driver) how long its oldest WAL write has been unsynced. The
    /// call has no timeout, so it hangs if the driver is stalled.
    ///
    /// # Errors
    ///
    /// [`Refused::Stopping`]: the driver has stopped.
    pub async fn driver_health(&self) -> Result<DriverHealth, Refused> {
        let (response, receiver) = oneshot::channel();
        // Ignore the error: if the driver has stopped, the receiver fails below.
        let _ = self.inputs.send(DriverInput::Health(response));
        receiver.await.map_err(|_| Refused::Stopping)
    }

    /// Returns a read guard on this member's applied state. The guard blocks the driver from applying entries, so do not
    /// hold it across an `.await` or while serializing JSON.
    pub fn applied(&self) -> RwLockReadGuard<'_, AppliedState> {
        self.applied.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a backup of the state that this member has applied, which may lag behind the
    /// leader's.
    pub fn backup(&self) -> Backup {
        Backup::new(&self.applied())
    }

    /// Returns this member's live metrics, which can then be read without a lock.
    pub fn metrics(&self) -> Arc<Metrics> {
        self.applied().metrics.clone()
    }

    /// Returns the number of writes that this member has accepted and not yet responded to.
    pub fn pending_writes(&self) -> usize {
        PENDING_WRITES_MAX.saturating_sub(self.write_permits.available_permits())
    }
}

/// Returns a receiver that is notified whenever the term or the known leader changes.
pub fn watch_leadership(handle: &Handle) -> watch::Receiver<(u64, Option<MemberId>)> {
    handle.shared.leadership.subscribe()
}

/// Returns a receiver that is notified whenever the history records a key change.
pub fn watch_key_changes(handle: &Handle) -> watch::Receiver<u64> {
    handle.shared.last_key_change.subscribe()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use futures_util::FutureExt;

    use oxetcd_store::{HistoryLimits, Store};

    use super::*;
    use crate::consensus::run_batcher;
    use crate::wal::SnapshotMeta;

    #[tokio::test]
    async fn requests_of_both_api_versions_arrive_as_one_input_in_their_order() {
        let (inputs, mut queue) = mpsc::unbounded_channel();
        let store = Store::new(HistoryLimits::default());
        let applied = AppliedState::new(
            store,
            &SnapshotMeta::default(),
            1,
            Instant::now(),
            Duration::ZERO,
        );
        let handle = Handle::new(inputs, Arc::new(RwLock::new(applied)), Arc::default());
        tokio::spawn(run_batcher());
        tokio::task::yield_now().await;

        assert!(handle.write_encoded("v2".into()).now_or_never().is_none());
        // The caller gives up before it polls.
        drop(handle.write_v3("v3".into(), None));
        handle.request_leader(MemberId::new(2).expect("not zero"));
        let last = handle.write_v3("last".into(), None);

        let Some(DriverInput::Requests(requests)) = queue.recv().await else {
            panic!("no requests");
        };
        assert_eq!(handle.pending_writes(), 3);
        let [
            DriverRequest::Write(v2),
            DriverRequest::Write(v3),
            DriverRequest::TransferLeadership(_),
            DriverRequest::Write(after),
        ] = &requests[..]
        else {
            panic!("other requests than were sent");
        };
        assert_eq!(
            [&v2.command, &v3.command, &after.command],
            ["v2", "v3", "last"]
        );
        drop(requests);
        assert!(matches!(last.await, Err(Refused::Stopping)));
        assert_eq!(handle.pending_writes(), 0);
    }
}
