//! The way to the driver for requests: writes, barriers before reads, watches and membership changes.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use super::answer::{Refused, Written};
use super::applied_state::AppliedState;
use super::backup::Backup;
use super::change::Change;
use super::driver::submissions::{submit, wake_driver};
use super::input::{DriverHealth, Input, Inputs, Request, StartedWatch};
use super::metrics::Metrics;
use super::pending::subscriptions::search_history;
use super::v3::{QueuedWrite, StopDelay, V3Link, V3Write, V3Written};
use crate::cluster::{MemberId, Refusal};
use crate::store::mvcc::WatchIndex;
use crate::store::{Command, Interest, SCAN_MAX, codec};

/// Number of writes that may be pending at one member; another one is refused with [`Refused::Busy`].
pub const PENDING_WRITES_MAX: usize = 4096;

/// A handle on the driver; cheap to clone.
#[derive(Clone)]
pub struct Handle {
    inputs: Arc<Inputs>,
    write_permits: Arc<Semaphore>,
    applied: Arc<RwLock<AppliedState>>,
    v3: Arc<V3Link>,
}

impl Handle {
    /// A handle that sends to `inputs` and reads `applied`.
    pub(super) fn new(inputs: Inputs, applied: Arc<RwLock<AppliedState>>, v3: Arc<V3Link>) -> Self {
        Self {
            inputs: Arc::new(inputs),
            write_permits: Arc::new(Semaphore::new(PENDING_WRITES_MAX)),
            applied,
            v3,
        }
    }

    /// Commit `command`; answers when a quorum has it on disk and this member has applied it.
    ///
    /// # Errors
    ///
    /// - [`Refused::Busy`]: [`PENDING_WRITES_MAX`] writes are pending.
    /// - [`Refused::NoLeader`]: there was no leader; the command will not be applied.
    /// - [`Refused::Unanswered`]: it was not applied in time; it may be later.
    /// - [`Refused::Stopping`]: the driver has stopped; it may be applied by the others.
    pub async fn write(&self, command: Command) -> Result<Written, Refused> {
        self.write_encoded(codec::encode_command(&command)).await
    }

    /// Commits an encoded command, as [`Handle::write`] does.
    pub(crate) async fn write_encoded(&self, command: Bytes) -> Result<Written, Refused> {
        let permit = self.write_permit()?;
        let (answer, answered) = oneshot::channel();
        let request = Request::Write {
            command,
            answer,
            permit,
        };
        submit(&self.inputs, request);
        answered.await.unwrap_or(Err(Refused::Stopping))
    }

    /// Submits an encoded v3 command at once, and returns its result as [`Handle::write`] does.
    ///
    /// With `overdue`, a command that may still be applied at its timeout reports that there. It stays pending until this
    /// member has applied it, so that its caller can undo it.
    pub(crate) fn write_v3(
        &self,
        command: Bytes,
        overdue: Option<mpsc::Sender<Refused>>,
    ) -> impl Future<Output = Result<V3Written, Refused>> + use<> {
        let answered = self.write_permit().map(|permit| {
            let (answer, answered) = oneshot::channel();
            let write = V3Write {
                command,
                answer,
                permit,
            };
            // After the driver has stopped, the write is dropped.
            let _ = self.v3.writes.send(QueuedWrite { write, overdue });
            wake_driver(&self.inputs);
            answered
        });
        async { answered?.await.unwrap_or(Err(Refused::Stopping)) }
    }

    /// Returns a guard for which a member that stops waits briefly.
    pub(crate) fn delay_stop(&self) -> StopDelay {
        self.v3.stop_delays.subscribe()
    }

    /// Waits until all those guards are dropped.
    pub(crate) async fn wait_for_stop_delays(&self) {
        self.v3.stop_delays.closed().await;
    }

    /// Asks once for a leadership transfer to `member`: any voter if this member leads, otherwise this member itself.
    pub(crate) fn request_leader(&self, member: MemberId) {
        self.v3.transferee.store(member.get(), Ordering::Relaxed);
        wake_driver(&self.inputs);
    }

    fn write_permit(&self) -> Result<OwnedSemaphorePermit, Refused> {
        let permit = self.write_permits.clone().try_acquire_owned();
        permit.map_err(|_| Refused::Busy)
    }

    /// Returns the index of the v3 watches, which the driver advances.
    pub(crate) fn watch_index(&self) -> &Arc<WatchIndex> {
        &self.v3.watches
    }

    /// Wait until this member has applied everything that was committed in the cluster at the time of the
    /// call: a read after it is linearizable.
    ///
    /// # Errors
    ///
    /// - [`Refused::NoLeader`]: there is no leader.
    /// - [`Refused::Unanswered`], [`Refused::DiskStalled`]: the commit index was not confirmed and applied here in time.
    /// - [`Refused::Stopping`]: the driver has stopped.
    pub async fn barrier(&self) -> Result<(), Refused> {
        let (answer, answered) = oneshot::channel();
        submit(&self.inputs, Request::Barrier(answer));
        answered.await.unwrap_or(Err(Refused::Stopping))
    }

    /// Start a watch for `interest` from index `since`, or from the next event; with `stream` for more than
    /// one event.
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
            // A client that asks for old events again and again must not delay the others.
            tokio::task::yield_now().await;
            return Ok(found);
        }
        let (answer, answered) = oneshot::channel();
        let request = Request::Watch {
            interest,
            stream,
            since,
            answer,
        };
        submit(&self.inputs, request);
        answered.await.map_err(|_| Refused::Stopping)
    }

    /// The next events for a watch that starts far behind; none for another one. The driver only searches what is new.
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

    /// Change the membership; answers when the change is applied here.
    ///
    /// # Errors
    ///
    /// The errors of [`admit`](crate::cluster::admit) for a member that joins, and for all changes:
    ///
    /// - [`Refusal::UnknownMember`], [`Refusal::CannotRemove`], [`Refusal::NoSuccessor`]: a member cannot be removed.
    /// - [`Refusal::NotLeader`]: this member is not the leader.
    /// - [`Refusal::Busy`]: too many changes wait.
    /// - [`Refusal::LeadershipLost`]: leadership was lost, or the driver has stopped; it may still be committed.
    pub async fn change(&self, change: Change) -> Result<(), Refusal> {
        let (answer, answered) = oneshot::channel();
        submit(&self.inputs, Request::Change { change, answer });
        answered.await.unwrap_or(Err(Refusal::LeadershipLost))
    }

    /// The health of the driver. Waits until the driver handles the question.
    ///
    /// # Errors
    ///
    /// [`Refused::Stopping`]: the driver has stopped.
    pub async fn driver_health(&self) -> Result<DriverHealth, Refused> {
        let (answer, answered) = oneshot::channel();
        // After the driver has stopped, the question is dropped.
        let _ = self.inputs.send(Input::Health(answer));
        answered.await.map_err(|_| Refused::Stopping)
    }

    /// The applied state of this member, locked for reading: the driver cannot apply while the guard lives.
    /// Do not hold it across an `.await`, or while making JSON.
    pub fn applied(&self) -> RwLockReadGuard<'_, AppliedState> {
        self.applied.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// A backup of the store as it is now.
    pub fn backup(&self) -> Backup {
        Backup::new(&self.applied())
    }

    /// The metrics of this member.
    pub fn metrics(&self) -> Arc<Metrics> {
        self.applied().metrics.clone()
    }

    /// The number of writes that are pending.
    pub fn pending_writes(&self) -> usize {
        PENDING_WRITES_MAX.saturating_sub(self.write_permits.available_permits())
    }
}
