//! Starts a member's part in the cluster: the driver, the WAL thread, and the handle on them.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, RwLock};
use std::time::{Duration, Instant};

use tokio::runtime::Handle as Runtime;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::sync::{oneshot, watch};
use tracing::warn;

use super::outbox::Outbox;
use super::wal_thread::{self, WalClosed};
use super::{Driver, End, SaveSnapshot};
use crate::cluster::MemberId;
use crate::consensus::applied_state::AppliedState;
use crate::consensus::core::{Core, Recovered};
use crate::consensus::error::{DriverError, StartError};
use crate::consensus::handle::Handle;
use crate::consensus::input::{Input, Inputs};
use crate::consensus::metrics::LineLimit;
use crate::consensus::settings::Settings;
use crate::consensus::v3::{QueuedWrite, V3Link};
use crate::store::Store;
use crate::wal::{Disk, Wal};

/// Maximum wait for the last write to the log; with the leadership transfer, below `TimeoutStopSec` of the unit.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(3);

/// A member's part in the cluster before it runs: its queue of inputs exists, so that the transport and the
/// HTTP pages can be connected to it.
pub struct Start {
    inputs: Inputs,
    received: UnboundedReceiver<Input>,
    applied: Arc<RwLock<AppliedState>>,
    origin: Instant,
    removed_ids: watch::Sender<BTreeSet<MemberId>>,
    v3: Arc<V3Link>,
    v3_writes: UnboundedReceiver<QueuedWrite>,
}

/// The running driver. Dropping this does not stop it.
pub struct Running {
    inputs: Inputs,
    ended: oneshot::Receiver<Result<End, DriverError>>,
}

impl Start {
    /// Prepare a member whose `store` was decoded from the recovered snapshot.
    pub fn new(store: Store, recovered: &Recovered) -> Self {
        let (inputs, received) = unbounded_channel();
        let (writes, v3_writes) = unbounded_channel();
        let watches = Arc::default();
        let origin = Instant::now();
        let term = recovered.hard_state.term;
        let applied = AppliedState::new(store, &recovered.snapshot, term, origin, Duration::ZERO);
        Self {
            inputs,
            received,
            applied: Arc::new(RwLock::new(applied)),
            origin,
            removed_ids: watch::Sender::default(),
            v3: Arc::new(V3Link {
                writes,
                watches,
                transferee: Arc::default(),
                stop_delays: watch::Sender::default(),
            }),
            v3_writes,
        }
    }

    /// The ids of removed members, as far as the removal is on this member's disk. The transport reports
    /// the removal to a peer that connects with such an id; there it arrives as [`Input::Removed`].
    pub fn removed_ids(&self) -> watch::Receiver<BTreeSet<MemberId>> {
        self.removed_ids.subscribe()
    }

    /// A handle for requests.
    pub fn handle(&self) -> Handle {
        Handle::new(self.inputs.clone(), self.applied.clone(), self.v3.clone())
    }

    /// The driver's queue, for messages of other members and reports of the transport.
    pub fn inputs(&self) -> Inputs {
        self.inputs.clone()
    }

    /// Start the driver on `runtime`, which should be that of the links to the peers, and the WAL thread.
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
        let mut core = Core::start(
            settings,
            recovered,
            self.applied,
            inputs.clone(),
            self.origin.elapsed(),
        )?;
        core.set_watches(self.v3.watches.clone());
        let (wal, closed) = wal_thread::spawn(wal, inputs.clone(), metrics.clone(), self.origin)
            .map_err(StartError::Thread)?;
        let driver = Driver {
            core,
            inputs: self.received,
            v3_writes: self.v3_writes,
            watches: self.v3.watches.clone(),
            transferee: self.v3.transferee.clone(),
            reports: inputs.clone(),
            wal,
            outbox,
            removed_ids: self.removed_ids,
            save,
            tick,
            origin: self.origin,
            unsynced: VecDeque::new(),
            metrics,
            slow_applies: LineLimit::default(),
        };
        let (end, ended) = oneshot::channel();
        runtime.spawn(async move {
            let ended = match driver.run().await {
                // The directory may be set aside next, or the process may exit.
                Ok(reason) => wait_for_log(closed).await.map(|()| reason),
                failed => failed,
            };
            // `Running` may have been dropped.
            let _ = end.send(ended);
        });
        Ok(Running { inputs, ended })
    }
}

/// Waits until the WAL thread has ended.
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
    /// Ask the driver to transfer leadership, if this member leads and another can take over.
    pub fn transfer_leadership(&self) {
        self.send(Input::TransferLeadership);
    }

    /// Stop the driver. Pending proposals may still be committed by the other members.
    ///
    /// # Errors
    ///
    /// As [`Running::ended`], if the driver failed before.
    pub async fn stop(&mut self) -> Result<End, DriverError> {
        self.send(Input::Stop);
        self.ended().await
    }

    /// Wait until the driver ends: when the member was removed, or when it fails.
    ///
    /// # Errors
    ///
    /// - [`DriverError::Disk`]: the disk failed.
    /// - [`DriverError::Panicked`]: the driver panicked.
    pub async fn ended(&mut self) -> Result<End, DriverError> {
        let ended = (&mut self.ended).await;
        ended.unwrap_or(Err(DriverError::Panicked))
    }

    fn send(&self, input: Input) {
        // The reason why a driver has ended is the result of `ended`.
        let _ = self.inputs.send(input);
    }
}
