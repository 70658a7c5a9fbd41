//! The background task that keeps a local copy of the watched keys. It lists the keys, applies
//! their watch events, and serves consistent snapshots to hooks.
//!
//! An interrupted watch normally resumes where it stopped. The keys are listed again if events
//! alone may not bring the copy up to date, for example after a change of permissions or a
//! replacement of the store.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::select_all;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use oxetcd_base::api::Api;
use oxetcd_base::cluster::Address;
use oxetcd_base::util::backoff::{Backoff, jitter};
use oxetcd_client::Client;
use oxetcd_client::watch::{fetch_progress, fetch_status, fetch_unfiltered_progress};
use oxetcd_fleet::report::READ_DENIED;
use oxetcd_fleet::rollout::to_idle_interval;
use oxetcd_template::watched::coverage::Coverage;
use oxetcd_template::watched::subject::Subject;
use oxetcd_template::watched::tree::{Tree, has_ambiguous_value};
use oxetcd_template::watched::v3::{self, Warnings};

use super::read_error::ReadError;
use super::replica::{Part, Replica};
use super::state::{KeyReadError, PROBE_AFTER, SETTLE_MAX, read_parts};
use super::watch::{Changes, Update, Watch, to_v2};

/// The backoff for restarting the watches after an error.
const RETRIES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(3));

/// The time by which the check of [`Relisting::IfChanged`] precedes the end of its hook's long poll.
/// Both make the hook repeat its rollout step, but that step restarts the poll, so it is sent once.
const CHECK_LEAD: Duration = Duration::from_secs(5);

/// The rule for listing idle v2 keys again at an interval.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Relisting {
    Always,
    /// Only after an event or a loss of rights. This suits subscribers that ignore directories. They
    /// are notified even without a listing, because the address of their host may have changed.
    IfChanged,
    /// For a subscriber that reads the keys itself, also at an interval.
    Never,
}

/// A hook's request for a snapshot of its watched keys.
pub(crate) struct TreeRequest {
    pub(crate) response: oneshot::Sender<Arc<Tree>>,
    pub(crate) is_linearizable: bool,
}

/// The state that a watch's task publishes to its hooks. Hooks with the same keys share one watch.
#[derive(Clone, Debug, Default)]
pub(crate) struct FeedState {
    /// A counter that tells hooks to render again. It increases when a watch event or a full read
    /// may have changed the keys.
    pub(crate) version: u64,
    /// A counter that increases only when a permanent key is written or removed. If only `version`
    /// has increased, then at most expiring keys, which have a TTL or a lease, have changed.
    pub(crate) permanent_version: u64,
    /// A counter that increases when an expiring key appears, disappears or gets another value.
    pub(crate) expiring_version: u64,
    /// The store index up to which the changes of the watched keys have been received.
    pub(crate) index: u64,
    /// The index of the last watch event that was skipped because a full read already included it.
    ///
    /// Such an event does not advance `version`. Hooks must still report its index as applied,
    /// because the announcer that wrote the key may be waiting for that report.
    pub(crate) overtaken: u64,
    /// The index from which the keys have been followed without interruption.
    pub(crate) start: u64,
    /// The error that currently prevents the hook from reading or watching its keys.
    pub(crate) outage: Option<String>,
    /// Whether any member has responded yet, even if only to refuse a request.
    pub(crate) was_reached: bool,
    pub(crate) warnings: Warnings,
    /// The warning to show if the hook's user lacks read permission for some of the watched keys.
    pub(crate) unreadable: Option<String>,
    /// Whether any of the watched keys is missing or is an empty directory.
    pub(crate) is_empty: bool,
    /// The number of v3 keys that are hidden from templates because they are not valid paths, such
    /// as `a//b`.
    pub(crate) omitted: usize,
}

