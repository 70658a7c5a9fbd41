//! The thread that owns the write-ahead log (WAL).
//!
//! - The Raft driver keeps running during a sync. The writes that it queues meanwhile are merged
//!   into one record (group commit).
//! - On a full disk, a write waits for space. This is rare, because entries that do not fit are
//!   refused earlier. A snapshot that is queued behind such a write overtakes it, to free the space.
//! - Any other failed write or sync ends the process. A retry is unsafe, because the page cache may
//!   have dropped the dirty pages.
//! - When the log is idle or the member stops, the thread writes a *witness* record, which proves
//!   that all earlier records were synced. Without it, later damage to the last records would be
//!   mistaken for a torn write.
//! - No write is acknowledged after the log has been moved or deleted.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, TryRecvError, channel};
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tracing::warn;

use crate::consensus::core::WalWrite;
use crate::consensus::input::{DriverInput, InputSender};
use crate::consensus::metrics::{LineLimit, Metrics, SLOW_WRITE};
use crate::wal::{Batch, Disk, StorageError, Wal, remove_old_snapshots};

/// The soft size limit of a WAL record, in bytes. Queued writes are merged into one record until it
/// reaches this size.
const RECORD_BYTES_MAX: usize = 4 << 20;

/// The interval between two checks for space on a full disk.
const SPACE_INTERVAL: Duration = Duration::from_millis(500);

/// The idle time after which the WAL thread writes a witness record, which marks the earlier
/// records as synced.
///
/// Waiting usually avoids a separate sync for the witness. With default settings, an idle member
/// writes its commit index within this time, and that write includes a witness.
const WITNESS_DELAY: Duration = Duration::from_millis(300);

/// The receiver for the result of the WAL thread's final write, after the driver has ended.
pub(crate) type WalClosed = oneshot::Receiver<Result<(), StorageError>>;

/// The queue of WAL writes, from the driver to the WAL thread.
///
/// An unbounded channel is safe, because its inputs are limited. Semaphores limit the pending
/// proposals and peer messages, and the raft crate limits the size of uncommitted entries.
pub(crate) type WalQueue = Sender<WalWrite>;

/// Starts the WAL thread. It runs until the driver drops the queue, or until it reports [`DriverInput::DiskFailed`]. Writes
/// are recorded in `metrics`, with times measured from `origin`.
///
/// # Errors
///
/// When the operating system refuses to start a thread.
pub(crate) fn spawn<D: Disk>(
    mut wal: Wal<D>,
    inputs: InputSender,
    metrics: Arc<Metrics>,
    origin: Instant,
) -> std::io::Result<(WalQueue, WalClosed)>
where
    Wal<D>: Send,
{
    let (sender, receiver) = channel();
    let (close, closed) = oneshot::channel();

    metrics.log_bytes.set(wal.size());
    metrics.watch_log(wal.presence());
    let mut meter = Meter {
        metrics,
        origin,
        slow_writes: LineLimit::default(),
    };

    thread::Builder::new()
        .name("wal".to_owned())
        .spawn(move || {
            // Ignore send errors, because the receivers of `close` and `inputs` may be gone during
            // shutdown.
            match run(&mut wal, &receiver, &inputs, &mut meter) {
                Ok(()) => drop(close.send(write_witness(&mut wal))),
                Err(error) => drop(inputs.send(DriverInput::DiskFailed(error))),
            }
        })?;
    Ok((sender, closed))
}

fn run<D: Disk>(
    wal: &mut Wal<D>,
    queue: &Receiver<WalWrite>,
    inputs: &InputSender,
    meter: &mut Meter,
) -> Result<(), StorageError> {
    let mut has_maintenance = true;
    let mut reported = None;
    let mut witness_at = Instant::now();
    let presence = wal.presence();

    loop {
        let first = match queue.try_recv() {
            Ok(first) => first,
            Err(TryRecvError::Empty) if has_maintenance => {
                has_maintenance = wal.maintain()?;
                let left = wal.bytes_left();
                if std::mem::replace(&mut reported, left) != left {
                    // Ignore a send error, which means that the driver has stopped. The driver then
                    // closes `queue` too, which ends this loop.
                    let _ = inputs.send(DriverInput::LogSpace(left));
                }
                continue;
            }
            Err(TryRecvError::Empty) => match wait(wal, queue, witness_at) {
                Ok(first) => first,
                Err(RecvTimeoutError::Timeout) => {
                    if wal.bytes_left().is_some() {
                        wal.look_for_space();
                    }
                    write_witness(wal)?;
                    witness_at = Instant::now() + SPACE_INTERVAL;
                    has_maintenance = true;
                    continue;
                }
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            },
            Err(TryRecvError::Disconnected) => return Ok(()),
        };

        let (mut number, mut batch) = gather(first, || queue.try_recv().ok());
        let started = Instant::now();
        if !batch.entries.is_empty() || wal.has_witness() {
            witness_at = started + WITNESS_DELAY;
        }

        while let Err(error) = commit(wal, &batch) {
            let is_full = matches!(error, StorageError::Full { .. });
            if !is_full {
                return Err(error);
            }

            if inputs.send(DriverInput::LogSpace(Some(0))).is_err() {
                return Ok(());
            }
            reported = Some(0);
            write_witness(wal)?;
            thread::sleep(SPACE_INTERVAL);
            number = make_space(wal, number, &mut batch, || queue.try_recv().ok());
        }

        presence.check()?;
        meter.add(&batch, wal.size(), started.elapsed());
        if inputs.send(DriverInput::Persisted(number)).is_err() {
            return Ok(());
        }
        has_maintenance = true;
    }
}

