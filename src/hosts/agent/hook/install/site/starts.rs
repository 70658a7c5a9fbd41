//! Notices the restart of a unit that has kept running while its edited files were restored.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::time::Duration;

use tokio::time::sleep;

use oxetcd_hookfile::schema::file::Hook;

use crate::hook::record::state_file::RenderRecord;
use crate::systemd::{UnitState, UnitWatch};

/// The shortest time between two queries, on a host whose units keep changing.
const QUERY_PAUSE: Duration = Duration::from_secs(2);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct UnitStart {
    pub(crate) unit: String,
    /// The monotonic time of the start, in microseconds.
    pub(crate) time: u64,
}

/// Returns the time of the last start of the main unit, and of each other listed service unit.
pub(crate) async fn read_starts(hook: &Hook) -> BTreeMap<String, u64> {
    let mut starts = BTreeMap::new();
    for unit in hook.site_units() {
        let reads_files = unit.ends_with(".service") || hook.site_unit() == Some(unit.as_str());
        if reads_files && let Some(state) = UnitState::query(unit).await {
            starts.insert(unit.clone(), state.started_at);
        }
    }
    starts
}

/// Lists the starts of the units that may still use an edit.
pub(crate) fn list_stale_starts(record: &RenderRecord) -> BTreeSet<UnitStart> {
    let units = record
        .drift
        .values()
        .flat_map(|change| &change.running_units);
    let starts = units.map(|(unit, time)| UnitStart {
        unit: unit.clone(),
        time: *time,
    });
    starts.collect()
}

/// Waits until one of `starts` is no longer the last start of its unit, and returns that start.
pub(crate) async fn wait_for_restart(starts: &BTreeSet<UnitStart>) -> &UnitStart {
    if starts.is_empty() {
        return pending().await;
    }

    let mut watch = UnitWatch::default();
    loop {
        watch.wait_for_change().await;
        sleep(QUERY_PAUSE).await;
        for start in starts {
            let state = watch.query(&start.unit).await;
            if state.is_some_and(|state| state.started_at != start.time) {
                return start;
            }
        }
    }
}