/// The background task that keeps a local copy of the watched keys up to date, and serves snapshots
/// of that copy to hooks.
pub(crate) struct Follower {
    client: Arc<Client>,
    /// The keys to watch. There is at least one, and all have the same `api` and `recursive`
    /// settings.
    subjects: Vec<Subject>,
    state: watch::Sender<FeedState>,
    queue: mpsc::Receiver<TreeRequest>,
    replica: Replica,
    /// The cluster member that serves each watch; `None` while the watch is not established.
    members: Vec<Option<Address>>,
    phase: SyncPhase,
    /// The store index from which the keys have been watched without interruption.
    start: u64,
    waiting: Vec<TreeRequest>,
    /// The next time to ask the members whether the watches have delivered all events up to the
    /// store index `replica.barrier`. Used only while that barrier is set.
    probe_at: Instant,
    /// The deadline for all watches to reach `replica.barrier`, the store index of the next
    /// snapshot of the keys. If the watches miss the deadline, the keys are reread from the
    /// cluster.
    settle_by: Instant,
    /// The time at which all watched v2 keys are reread. This catches two changes for which the
    /// hook gets no event:
    ///
    /// - The implicit creation of a directory when a hidden key is written in it.
    /// - The removal of a directory that the hook may only partly read.
    list_at: Instant,
    relisting: Relisting,
    /// The store index up to which the last listing is known to be current.
    listing_valid_to: u64,
    /// The number of feeds in this process, which determines the interval between those reads.
    feed_count: Arc<AtomicUsize>,
}

/// The state of synchronization between the local copy of the keys and the cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SyncPhase {
    /// All keys must be reread, because watch events alone cannot bring the local copy up to date.
    NeedsListing,
    /// The events that were missed during an interruption are still arriving. Hooks get no
    /// snapshots meanwhile, because the keys are stale.
    CatchingUp,
    Live,
}

impl Follower {
    pub(crate) fn new(
        client: &Arc<Client>,
        subjects: &[Subject],
        relisting: Relisting,
        state: watch::Sender<FeedState>,
        queue: mpsc::Receiver<TreeRequest>,
        feed_count: &Arc<AtomicUsize>,
    ) -> Self {
        Self {
            feed_count: Arc::clone(feed_count),
            replica: Replica::new(subjects),
            client: Arc::clone(client),
            subjects: subjects.to_vec(),
            state,
            queue,
            members: Vec::new(),
            phase: SyncPhase::NeedsListing,
            start: 0,
            waiting: Vec::new(),
            probe_at: Instant::now(),
            settle_by: Instant::now(),
            list_at: Instant::now(),
            relisting,
            listing_valid_to: 0,
        }
    }

    pub(crate) async fn run(mut self) {
        let mut retries = RETRIES;
        loop {
            let mut reloads = self.client.reloads();
            let followed = tokio::select! {
                followed = self.follow() => followed,
                Ok(()) = reloads.changed() => Ok(()),
            };
            if self.phase != SyncPhase::NeedsListing {
                retries.reset();
            }

            let Err(cause) = followed else {
                continue;
            };
            let error = &cause.error;
            let what = if error.needs_listing() {
                continue;
            } else if error.is_unauthorized() {
                READ_DENIED
            } else if error.is_unavailable() {
                "no member can be watched"
            } else {
                "cannot read the keys"
            };
            self.state.send_modify(|state| {
                state.outage = Some(format!("{what} ({cause}); retrying"));
                state.was_reached |= error.is_refusal();
            });

            sleep(jitter(retries.next_delay())).await;
            self.client.reload_credentials();
        }
    }

