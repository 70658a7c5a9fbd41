//! The driver: the task that feeds requests, messages and ticks to the consensus core, and performs
//! the I/O that the core asks for.

pub mod outbox;
pub mod start;
pub(super) mod submissions;
pub(super) mod timer;
pub(super) mod wakes;
pub(super) mod wal_thread;

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::task::Poll;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use tokio::sync::{mpsc::UnboundedReceiver, watch};
use tracing::{error, info, warn};

use oxetcd_base::cluster::MemberId;
use oxetcd_store::mvcc::WatchIndex;
use oxetcd_store::{WallTime, image};

use super::core::snapshot_schedule::SnapshotJob;
use super::core::{Core, Work};
use super::error::DriverError;
use super::input::{DriverHealth, DriverInput, InputSender};
use super::metrics::{LineLimit, Metrics, SLOW_APPLY};
use super::shared::Shared;
use crate::wal::{SnapshotMeta, StorageError};
use outbox::Outbox;
use timer::Timer;
use wakes::{Waiter, batch_wakeups};
use wal_thread::WalQueue;

/// Maximum number of inputs that the driver handles in one batch. Batching lets many proposals
/// share one disk sync.
const BATCH_MAX: usize = 512;

/// The longest time without a tick while the core has no use for ticks.
const REST_MAX: Duration = Duration::from_secs(1);

/// The reason why the driver ended without an error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// The driver was shut down on request, for example by `Running::stop`.
    Stopped,
    /// The member was removed from the cluster. Its id is never used again, and its data is obsolete.
    Removed,
    /// This process runs on a copy of the data directory of a member that is still running. The
    /// string describes the original process and the copy.
    IsCopy(String),
}

/// The event loop that owns the Raft state machine (`Core`), and passes its disk writes to the WAL
/// thread and its messages to the transport.
pub(super) struct Driver<O> {
    pub(super) core: Core,
    pub(super) inputs: UnboundedReceiver<DriverInput>,
    pub(super) watches: Arc<WatchIndex>,
    pub(super) shared: Arc<Shared>,
    /// The sender with which background jobs report their results to the driver.
    pub(super) reports: InputSender,
    pub(super) wal: WalQueue,
    pub(super) outbox: O,
    /// The ids of the members whose removal is durable on this member's disk.
    pub(super) removed_ids: watch::Sender<BTreeSet<MemberId>>,
    pub(super) save: SaveSnapshot,
    /// The interval between calls of `Core::tick`.
    pub(super) tick: Duration,
    /// Whether the next tick is postponed, because the core had no use for the ticks before it.
    pub(super) is_resting: bool,
    pub(super) origin: Instant,
    /// The sequence number and enqueue time of each unsynced WAL write, oldest first. Health checks
    /// and metrics use the age of the oldest write. The list needs no size limit, because the
    /// number of pending writes is already bounded (see [`WalQueue`]).
    pub(super) unsynced: VecDeque<(u64, Duration)>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) slow_applies: LineLimit,
}

/// A function that writes a snapshot durably and returns its size in bytes.
pub type SaveSnapshot = std::sync::Arc<
    dyn Fn(&SnapshotMeta, &mut dyn Iterator<Item = bytes::Bytes>) -> Result<u64, StorageError>
        + Send
        + Sync,
>;

/// Returns the system time, or the Unix epoch if the clock is set before 1970.
pub fn wall_clock() -> WallTime {
    let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let nanos = since_epoch.map_or(0, |time| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
    WallTime::from_nanos(nanos)
}

fn wall_clock_before(elapsed: Duration) -> WallTime {
    let nanos = u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX);
    WallTime::from_nanos(wall_clock().as_nanos().saturating_sub(nanos))
}

