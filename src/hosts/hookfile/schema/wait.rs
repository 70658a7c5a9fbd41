//! The setting `wait`.

use std::time::Duration;

/// The debounce times of a state hook, from its `wait` setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    /// The quiet period that must follow the last change before the hook acts.
    pub min: Duration,
    /// The longest delay after the first change, even if changes keep arriving.
    pub max: Duration,
}

impl Default for Wait {
    fn default() -> Self {
        Self {
            min: Duration::from_secs(1),
            max: Duration::from_secs(10),
        }
    }
}