    /// Starts the watches at the current index, and applies their updates. Returns `Ok` if the
    /// caller must restart the watches, because the store was replaced or the readable range of
    /// keys has changed.
    async fn follow(&mut self) -> Result<(), Box<KeyReadError>> {
        let start = |subject| Watch::from_now(&self.client, subject);
        let mut watches: Vec<Watch> = self.subjects.iter().map(start).collect();
        let has_interval = self.subjects[0].api == Api::V2 && self.relisting != Relisting::Never;
        self.members = vec![None; watches.len()];
        self.interrupt(SyncPhase::NeedsListing);

        loop {
            let is_live = self.phase == SyncPhase::Live;
            let has_barrier = self.replica.barrier.is_some();
            tokio::select! {
                (update, at) = next_update(&mut watches) => {
                    let update = update.map_err(|error| KeyReadError::new(error, &self.subjects[at]))?;
                    if self.handle(update, at, &mut watches).await?.is_break() {
                        return Ok(());
                    }
                }
                // Accept no further snapshot request while a snapshot is being prepared, because
                // the new request may need newer keys than that snapshot will have.
                Some(request) = self.queue.recv(), if is_live && !has_barrier => self.accept(request).await?,
                () = sleep_until(self.probe_at), if has_barrier => self.probe().await?,
                () = sleep_until(self.list_at), if is_live && has_interval => self.refresh().await?,
            }
            self.pass_barrier();
        }
    }

