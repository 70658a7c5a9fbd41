//! Notices that an installation no longer makes progress.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::packages::measure_progress;
use crate::hook::plan::state::StatePlan;

const MEASURE_EVERY: Duration = Duration::from_secs(5);

/// Returns once the package manager has made no progress for `limit`.
pub(crate) async fn wait_for_stall(plan: &StatePlan, limit: Duration) {
    let mut seen = BTreeSet::new();
    let mut progressed_at = Instant::now();

    while progressed_at.elapsed() < limit {
        sleep(MEASURE_EVERY).await;
        let state = plan.state.clone();
        let measurement = spawn_blocking(move || measure_progress(&state)).await;

        // Count only a new measurement, because each retry for a lock repeats the earlier ones.
        if seen.insert(measurement.unwrap_or_default()) {
            progressed_at = Instant::now();
        }
    }
}