impl<O: Outbox> Driver<O> {
    /// Handles inputs and ticks until the member is stopped or removed. Also returns if this
    /// member's data directory turns out to be a copy of another running member's.
    ///
    /// # Errors
    ///
    /// - [`DriverError::Disk`]: the disk failed.
    /// - [`DriverError::Timer`]: a timer could not be created or armed.
    pub(super) async fn run(mut self) -> Result<End, DriverError> {
        let now = self.now();
        let mut next_tick = now + self.tick;
        let mut timer = Timer::new(self.origin).map_err(DriverError::Timer)?;
        self.core.campaign_if_alone();
        self.do_work(now).await;

        let mut is_busy = false;
        loop {
            let first = self.wait(&mut next_tick, &mut timer).await;
            let first = first.map_err(DriverError::Timer)?;
            if is_busy && matches!(first, DriverInput::Message(..)) {
                // Yield, so that the peer links can queue further messages for the same batch.
                tokio::task::yield_now().await;
            }

            let (batch, now) = take_batch(first, &mut self.inputs, || self.origin.elapsed());
            is_busy = batch.len() > 1;
            for input in batch {
                if let Some(end) = self.accept(input, now) {
                    return end;
                }
            }

            self.do_work(now).await;
            if !self.inputs.is_empty() {
                // Yield, because a driver that is never idle would starve the peer links on this thread.
                tokio::task::yield_now().await;
            }
        }
    }

    /// Waits for the next input, and runs any ticks that fall due meanwhile.
    async fn wait(
        &mut self,
        next_tick: &mut Duration,
        timer: &mut Timer,
    ) -> io::Result<DriverInput> {
        loop {
            // Let a follower tick early or late, so that one wakeup handles both the tick and the
            // leader's heartbeat. Allow only half an interval, because `Core` would mistake a long
            // gap between ticks for a pause of the process.
            let slack = if self.core.leads() {
                Duration::ZERO
            } else {
                self.tick / 2
            };
            let now = self.now();
            if self.is_resting && !self.core.can_skip_ticks(*next_tick) {
                self.is_resting = false;
                *next_tick = (now + self.tick).min(*next_tick);
            }

            let latest = *next_tick + slack;
            if now >= latest {
                self.tick(next_tick, now).await;
                continue;
            }

            let until = self.core.due_at().map_or(latest, |at| at.min(latest));
            if now >= until {
                self.core.pass_time(now);
                self.do_work(now).await;
                continue;
            }

            let input = tokio::select! {
                biased;
                input = self.inputs.recv() => input,
                slept = timer.sleep_until(until) => {
                    slept?;
                    continue;
                }
            };

            let now = self.now();
            if now + slack >= *next_tick {
                self.tick(next_tick, now).await;
            }
            // `input` is never `None`, because the driver holds a sender, which keeps the channel
            // open.
            return Ok(input.unwrap_or(DriverInput::Stop));
        }
    }

    async fn tick(&mut self, next_tick: &mut Duration, now: Duration) {
        self.core.set_wall_clock(wall_clock_before(now));
        self.core.tick(now);

        let expired = self.watches.tick(now);
        if !expired.is_empty() {
            tokio::task::spawn_blocking(move || drop(expired));
        }

        self.do_work(now).await;
        // Skip the ticks missed during a pause of the process, instead of running them in a burst.
        *next_tick = (*next_tick + self.tick).max(now);

        let rest_end = (now + REST_MAX).max(*next_tick);
        self.is_resting = self.core.can_skip_ticks(rest_end);
        if self.is_resting {
            *next_tick = rest_end;
        }
    }

