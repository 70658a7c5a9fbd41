//! Remembers why a host cannot take the turns of its hook.

use std::sync::{Arc, Mutex};

use oxetcd_base::util::mutex::lock;

/// The reason why this host takes no turns, while the cluster refuses them. Clones share their value.
#[derive(Clone, Debug, Default)]
pub(crate) struct TurnRefusal(Arc<Mutex<Option<String>>>);

impl TurnRefusal {
    pub(crate) fn find(&self) -> Option<String> {
        lock(&self.0).clone()
    }

    pub(crate) fn set(&self, reason: Option<String>) {
        *lock(&self.0) = reason;
    }
}
