//! Applies the rules of the queue to the store's records of rollouts, to say why each host waits.

use oxetcd_fleet::rollout::legacy::TurnQueue;
use oxetcd_fleet::rollout::{Group, ListAnnounced, Obstacle, Overview, QueuePlace, QueueStatus};
use oxetcd_rollout::coordinator::Queue;
use oxetcd_store::{FleetRecords, Store};

/// A snapshot of the queue in which hosts wait to apply a change or to reboot.
pub enum FleetQueue<'a> {
    Legacy(TurnQueue<'a>),
    Table(Queue<'a>),
}

impl<'a> FleetQueue<'a> {
    /// Builds the queue of waiting hooks and reboots, in time proportional to the number of hosts.
    pub fn new(records: &'a FleetRecords, list_announced: ListAnnounced<'a>) -> Self {
        match records {
            FleetRecords::Legacy(records) => Self::Legacy(TurnQueue::new(records, list_announced)),
            FleetRecords::Table(table) => Self::Table(Queue::new(table.state(), list_announced)),
        }
    }

    pub fn is_empty(&self) -> bool {
        match self {
            Self::Legacy(queue) => queue.is_empty(),
            Self::Table(queue) => queue.is_empty(),
        }
    }

    /// Returns the queue status of the host's hook in the rollout `group`. If `group` is `None`,
    /// returns the queue status of the host's reboot.
    pub fn queue_status(&self, host: &str, group: Option<&Group>) -> QueueStatus {
        match self {
            Self::Legacy(queue) => queue.queue_status(host, group),
            Self::Table(queue) => queue.queue_status(host, group),
        }
    }

    /// Returns what blocks the host's hook in the rollout `group`. If `group` is `None`, returns what blocks its reboot.
    pub fn find_obstacle(&self, host: &str, group: Option<&Group>) -> Option<Obstacle> {
        match self {
            Self::Legacy(queue) => queue.find_obstacle(host, group),
            Self::Table(queue) => queue.find_obstacle(host, group),
        }
    }
}

/// Returns the queue status of one hook or reboot, with `place` if the caller knows that already.
pub fn find_queue_status(
    store: &Store,
    host: &str,
    group: Option<&Group>,
    place: Option<QueuePlace>,
) -> QueueStatus {
    let list_announced = |directory: &str| store.list_announced(directory);
    match store.records() {
        FleetRecords::Table(table) => {
            Queue::find_status(table.state(), &list_announced, (host, group), place)
        }
        FleetRecords::Legacy(records) => {
            let mut status = TurnQueue::new(records, &list_announced).queue_status(host, group);
            status.place = place.unwrap_or(status.place);
            status
        }
    }
}

/// Lists the rollouts and drains. From cluster version 5 on, also says why each waiting host is
/// blocked.
pub fn list_records(store: &Store) -> Overview {
    let list_announced = |directory: &str| store.list_announced(directory);
    match store.records() {
        FleetRecords::Table(table) => Queue::new(table.state(), &list_announced).overview(),
        FleetRecords::Legacy(records) if store.has_shared_queue() => {
            records.overview_with(&TurnQueue::new(records, &list_announced))
        }
        FleetRecords::Legacy(records) => records.overview(),
    }
}