    /// Handles one input. If the input ends the driver, returns the value that [`Driver::run`] should return.
    fn accept(&mut self, input: DriverInput, now: Duration) -> Option<Result<End, DriverError>> {
        match input {
            DriverInput::Requests(requests) => {
                for request in requests {
                    self.core.accept(request, now);
                }
            }
            DriverInput::Message(message, _permit) => self.core.step(message, now),
            DriverInput::Snapshot(message, load) => self.core.snapshot_received(message, load),
            DriverInput::EntryExecuted(executed) => self.core.entry_executed(executed),

            DriverInput::Persisted(number) => {
                while self
                    .unsynced
                    .pop_front_if(|(write, _)| *write <= number)
                    .is_some()
                {}
                self.publish_unsynced();
                self.core.persisted(number);
            }
            DriverInput::DiskStuck(is_stuck) => self.core.disk_stuck(is_stuck),
            DriverInput::LogSpace(left) => self.core.log_space(left),
            DriverInput::Health(response) => {
                let since = self.unsynced.front().map_or(now, |(_, since)| *since);
                let unsynced = now.saturating_sub(since);
                // Ignore the error, because the caller may have stopped waiting.
                let _ = response.send(DriverHealth { unsynced });
            }

            DriverInput::SnapshotWritten(meta, bytes) => self.core.snapshot_written(meta, bytes),
            DriverInput::Unreachable(member) => self.core.unreachable(member),
            DriverInput::ConnectionRefused(member) => self.core.record_refusal(member),
            DriverInput::SnapshotSent(member, ok) => self.core.snapshot_sent(member, ok),
            DriverInput::SnapshotDamaged(index) => self.core.snapshot_damaged(index),
            DriverInput::TransferLeadership => self.core.transfer_leadership(),
            DriverInput::AddressChanged(member, peer_url) => {
                self.core.address_changed(member, peer_url)
            }

            DriverInput::Removed(by) => {
                if self.core.removed(by) {
                    return Some(Ok(End::Removed));
                }
            }
            DriverInput::IsCopy(by, sentence) => {
                if self.core.is_copy(by, now) {
                    return Some(Ok(End::IsCopy(sentence)));
                }
            }
            DriverInput::Stop => return Some(Ok(End::Stopped)),
            DriverInput::DiskFailed(error) => return Some(Err(DriverError::Disk(error))),
        }

        None
    }

    async fn do_work(&mut self, mut now: Duration) {
        while let Some(work) = self.core.work(now) {
            let Work {
                applied,
                messages,
                write,
                snapshot,
                entry,
                replaced,
                members,
                removed_ids,
            } = work;
            let applying = (applied > 0).then(|| self.now().saturating_sub(now));
            // Check `members` as well as `applied`, to detect an installed snapshot. A snapshot
            // changes the state and sets `members`, but applies no log entries.
            let has_new_state = applied > 0 || members.is_some();

            if let Some(members) = members {
                self.outbox.set_members(&members);
            }
            if let Some(removed_ids) = removed_ids {
                self.removed_ids
                    .send_replace(removed_ids.into_iter().collect());
            }

            let has_messages = !messages.is_empty();
            for message in messages {
                self.outbox.send(message);
            }
            if has_messages {
                // Yield, so that the messages go out to the peers before the threads woken below
                // compete for the CPU.
                run_others().await;
                now = self.now();
            }

            if let Some(write) = write {
                self.unsynced.push_back((write.number, now));
                self.publish_unsynced();
                // Ignore the error: a WAL thread that has ended has already sent `DriverInput::DiskFailed`.
                let _ = self.wal.send(write);
            }
            if let Some(job) = snapshot {
                self.spawn_snapshot(job);
            }
            if let Some(store) = replaced {
                tokio::task::spawn_blocking(move || drop(store));
            }
            if let Some(job) = entry {
                let reports = self.reports.clone();
                tokio::task::spawn_blocking(move || {
                    // Ignore the error, because a stopped driver needs no report.
                    let _ = reports.send(DriverInput::EntryExecuted(job.run()));
                });
            }

            if let Some(applying) = applying {
                now = self.deliver(applied, applying);
            }
            if has_new_state {
                batch_wakeups(Waiter::Stream, || self.core.wake_watches(&self.shared));
            }
        }
        self.core.announce_leadership(&self.shared);
    }

    fn publish_unsynced(&self) {
        let oldest = self.unsynced.front().map(|(_, since)| *since);
        self.metrics.set_unsynced_since(oldest);
    }