/// Appends a WAL record that marks the preceding entries as synced. Without it, later damage to the
/// last entries would be mistaken for a write that a crash interrupted. Does nothing if the entries
/// are already marked, or if the disk is full.
fn write_witness<D: Disk>(wal: &mut Wal<D>) -> Result<(), StorageError> {
    match wal.write_witness() {
        Err(StorageError::Full { .. }) => Ok(()),
        written => written,
    }
}

/// Waits for the next write. Times out when one of these tasks is due:
///
/// - Writing the witness, a record that marks the log's entries as synced.
/// - Checking whether a full disk has free space again.
fn wait<D: Disk>(
    wal: &Wal<D>,
    queue: &Receiver<WalWrite>,
    witness_at: Instant,
) -> Result<WalWrite, RecvTimeoutError> {
    if !wal.has_witness() {
        return queue.recv_timeout(witness_at.saturating_duration_since(Instant::now()));
    }
    match wal.bytes_left() {
        Some(_) => queue.recv_timeout(SPACE_INTERVAL),
        None => queue.recv().map_err(|_| RecvTimeoutError::Disconnected),
    }
}

/// A monitor that records the metrics of WAL writes, and warns when the disk is slow.
struct Meter {
    metrics: Arc<Metrics>,
    origin: Instant,
    slow_writes: LineLimit,
}

impl Meter {
    /// Records the metrics of a synced batch, and warns if it was slow. `size` is the log's new size in bytes.
    fn add(&mut self, batch: &Batch, size: u64, took: Duration) {
        let now = self.origin.elapsed();
        let bytes = batch.entry_bytes();
        self.metrics.log_writes.add(took);
        self.metrics.longest_log_write.add(took, now);
        self.metrics.log_written_bytes.add(bytes as u64);
        self.metrics.log_bytes.set(size);

        if took >= SLOW_WRITE
            && let Some(suppressed) = self.slow_writes.allow(now)
        {
            let took_ms = took.as_millis();
            let entries = batch.entries.len();
            warn!(
                took_ms,
                entries, bytes, suppressed, "slow disk: the log was written and synced slowly"
            );
        }
    }
}

/// Merges a WAL write with the writes queued behind it, until the batch reaches `RECORD_BYTES_MAX`.
/// Returns the sequence number of the last merged write, and the batch.
pub fn gather(first: WalWrite, mut next: impl FnMut() -> Option<WalWrite>) -> (u64, Batch) {
    let WalWrite {
        mut number,
        mut batch,
    } = first;
    while batch.entry_bytes() < RECORD_BYTES_MAX
        && let Some(next) = next()
    {
        number = next.number;
        batch.absorb(next.batch);
    }
    (number, batch)
}

/// Prepares the retry of the write `number`, for whose `batch` the disk was full. The writes that are queued behind it
/// may be merged into it, because one of them may bring the snapshot that frees space. Returns the batch's new number.
pub fn make_space<D: Disk>(
    wal: &mut Wal<D>,
    mut number: u64,
    batch: &mut Batch,
    next: impl FnMut() -> Option<WalWrite>,
) -> u64 {
    wal.look_for_space();
    let later = std::iter::from_fn(next).map(|write| {
        number = write.number;
        write.batch
    });
    wal.reorder(batch, later);
    number
}

/// Writes and syncs a batch. If the batch truncates the log to a new snapshot, also removes the
/// older snapshot files.
///
/// # Errors
///
/// The batch could not be written or synced, see [`Wal::write`]. The write may be retried if the
/// disk was full. After any other error, the log must not be used again.
pub fn commit<D: Disk>(wal: &mut Wal<D>, batch: &Batch) -> Result<(), StorageError> {
    wal.write(batch, true)?;
    if let Some(meta) = batch.compact.as_ref().or(batch.reset.as_ref())
        && let Err(error) = remove_old_snapshots(wal.disk(), meta)
    {
        warn!(%error, "old snapshot not removed");
    }
    Ok(())
}
