//! Keeps the states of units for as long as a subscription shows that nothing has changed.
//!
//! The subscription ends at the first signal about any unit, and the next read begins a new one. So a
//! change, `daemon-reexec` and a lost connection all have the same effect. This also bounds the cost on
//! a busy host, where systemd would otherwise send each of its signals to each announcer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;

use super::bus::{Bus, BusError, QUERY_TIMEOUT};
use super::unit::UnitState;

/// The longest time for which silence is trusted, because a frozen systemd is silent too.
const SILENCE_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct UnitWatch {
    known: BTreeMap<String, Arc<UnitState>>,
    /// The task that ends when `known` may be outdated.
    subscription: JoinSet<()>,
}

impl UnitWatch {
    /// Returns the present state of `unit`, even if it does not exist. This is cancel-safe.
    pub(crate) async fn read(&mut self, unit: &str) -> Result<Arc<UnitState>, BusError> {
        // Subscribe before reading, so that no change is missed.
        self.subscription.try_join_next();
        if self.subscription.is_empty() {
            self.known.clear();
            let bus = Bus::run(QUERY_TIMEOUT, Bus::subscribe).await?;
            self.subscription.spawn(async {
                let _ = timeout(SILENCE_MAX, bus.wait_for_change()).await;
            });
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
        self.subscription.join_next().await;
    }
}
