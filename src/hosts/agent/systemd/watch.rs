//! Keeps the states of units for as long as a subscription shows that nothing has changed.
//!
//! A signal about one unit discards that unit's state. A job, a reload or a lost connection ends the
//! subscription and discards all states. Only the next read subscribes again, which bounds the cost on
//! a busy host, where systemd sends each of its signals to each announcer. The jobs of the package's
//! own timers end nothing, so an idle host rarely reads a state again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::time::timeout;

use super::bus::{Bus, BusError, Change, QUERY_TIMEOUT};
use super::query::to_object_path;
use super::unit::UnitState;

/// The longest time for which a silent subscription is trusted, because a frozen systemd sends no signal.
/// On an idle host, `etcd-report.timer` causes signals more often.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The longest time for which any state is kept, because systemd does not signal every property.
const SUBSCRIPTION_AGE_MAX: Duration = Duration::from_secs(600);

/// The number of unread changes at which the subscription ends.
const CHANGES_MAX: usize = 64;

#[derive(Default)]
pub(crate) struct UnitWatch {
    known: BTreeMap<String, KnownUnit>,
    /// The channel closes when the subscription ends.
    changes: Option<Receiver<Change>>,
}

struct KnownUnit {
    state: Arc<UnitState>,
    /// Whether systemd has loaded the unit since the read, and still has it. Loading alone does not
    /// outdate the state, because each query loads an inactive unit, and systemd unloads it again at once.
    has_appeared: bool,
}

impl UnitWatch {
    /// Returns the present state of `unit`, even if it does not exist. This is cancel-safe.
    pub(crate) async fn read(&mut self, unit: &str) -> Result<Arc<UnitState>, BusError> {
        while let Some(Ok(change)) = self.changes.as_mut().map(Receiver::try_recv) {
            self.note(&change);
        }

        // Subscribe before reading, so that no change is missed.
        if self.changes.as_ref().is_none_or(Receiver::is_closed) {
            self.known.clear();
            let bus = Bus::run(QUERY_TIMEOUT, Bus::subscribe).await?;
            let (sender, changes) = mpsc::channel(CHANGES_MAX);
            tokio::spawn(forward_changes(bus, sender));
            self.changes = Some(changes);
        }

        if let Some(known) = self.known.get(unit)
            && !known.has_appeared
        {
            return Ok(Arc::clone(&known.state));
        }

        self.known.remove(unit);
        let state = Arc::new(UnitState::read(unit).await?);
        let known = KnownUnit {
            state: Arc::clone(&state),
            has_appeared: false,
        };
        self.known.insert(unit.to_owned(), known);
        Ok(state)
    }

    /// Returns the state of `unit`, or `None` if systemd is unavailable or the unit does not exist.
    pub(crate) async fn query(&mut self, unit: &str) -> Option<Arc<UnitState>> {
        self.read(unit).await.ok().filter(|state| state.exists())
    }

    /// Waits until a state that was read may have changed.
    pub(crate) async fn wait_for_change(&mut self) {
        if let Some(changes) = &mut self.changes
            && let Some(change) = changes.recv().await
        {
            self.note(&change);
        }
    }

    fn note(&mut self, change: &Change) {
        let (Change::Properties(path) | Change::Loaded(path) | Change::Unloaded(path)) = change;
        let is_subject = |known: &KnownUnit| to_object_path(&known.state.name) == *path;

        if matches!(change, Change::Properties(_)) {
            self.known.retain(|_, known| !is_subject(known));
            return;
        }
        for known in self.known.values_mut().filter(|known| is_subject(known)) {
            known.has_appeared = matches!(change, Change::Loaded(_));
        }
    }
}

async fn forward_changes(mut bus: Bus, sender: Sender<Change>) {
    let forwarding = async {
        while let Ok(Some(change)) = timeout(SILENCE_MAX, bus.receive_change()).await {
            if sender.try_send(change).is_err() {
                return;
            }
        }
    };

    tokio::select! {
        _ = timeout(SUBSCRIPTION_AGE_MAX, forwarding) => {}
        () = sender.closed() => {}
    }
}
