//! Keeps the states of units for as long as a subscription shows that nothing has changed.
//!
//! A signal about one unit discards that unit's state. A job, a reload or a lost connection ends the
//! subscription and discards all states. Only the next read subscribes again, which bounds the cost on
//! a busy host, where systemd sends each of its signals to each announcer. The jobs of the package's
//! own timers end nothing, so an idle host reads no state twice.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::time::timeout;

use super::bus::{Bus, BusError, QUERY_TIMEOUT};
use super::query::to_object_path;
use super::unit::UnitState;

/// The longest time for which silence is trusted, because a frozen systemd is silent too.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The number of unread changes at which the subscription ends.
const CHANGES_MAX: usize = 64;

#[derive(Default)]
pub(crate) struct UnitWatch {
    known: BTreeMap<String, Arc<UnitState>>,
    /// The paths of the changed objects. The channel closes when the subscription ends.
    changes: Option<Receiver<String>>,
}

impl UnitWatch {
    /// Returns the present state of `unit`, even if it does not exist. This is cancel-safe.
    pub(crate) async fn read(&mut self, unit: &str) -> Result<Arc<UnitState>, BusError> {
        while let Some(Ok(path)) = self.changes.as_mut().map(Receiver::try_recv) {
            self.forget(&path);
        }

        // Subscribe before reading, so that no change is missed.
        if self.changes.as_ref().is_none_or(Receiver::is_closed) {
            self.known.clear();
            let bus = Bus::run(QUERY_TIMEOUT, Bus::subscribe).await?;
            let (sender, changes) = mpsc::channel(CHANGES_MAX);
            tokio::spawn(forward_changes(bus, sender));
            self.changes = Some(changes);
        }

        if let Some(state) = self.known.get(unit) {
            return Ok(Arc::clone(state));
        }
        let state = Arc::new(UnitState::read(unit).await?);
        self.known.insert(unit.to_owned(), Arc::clone(&state));
        Ok(state)
    }

    /// Returns the state of `unit`, or `None` if systemd is unavailable or the unit does not exist.
    pub(crate) async fn query(&mut self, unit: &str) -> Option<Arc<UnitState>> {
        self.read(unit).await.ok().filter(|state| state.exists())
    }

    /// Waits until a state that was read may have changed.
    pub(crate) async fn wait_for_change(&mut self) {
        if let Some(changes) = &mut self.changes
            && let Some(path) = changes.recv().await
        {
            self.forget(&path);
        }
    }

    fn forget(&mut self, path: &str) {
        self.known
            .retain(|_, state| to_object_path(&state.name) != path);
    }
}

async fn forward_changes(mut bus: Bus, sender: Sender<String>) {
    let forwarding = async {
        while let Ok(Some(path)) = timeout(SILENCE_MAX, bus.receive_change()).await {
            if sender.try_send(path).is_err() {
                return;
            }
        }
    };

    tokio::select! {
        () = forwarding => {}
        () = sender.closed() => {}
    }
}