    /// Delivers the responses and watch events of log entries that were just applied, and updates
    /// the latency metrics. Returns the current time.
    ///
    /// `entries` is the number of those entries, and `applying` is how long they took to apply.
    fn deliver(&mut self, entries: usize, applying: Duration) -> Duration {
        let started = self.now();
        self.core.deliver();
        let now = self.now();

        let took = applying + now.saturating_sub(started);
        self.metrics.applies.add(took);
        if took < SLOW_APPLY {
            return now;
        }

        self.metrics.slow_applies.add(1);
        if let Some(suppressed) = self.slow_applies.allow(now) {
            let took_ms = took.as_millis();
            warn!(took_ms, entries, suppressed, "entries applied slowly");
        }
        now
    }

    /// Encodes and writes a snapshot on a new thread. Only one snapshot is written at a time.
    fn spawn_snapshot(&self, job: SnapshotJob) {
        let save = self.save.clone();
        let metrics = self.metrics.clone();
        let reports = self.reports.clone();
        let meta = job.meta.clone();

        let write = move || {
            let SnapshotJob { meta, store } = job;
            let started = Instant::now();
            // Yield after each chunk, so that threads serving requests do not wait for a whole time slice.
            let mut chunks = image::encode(&store).inspect(|_| thread::yield_now());
            let saved = save(&meta, &mut chunks);

            match &saved {
                Ok(bytes) => {
                    let took = started.elapsed();
                    metrics.snapshots.add(took);
                    metrics.snapshot_bytes.set(*bytes);
                    let took_ms = took.as_millis();
                    info!(index = meta.index, bytes, took_ms, "snapshot written");
                }
                Err(error) => {
                    metrics.failed_snapshots.add(1);
                    error!(index = meta.index, %error, "snapshot not written");
                }
            }

            // Ignore the error, because a stopped driver needs no report.
            let _ = reports.send(DriverInput::SnapshotWritten(meta, saved.ok()));
        };

        if let Err(error) = thread::Builder::new()
            .name("snapshot".to_owned())
            .spawn(write)
        {
            warn!(%error, "cannot start the thread that writes a snapshot; trying again later");
            // Report a failure, so that the core schedules a retry.
            let _ = self.reports.send(DriverInput::SnapshotWritten(meta, None));
        }
    }

    fn now(&self) -> Duration {
        self.origin.elapsed()
    }
}

/// Yields to the ready tasks of this thread, so that the peer connections send their queued
/// messages. Unlike [`yield_now`](tokio::task::yield_now), this function does not make tokio poll
/// for I/O events.
async fn run_others() {
    let mut is_first = true;
    std::future::poll_fn(|context| {
        if !std::mem::take(&mut is_first) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Collects `first` and further queued inputs, up to [`BATCH_MAX`]. Returns them with the current
/// time, which the driver uses as their arrival time.
fn take_batch(
    first: DriverInput,
    inputs: &mut UnboundedReceiver<DriverInput>,
    clock: impl FnOnce() -> Duration,
) -> (Vec<DriverInput>, Duration) {
    let queued = std::iter::once(first).chain(std::iter::from_fn(|| inputs.try_recv().ok()));
    let batch = queued.take(BATCH_MAX).collect();
    // Read the clock after collecting the batch, so that no input gets a timestamp from before its
    // arrival. Such a timestamp would make keys expire too soon:
    //
    // - A write's TTL would start before the write arrived.
    // - A heartbeat would seem older than it is, so this member's cluster clock would run ahead of
    //   the leader's.
    (batch, clock())
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc::unbounded_channel;

    use super::*;

    #[test]
    fn the_clock_is_read_after_the_inputs_were_taken() {
        let (sender, mut inputs) = unbounded_channel();
        for _ in 0..BATCH_MAX {
            sender.send(DriverInput::Stop).expect("the receiver lives");
        }
        let read = Duration::from_secs(7);
        for taken in [BATCH_MAX, 3] {
            let before = sender.clone();
            // What arrives while the clock is read is for the next batch.
            let clock = || {
                before.send(DriverInput::Stop).expect("the receiver lives");
                read
            };
            let (batch, now) = take_batch(DriverInput::Stop, &mut inputs, clock);
            assert_eq!(now, read);
            assert_eq!(batch.len(), taken);
        }
    }
}
