//! Applies the rules of the queue to the store's records of rollouts, to say why each host waits.

use oxetcd_fleet::rollout::{Group, Overview, QueuePlace, QueueStatus};
use oxetcd_rollout::coordinator::Queue;
use oxetcd_store::Store;

/// Returns the queue status of one hook or reboot, with `place` if the caller knows that already.
pub fn find_queue_status(
    store: &Store,
    host: &str,
    group: Option<&Group>,
    place: Option<QueuePlace>,
) -> QueueStatus {
    let list_announced = |directory: &str| store.list_announced(directory);
    Queue::find_status(
        store.records().state(),
        &list_announced,
        (host, group),
        place,
    )
}

/// Lists the rollouts and drains, and says why each waiting host is blocked.
pub fn list_records(store: &Store) -> Overview {
    let list_announced = |directory: &str| store.list_announced(directory);
    Queue::new(store.records().state(), &list_announced).overview()
}
