//! Startup and shutdown of the driver and the WAL thread.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, RwLock};
use std::time::{Duration, Instant};

use tokio::runtime::Handle as Runtime;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::sync::{oneshot, watch};
use tracing::warn;

use oxetcd_base::cluster::MemberId;
use oxetcd_store::Store;

use super::outbox::Outbox;
use super::wal_thread::{self, WalClosed};
use super::{Driver, End, SaveSnapshot};
use crate::consensus::applied_state::AppliedState;
use crate::consensus::core::{Core, Recovered};
use crate::consensus::error::{DriverError, StartError};
use crate::consensus::handle::Handle;
use crate::consensus::input::{DriverInput, InputSender};
use crate::consensus::metrics::LineLimit;
use crate::consensus::settings::Settings;
use crate::consensus::shared::Shared;
use crate::wal::{Disk, Wal};

/// Maximum wait for the last WAL write at shutdown. This wait plus the time for the leadership
/// transfer must fit in the systemd unit's `TimeoutStopSec`.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(3);

/// A Raft event loop (driver) that is not running yet. Its input queue already exists, so that the
/// peer transport and the HTTP endpoints can be set up before the driver starts.
pub struct Start {
    inputs: InputSender,
    received: UnboundedReceiver<DriverInput>,
    applied: Arc<RwLock<AppliedState>>,
    origin: Instant,
    removed_ids: watch::Sender<BTreeSet<MemberId>>,
    shared: Arc<Shared>,
    /// Whether the operator has configured how much v3 history to retain. If so, the default
    /// compactions by age and quota are disabled.
    pub keeps_history: bool,
}

/// A handle for stopping or awaiting the running driver. Dropping the handle does not stop the driver.
pub struct Running {
    inputs: InputSender,
    ended: oneshot::Receiver<Result<End, DriverError>>,
}

impl Start {
    /// Prepares the start of a member. `store` must have been decoded from the snapshot in
    /// `recovered`.
    pub fn new(store: Store, recovered: &Recovered) -> Self {
        let (inputs, received) = unbounded_channel();
        let origin = Instant::now();
        let term = recovered.hard_state.term;
        let applied = AppliedState::new(store, &recovered.snapshot, term, origin, Duration::ZERO);

        Self {
            inputs,
            received,
            applied: Arc::new(RwLock::new(applied)),
            origin,
            removed_ids: watch::Sender::default(),
            shared: Arc::default(),
            keeps_history: false,
        }
    }

    /// Subscribes to the ids of removed members. An id appears once its removal is on this member's
    /// disk. The transport uses the ids to tell a connecting peer that it was removed.
    pub fn removed_ids(&self) -> watch::Receiver<BTreeSet<MemberId>> {
        self.removed_ids.subscribe()
    }

    /// Returns a handle through which other tasks send requests to the driver, and read the applied
    /// state.
    pub fn handle(&self) -> Handle {
        Handle::new(
            self.inputs.clone(),
            self.applied.clone(),
            self.shared.clone(),
        )
    }

    /// Returns a sender through which the transport passes peer messages and its own events to the
    /// driver.
    pub fn input_sender(&self) -> InputSender {
        self.inputs.clone()
    }

    /// Starts the WAL thread, and spawns the driver on `runtime`. The connections to peers should
    /// use the same runtime.
    ///
    /// # Errors
    ///
    /// - [`StartError::Raft`]: the raft crate refused the settings or the recovered state.
    /// - [`StartError::Thread`]: the operating system refused to start a thread.
    pub fn run<D: Disk, O: Outbox>(
        self,
        settings: Settings,
        recovered: Recovered,
        wal: Wal<D>,
        outbox: O,
        save: SaveSnapshot,
        runtime: &Runtime,
    ) -> Result<Running, StartError> {
        let tick = settings.heartbeat;
        let inputs = self.inputs.clone();
        let metrics = self.handle().metrics();

        let mut core = Core::new(
            settings,
            recovered,
            self.applied,
            self.shared.watches.clone(),
            inputs.clone(),
            self.origin.elapsed(),
        )?;
        core.keep_history(self.keeps_history);
        // Set the wall clock now instead of at the first tick. A member may join before that tick,
        // and the audit record of the join needs a timestamp.
        core.set_wall_clock(super::wall_clock_before(self.origin.elapsed()));

        let (wal, closed) = wal_thread::spawn(wal, inputs.clone(), metrics.clone(), self.origin)
            .map_err(StartError::Thread)?;
        let driver = Driver {
            core,
            inputs: self.received,
            watches: self.shared.watches.clone(),
            shared: Arc::clone(&self.shared),
            reports: inputs.clone(),
            wal,
            outbox,
            removed_ids: self.removed_ids,
            save,
            tick,
            is_resting: false,
            origin: self.origin,
            unsynced: VecDeque::new(),
            metrics,
            slow_applies: LineLimit::default(),
        };

        let (end, ended) = oneshot::channel();
        runtime.spawn(async move {
            let ended = match driver.run().await {
                // Wait for the WAL to close, because the caller may next move the data directory or
                // exit.
                Ok(reason) => wait_for_log(closed).await.map(|()| reason),
                failed => failed,
            };
            // Ignore a send error, which only means that the `Running` handle was dropped and
            // nobody waits for the result.
            let _ = end.send(ended);
        });
        Ok(Running { inputs, ended })
    }
}

/// Waits up to `CLOSE_WAIT_MAX` for the WAL thread to end. A timeout is only logged.
async fn wait_for_log(closed: WalClosed) -> Result<(), DriverError> {
    match tokio::time::timeout(CLOSE_WAIT_MAX, closed).await {
        Ok(Ok(closed)) => closed.map_err(DriverError::Disk),
        Ok(Err(_)) | Err(_) => {
            warn!("log not closed: the disk failed or does not respond");
            Ok(())
        }
    }
}

impl Running {
    /// Asks the driver to transfer leadership, if this member leads and another can take over.
    pub fn transfer_leadership(&self) {
        self.send(DriverInput::TransferLeadership);
    }

    /// Stops the driver. Pending proposals may still be committed by the other members.
    ///
    /// # Errors
    ///
    /// The driver had already failed. See [`Running::ended`].
    pub async fn stop(&mut self) -> Result<End, DriverError> {
        self.send(DriverInput::Stop);
        self.ended().await
    }

    /// Waits until the driver exits, for example because this member was removed or the driver has
    /// failed.
    ///
    /// # Errors
    ///
    /// - [`DriverError::Disk`]: the disk failed.
    /// - [`DriverError::Timer`]: a timer could not be created or armed.
    /// - [`DriverError::Panicked`]: the driver panicked.
    pub async fn ended(&mut self) -> Result<End, DriverError> {
        let ended = (&mut self.ended).await;
        ended.unwrap_or(Err(DriverError::Panicked))
    }

    fn send(&self, input: DriverInput) {
        // Ignore the error: if the driver has ended, `ended` reports why.
        let _ = self.inputs.send(input);
    }
}
