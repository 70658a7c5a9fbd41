//! Delivers the messages and connection events from a member's peers to its Raft event loop (the
//! driver).

use std::sync::Arc;
use std::thread;

use tracing::error;

use oxetcd_lifecycle::bootstrap::local::decode_store;
use oxetcd_replication::consensus::message::{Body, Message, RaftKind};
use oxetcd_replication::consensus::{DriverInput, InputSender, LoadStore};
use oxetcd_replication::transport::{Inbox, Report};
use oxetcd_replication::wal::{RealDisk, Snapshot, StorageError};
use oxetcd_store::HistoryLimits;
use oxetcd_system::host::{Failure, systemd};

/// Returns a callback that passes messages and events from peer connections to the Raft driver. A
/// received snapshot is first verified on a separate thread.
pub(super) fn inbox(inputs: InputSender, disk: RealDisk, limits: HistoryLimits) -> Inbox {
    Arc::new(move |report| {
        let input = match report {
            Report::Received(received) => {
                let (message, reservation) = received.into_parts();
                if is_snapshot(&message) {
                    let inputs = inputs.clone();
                    let disk = disk.clone();
                    thread::spawn(move || match open_snapshot(&disk, &message, limits) {
                        Ok(load) => {
                            let _ = inputs.send(DriverInput::Snapshot(message, load));
                            drop(reservation);
                        }
                        Err(SnapshotError::Storage(error)) if !error.is_missing() => {
                            let _ = inputs.send(DriverInput::DiskFailed(error));
                        }
                        // Only log the remaining errors. A missing file is not a disk failure,
                        // because a newer snapshot might have replaced the file.
                        Err(error) => error!(from = %message.from, %error, "snapshot not usable"),
                    });
                    return;
                }
                DriverInput::Message(message, Some(reservation))
            }
            Report::Unreachable(member) => DriverInput::Unreachable(member),
            Report::ConnectionRefused(member) => DriverInput::ConnectionRefused(member),
            Report::AddressChanged { from, peer_url } => {
                DriverInput::AddressChanged(from, peer_url)
            }
            Report::Removed(by) => DriverInput::Removed(by),
            Report::IsCopy { by, sentence } => DriverInput::IsCopy(by, sentence),
            Report::SnapshotDamaged(index) => DriverInput::SnapshotDamaged(index),
            Report::SnapshotSent {
                to,
                delivered,
                index: _,
            } => DriverInput::SnapshotSent(to, delivered),
        };

        // Ignore a send error, which only means that the driver has already stopped.
        let _ = inputs.send(input);
    })
}

fn is_snapshot(message: &Message) -> bool {
    matches!(&message.body, Body::Raft(raft) if raft.kind == RaftKind::Snapshot)
}

#[derive(Debug, thiserror::Error)]
enum SnapshotError {
    #[error("the message does not describe a snapshot")]
    NoSnapshot,
    /// The snapshot file cannot be read, or is damaged.
    #[error("{0}")]
    Storage(StorageError),
}

fn open_snapshot(
    disk: &RealDisk,
    message: &Message,
    limits: HistoryLimits,
) -> Result<LoadStore, SnapshotError> {
    let Body::Raft(raft) = &message.body else {
        return Err(SnapshotError::NoSnapshot);
    };
    let meta = raft.snapshot.as_ref().ok_or(SnapshotError::NoSnapshot)?;
    let file = Snapshot::open(disk, meta).map_err(SnapshotError::Storage)?;

    // Report the progress to systemd, because the driver answers no liveness check while it loads.
    Ok(Box::new(move || {
        decode_store(&file, limits, systemd::alive).unwrap_or_else(|error| exit(&error))
    }))
}

/// Ends the process as after any other disk error, but before a reader can see that the store is gone. The log
/// still begins with the member's own snapshot, so a restart recovers.
fn exit(error: &StorageError) -> ! {
    let failure = Failure::from(format!("cannot load the leader's snapshot: {error}"));
    error!("{failure}");
    systemd::status(&failure.to_string());
    std::process::exit(failure.exit_status().into())
}
