//! Seeded mutations for the fuzz tests of private modules, which `tests/fuzz` cannot call.
//!
//! `OXETCD_FUZZ_CASES=N` sets the number of cases of each test, and `OXETCD_FUZZ_SEED=N` the first seed.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::effort::quick_or_full;

/// The bytes at the boundaries of lengths, flags and variable-length integers.
const BOUNDARY_BYTES: [u8; 6] = [0, 1, 2, 0x7f, 0x80, 0xff];

/// The random choices of one case.
pub struct Mutator {
    seed: u64,
    draws: u64,
}

/// Runs a check for each seed. The check returns whether its input was accepted, and both results must occur.
pub fn fuzz(mut check: impl FnMut(&mut Mutator) -> bool) {
    let read = |name: &str, default: u64| {
        std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
    };
    let first = read("OXETCD_FUZZ_SEED", 0);
    let cases = read("OXETCD_FUZZ_CASES", quick_or_full(100, 1_000));

    let mut accepted = 0;
    for seed in first..first + cases {
        let result = catch_unwind(AssertUnwindSafe(|| check(&mut Mutator { seed, draws: 0 })));
        accepted +=
            u64::from(result.unwrap_or_else(|_| panic!("failed with OXETCD_FUZZ_SEED={seed}")));
    }
    assert!(
        0 < accepted && accepted < cases,
        "{accepted} of {cases} inputs were accepted"
    );
}

impl Mutator {
    /// Returns a number below `bound`.
    pub fn below(&mut self, bound: usize) -> usize {
        self.draws += 1;
        let number = mix(mix(self.seed) ^ self.draws) % bound as u64;
        usize::try_from(number).expect("it is below the bound")
    }

    /// Overwrites up to three bytes. The length stays, so most of a binary format remains readable.
    pub fn overwrite(&mut self, bytes: &mut [u8]) {
        for _ in 0..=self.below(3) {
            let at = self.below(bytes.len());
            bytes[at] = match self.below(3) {
                0 => BOUNDARY_BYTES[self.below(BOUNDARY_BYTES.len())],
                1 => bytes[self.below(bytes.len())],
                _ => bytes[at] ^ (1 << self.below(8)),
            };
        }
    }

    /// Overwrites, removes or repeats some parts, or replaces them by `words`. At least one byte remains.
    pub fn mutate(&mut self, bytes: &mut Vec<u8>, words: &[&[u8]]) {
        for _ in 0..=self.below(2) {
            let start = self.below(bytes.len());
            let end = (start + self.below(24)).min(bytes.len() - 1);

            match self.below(6) {
                0 => drop(bytes.drain(start..end)),
                1 => {
                    let repeated = bytes[start..end].repeat(1 + self.below(40));
                    bytes.splice(start..start, repeated);
                }
                2 | 3 => {
                    let word = words[self.below(words.len())];
                    bytes.splice(start..start + self.below(2), word.iter().copied());
                }
                _ => self.overwrite(bytes),
            }
        }
    }
}

fn mix(number: u64) -> u64 {
    let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed ^ (mixed >> 32)
}
