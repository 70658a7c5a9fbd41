//! The size of a test: small in a plain `cargo test`, and full in CI, which sets `OXETCD_SEEDS=1000`.

/// The value of `OXETCD_SEEDS` from which every test has its full size.
const FULL_SEEDS: u64 = 1000;

/// Returns the number of seeds, cases or rounds for this run.
pub fn quick_or_full<T>(quick: T, full: T) -> T {
    let is_full = std::env::var("OXETCD_SEEDS")
        .is_ok_and(|text| text.parse::<u64>().expect("a number") >= FULL_SEEDS);
    if is_full { full } else { quick }
}