    /// Handles an update from `watches[at]`. Returns `Break` if all watches must be restarted.
    async fn handle(
        &mut self,
        update: Update,
        at: usize,
        watches: &mut [Watch],
    ) -> Result<ControlFlow<()>, Box<KeyReadError>> {
        match update {
            Update::Established { index, since, .. } if index.saturating_add(1) < since => {
                return Ok(ControlFlow::Break(()));
            }
            Update::Established { member, index, .. } => {
                self.members[at] = Some(member);
                let is_whole = !self.replica.parts[at].tree.coverage.is_partial();
                if watches[at].is_continuous() && is_whole && self.has_all_events() {
                    self.interrupt(SyncPhase::CatchingUp);
                } else {
                    self.interrupt(SyncPhase::NeedsListing);
                }

                if !self.members.contains(&None) {
                    return self.catch_up(index, watches).await;
                }
            }
            Update::Changes(changes) => {
                self.list_if_ambiguous(at, &changes).await?;
                self.apply(at, changes);
            }
            Update::Progress(index) => {
                self.replica.advance(at, index);
                if self.phase == SyncPhase::Live {
                    let reached = self.replica.reached();
                    self.state
                        .send_modify(|state| state.index = state.index.max(reached));
                }
            }
            Update::Lost(cause) => {
                self.members[at] = None;
                self.interrupt(SyncPhase::CatchingUp);
                self.client.reload_credentials();

                let outage = format!("watch interrupted ({cause}); trying all members");
                self.state.send_modify(|state| state.outage = Some(outage));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Returns whether the watch covers every key that a read returns. A non-recursive v2 watch
    /// does not: reading a directory returns its children, but the watch reports no changes to
    /// them.
    fn has_all_events(&self) -> bool {
        self.subjects[0].recursive || self.subjects[0].api == Api::V3
    }

    /// Stops serving key snapshots to hooks until the local copy is up to date again. `phase` says
    /// how to bring it up to date.
    fn interrupt(&mut self, phase: SyncPhase) {
        // Do not cancel a pending reread of all keys.
        if self.phase != SyncPhase::NeedsListing {
            self.phase = phase;
        }
        for (at, changes) in self.replica.lift_barrier() {
            self.apply(at, changes);
        }
    }

    /// Brings the local copy of the keys up to date after all `watches` have connected. `index` is
    /// the store index at which the last one connected.
    ///
    /// Returns `Break` if the caller must restart the watches.
    async fn catch_up(
        &mut self,
        index: u64,
        watches: &mut [Watch],
    ) -> Result<ControlFlow<()>, Box<KeyReadError>> {
        if self.phase == SyncPhase::CatchingUp {
            self.set_barrier(index).await?;
            return Ok(ControlFlow::Continue(()));
        }

        self.list(index).await?;
        for (watch, tree) in watches.iter().zip(self.replica.trees()) {
            // Restart if a v3 watch's key range no longer matches what the user may read. A running
            // watch cannot change its range.
            if watch.differs_from(tree.coverage) {
                return Ok(ControlFlow::Break(()));
            }
        }

        self.go_live();
        Ok(ControlFlow::Continue(()))
    }

    fn go_live(&mut self) {
        if self.phase != SyncPhase::Live {
            self.phase = SyncPhase::Live;
            self.start = self.replica.index();
        }
        self.publish(true);
    }

    /// Reads all watched keys from the cluster, and sends the snapshot to the hooks that are
    /// waiting for one.
    async fn list(&mut self, at_least: u64) -> Result<(), Box<KeyReadError>> {
        let earlier: Vec<Tree> = self.replica.trees().cloned().collect();
        let warnings = &mut self.replica.warnings;
        let trees = read_parts(&self.client, &self.subjects, at_least, &earlier, warnings).await?;

        if let Some(index) = self.replica.replace(trees) {
            self.note_overtaken(index);
        }
        self.listing_valid_to = self.replica.index();
        self.schedule_refresh();
        self.serve();
        Ok(())
    }

    fn schedule_refresh(&mut self) {
        self.list_at = Instant::now() + to_idle_interval(self.feed_count.load(Ordering::Relaxed));
        if self.relisting == Relisting::IfChanged {
            self.list_at -= CHECK_LEAD;
        }
    }

    /// Notifies the subscribers of idle keys, after a new listing if they need one.
    async fn refresh(&mut self) -> Result<(), Box<KeyReadError>> {
        let confirmed = match self.relisting {
            Relisting::IfChanged => Box::pin(self.confirm_listing()).await,
            Relisting::Always | Relisting::Never => None,
        };

        if let Some(valid_to) = confirmed {
            self.listing_valid_to = valid_to;
            self.schedule_refresh();
            self.state.send_modify(|state| state.version += 1);
            return Ok(());
        }
        self.relist(0).await
    }

    /// Returns the members' index, if all keys are readable and have had no event since the last
    /// listing. Asks the event history, so that the result does not depend on the watches.
    async fn confirm_listing(&self) -> Option<u64> {
        let mut valid_to = u64::MAX;
        for (part, member) in self.replica.parts.iter().zip(&self.members) {
            if part.tree.coverage != Coverage::Whole {
                return None;
            }

            let rest = to_v2(&part.subject, Some(self.listing_valid_to + 1));
            let index = fetch_unfiltered_progress(&self.client, member.as_ref()?, &rest).await?;
            if index < self.replica.index() {
                return None;
            }
            valid_to = valid_to.min(index);
        }
        Some(valid_to)
    }

    /// Lists the keys again, and makes all subscribed hooks render their templates. The new listing
    /// is no older than index `at_least`, and no older than the cached keys.
    async fn relist(&mut self, at_least: u64) -> Result<(), Box<KeyReadError>> {
        self.list(at_least.max(self.replica.index())).await?;
        self.go_live();
        Ok(())
    }

    /// Lists the keys again if a v2 event may have replaced bytes of its value. The listing also
    /// overtakes the other events of the same transaction.
    async fn list_if_ambiguous(
        &mut self,
        at: usize,
        changes: &Changes,
    ) -> Result<(), Box<KeyReadError>> {
        let tree = &self.replica.parts[at].tree;
        let is_new = self.phase != SyncPhase::NeedsListing && changes.last_index() > tree.index;
        let is_ambiguous =
            matches!(changes, Changes::V2(change) if has_ambiguous_value(&change.event));
        if !is_new || !is_ambiguous || !tree.is_oxetcd {
            return Ok(());
        }

        if self.members.contains(&None) {
            self.interrupt(SyncPhase::NeedsListing);
            return Ok(());
        }
        Box::pin(self.relist(changes.last_index())).await
    }

    fn apply(&mut self, at: usize, changes: Changes) {
        if self.phase == SyncPhase::NeedsListing {
            return;
        }

        // Skip events whose changes the last full read of the keys already includes. After a large
        // change, the watch can lag behind that read for a while.
        let index = changes.last_index();
        if index <= self.replica.parts[at].tree.index {
            return self.note_overtaken(index);
        }

        if self.replica.apply(at, changes) {
            // Events are still arriving, so wait longer before asking the member whether the watch
            // has caught up.
            self.probe_at = self.settle_by.min(Instant::now() + PROBE_AFTER);
            if self.phase == SyncPhase::Live {
                self.publish(true);
            }
        }
    }

    fn note_overtaken(&self, index: u64) {
        self.state.send_modify(|state| state.overtaken = index);
    }

    /// Publishes the current index and warnings to the hooks that share these keys. If
    /// `has_changed` is set, those hooks render again.
    fn publish(&self, has_changed: bool) {
        let replica = &self.replica;
        let unreadable = replica
            .parts
            .iter()
            .find_map(|part| part.tree.coverage.describe(&part.subject));

        self.state.send_modify(|state| {
            *state = FeedState {
                version: state.version + u64::from(has_changed),
                permanent_version: replica.permanent_version,
                expiring_version: replica.expiring_version,
                index: replica.index(),
                overtaken: state.overtaken,
                start: self.start,
                outage: None,
                was_reached: true,
                warnings: replica.warnings.clone(),
                unreadable,
                is_empty: replica.trees().any(Tree::is_empty),
                omitted: replica.trees().map(Tree::count_omitted).sum(),
            };
        });
    }

    /// Sends a snapshot of the keys in response to `request` and to all queued requests. If no
    /// consistent snapshot is ready, defers the responses until all watches have reached the same
    /// index.
    async fn accept(&mut self, request: TreeRequest) -> Result<(), Box<KeyReadError>> {
        self.waiting.push(request);
        while let Ok(request) = self.queue.try_recv() {
            self.waiting.push(request);
        }

        let is_linearizable = self.waiting.iter().any(|request| request.is_linearizable);
        if is_linearizable || !self.has_all_events() {
            // Read all keys again. The watch will skip the changes that this read already includes,
            // so notify the hooks here if any key has changed.
            let served = self.replica.snapshot();
            self.list(self.replica.index()).await?;
            let trees = served.zip(self.replica.snapshot());
            self.publish(trees.is_some_and(|(old, new)| {
                old.digest() != new.digest() || old.digest_binaries() != new.digest_binaries()
            }));
        } else if self.replica.snapshot().is_some() {
            self.serve();
        } else {
            self.set_barrier(0).await?;
        }
        Ok(())
    }

    /// Starts taking a consistent snapshot of the keys, at index `at_least` or later.
    ///
    /// The watches advance independently, so the snapshot waits until all of them have reached a
    /// common index, the *barrier*. With v2, a member must supply that index. If that fails, all
    /// keys are reread instead.
    async fn set_barrier(&mut self, at_least: u64) -> Result<(), Box<KeyReadError>> {
        let at_least = at_least.max(self.replica.index());
        self.replica.barrier = self.find_barrier(at_least).await;

        if self.replica.barrier.is_some() {
            self.settle_by = Instant::now() + SETTLE_MAX;
            self.probe().await
        } else if self.phase == SyncPhase::Live {
            self.list(at_least).await
        } else {
            self.relist(at_least).await
        }
    }

    /// Chooses the index for a consistent snapshot of the keys: `at_least` or later, and not in the
    /// middle of a transaction. Returns `None` if it cannot find one.
    async fn find_barrier(&self, at_least: u64) -> Option<u64> {
        // A v3 transaction has a single revision, so any revision will do.
        if self.subjects[0].api == Api::V3 {
            return Some(at_least);
        }

        // A v2 transaction can span several indices, so use a member's current index. Ask the
        // member that sent the latest event, because the others may lag behind it.
        let watched = self.members.iter().zip(&self.replica.parts);
        let (member, _) = watched.max_by_key(|(_, part)| part.tree.index)?;
        let status = fetch_status(&self.client, member.as_ref()?).await.ok()?;

        // Use this index only if the server is oxetcd. The hook could also be connected to etcd,
        // which can lose events and cannot confirm that a watch has caught up to an index.
        (status.is_oxetcd && status.index >= at_least).then_some(status.index)
    }

    /// Asks the members whether each watch has delivered all events up to `replica.barrier`.
    ///
    /// A silent watch proves nothing by itself: its keys may be unchanged, or its events may still
    /// be in flight.
    async fn probe(&mut self) -> Result<(), Box<KeyReadError>> {
        let Some(barrier) = self.replica.barrier else {
            return Ok(());
        };

        // Check the watches one at a time, so that one connection is enough.
        for at in 0..self.subjects.len() {
            match timeout_at(self.settle_by, self.has_reached(at, barrier)).await {
                Ok(Ok(true)) => self.replica.advance(at, barrier),
                Ok(Ok(false)) if Instant::now() < self.settle_by => {}
                // The request failed or time has run out, so reread the keys instead.
                Ok(Ok(false) | Err(_)) | Err(_) => return self.relist(barrier).await,
            }
        }

        // Schedule the next check for outstanding watch events. The delay grows with the time
        // already spent waiting.
        let waited = Instant::now() + SETTLE_MAX - self.settle_by;
        self.probe_at = Instant::now() + PROBE_AFTER.max(waited / 2);
        Ok(())
    }

    async fn has_reached(&self, at: usize, barrier: u64) -> Result<bool, ReadError> {
        let Part {
            subject,
            tree,
            reached,
        } = &self.replica.parts[at];
        if *reached >= barrier {
            return Ok(true);
        }

        if subject.api == Api::V3 {
            // The local copy is up to date if no watched key changed between the revisions
            // `reached` and `barrier`. `count_if_unwritten` returns `None` if a key was written. To
            // detect deletions, compare the cluster's number of keys with the local copy's.
            let count =
                v3::count_if_unwritten(&self.client, subject, tree.coverage, *reached, barrier);
            return Ok(count.await? == Some(tree.range_keys));
        }

        let Some(member) = &self.members[at] else {
            return Ok(false);
        };
        let rest = to_v2(subject, Some(reached + 1));
        Ok(fetch_progress(&self.client, member, &rest).await >= Some(barrier))
    }

    /// Sends a consistent snapshot of the keys to the waiting hooks, once every watch has reached
    /// the index `replica.barrier`. Then applies the buffered events that came after that index.
    fn pass_barrier(&mut self) {
        let reached = self.replica.reached();
        let Some(barrier) = self.replica.barrier.filter(|barrier| reached >= *barrier) else {
            return;
        };

        // Label the snapshot with the index of the last watch event or full read. After an
        // interruption, use `barrier` instead, so that the snapshot gets the same index as if all
        // keys had been reread.
        let is_live = self.phase == SyncPhase::Live;
        let index = if is_live {
            self.replica.index()
        } else {
            barrier
        };
        let held = self.replica.settle(index);
        self.serve();
        if !is_live {
            self.go_live();
        }

        for (at, changes) in held {
            self.apply(at, changes);
        }
    }

    fn serve(&mut self) {
        let Some(tree) = self.replica.snapshot() else {
            return;
        };
        for request in self.waiting.drain(..) {
            // Ignore an error, because the hook may have stopped.
            let _ = request.response.send(Arc::clone(&tree));
        }
    }
}

/// Waits for the next update from any of `watches`, and returns it with that watch's position in
/// the slice. Cancel safe.
async fn next_update(watches: &mut [Watch]) -> (Result<Update, ReadError>, usize) {
    let mut pending = Vec::new();
    for watch in watches {
        pending.push(Box::pin(watch.next()));
    }
    let (update, at, _) = select_all(pending).await;
    (update, at)
}
