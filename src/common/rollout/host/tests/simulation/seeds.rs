//! The seeds that the simulations run.
//!
//! `OXETCD_SEEDS=N` sets their number, and `OXETCD_FIRST_SEED=N` the first one. `OXETCD_SEED=N` runs one seed and prints
//! its trace.

use std::ops::Range;

/// The number of seeds in a full run.
const FULL_COUNT: u64 = 1000;

/// The default number of seeds, which keeps an unoptimized run short.
const DEFAULT_COUNT: u64 = 50;

/// The seeds that the environment selects.
pub(super) struct Seeds {
    first: u64,
    count: u64,
    pub(super) is_traced: bool,
}

impl Seeds {
    pub(super) fn from_environment() -> Self {
        match read_number("OXETCD_SEED") {
            Some(seed) => Self {
                first: seed,
                count: 1,
                is_traced: true,
            },
            None => Self {
                first: read_number("OXETCD_FIRST_SEED").unwrap_or(0),
                count: read_number("OXETCD_SEEDS").unwrap_or(DEFAULT_COUNT),
                is_traced: false,
            },
        }
    }

    pub(super) fn range(&self) -> Range<u64> {
        self.first..self.first + self.count
    }

    /// Returns whether there are enough seeds to require that the runs reach every situation.
    pub(super) fn is_full(&self) -> bool {
        self.count >= FULL_COUNT
    }
}

/// Returns the seeds of a full run. A search for a planted defect tries them until one reveals the defect.
pub(super) fn all_seeds() -> Range<u64> {
    0..FULL_COUNT
}

fn read_number(variable: &str) -> Option<u64> {
    Some(std::env::var(variable).ok()?.parse().expect("a number"))
}
