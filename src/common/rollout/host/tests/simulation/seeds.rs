//! The seeds that the simulations run.
//!
//! `OXETCD_SEEDS=N` sets their number, and `OXETCD_FIRST_SEED=N` the first one. `OXETCD_SEED=N` runs one seed and prints
//! its trace.

use std::collections::BTreeSet;
use std::ops::Range;

use oxetcd_testing::random::Random;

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

/// A seed that every run includes, because it reaches a rare case.
pub(super) struct PinnedSeed {
    pub(super) seed: u64,
    pub(super) case: &'static str,
    /// The situations that make up the case.
    pub(super) situations: &'static [&'static str],
}

/// The result of the run of one seed.
#[derive(Default)]
pub(super) struct RunResult {
    pub(super) violation: Option<String>,
    pub(super) coverage: BTreeSet<&'static str>,
}

/// Fails unless each of `pins` keeps the promises and still reaches its case. A change of the
/// simulation or of the rules can take a seed away from its case.
pub(super) fn check_pinned_seeds(pins: &[PinnedSeed], run: impl Fn(u64) -> RunResult) {
    let mut failures = Vec::new();

    for PinnedSeed {
        seed,
        case,
        situations,
    } in pins
    {
        let result = run(*seed);
        let mut missing = situations.to_vec();
        missing.retain(|situation| !result.coverage.contains(situation));

        if let Some(violation) = result.violation {
            failures.push(format!("OXETCD_SEED={seed} ({case}) breaks {violation}"));
        } else if !missing.is_empty() {
            let substitute = Seeds::from_environment().range().find(|seed| {
                let coverage = run(*seed).coverage;
                situations
                    .iter()
                    .all(|situation| coverage.contains(situation))
            });
            failures.push(format!(
                "OXETCD_SEED={seed} ({case}) no longer reaches {missing:?}; the first of the selected seeds that does is {substitute:?}"
            ));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Discards `count` numbers. A pinned seed reaches its case only while each later draw gets the same number.
pub(super) fn skip_draws(random: &mut Random, count: usize) {
    for _ in 0..count {
        random.number();
    }
}

/// Returns the seeds of a full run. A search for a planted defect tries them until one reveals the defect.
pub(super) fn all_seeds() -> Range<u64> {
    0..FULL_COUNT
}

fn read_number(variable: &str) -> Option<u64> {
    Some(std::env::var(variable).ok()?.parse().expect("a number"))
}
