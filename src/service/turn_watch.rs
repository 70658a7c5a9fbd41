//! Long polls from hooks and reboots that wait for their turn. One task evaluates the queue for every watch, and responds
//! only to the watches whose status has changed.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::{Notify, oneshot};
use tokio::time::{sleep, timeout};

use super::Service;
use crate::fleet::rollout::{Obstacle, QueuePlace, QueueStatus, TurnWatch};
use crate::store::FleetQueue;

/// The minimum interval between queue evaluations. Their cost grows with the number of hosts, so bursts are batched.
const EVALUATION_PAUSE: Duration = Duration::from_millis(10);

/// The interval at which the queue is re-evaluated even if the rollout records are unchanged. This
/// is needed because service announcements affect the queue without changing those records.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How long to wait before telling blocked hosts that another host is ahead of them. That host normally starts its turn
/// within this time, so the delay avoids waking every waiter at each turn.
const PRECEDENCE_DELAY: Duration = Duration::from_secs(1);

/// The interval at which a hook's long poll checks for a lost leader, or for changed rollout
/// records, access rules or cluster version. Any of these makes the hook resend its last rollout
/// request.
const STEP_INTERVAL: Duration = Duration::from_secs(30);

/// The average time between two resent steps at one member, at the least. With over 100 long polls,
/// it lengthens [`STEP_INTERVAL`], so that the rate of these requests does not grow with the fleet.
const STEP_SPACING: Duration = Duration::from_millis(300);

/// The long polls of hooks that are waiting for rollout updates. Their number needs no limit here,
/// because each belongs to an HTTP request, and the listener limits those.
#[derive(Default)]
pub(super) struct TurnWatchers {
    watchers: Mutex<Vec<TurnWatcher>>,
    added: Notify,
}

struct TurnWatcher {
    host: String,
    watch: TurnWatch,
    /// The earlier request in the queue that this host must yield to, and the time since which it
    /// has had to yield.
    preceded: Option<(Obstacle, Instant)>,
    response: Option<oneshot::Sender<QueueStatus>>,
}

impl TurnWatchers {
    fn add(&self, host: String, watch: TurnWatch) -> oneshot::Receiver<QueueStatus> {
        let (response, news) = oneshot::channel();
        let mut watchers = self.lock();

        // If this request repeats a long poll that has timed out, reuse that poll's entry. Adding a
        // new entry triggers an evaluation of every watch, which idle hooks would then cause with
        // each poll.
        let lapsed = watchers
            .iter_mut()
            .find(|watcher| watcher.is_continued_by(&host, &watch));
        if let Some(watcher) = lapsed {
            watcher.response = Some(response);
        } else {
            watchers.push(TurnWatcher {
                host,
                watch,
                preceded: None,
                response: Some(response),
            });
            self.added.notify_one();
        }
        news
    }

    fn lock(&self) -> MutexGuard<'_, Vec<TurnWatcher>> {
        self.watchers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TurnWatcher {
    /// Returns whether this watcher has timed out, and `watch` repeats its request. The watcher can
    /// then be reused. It cannot have missed an update, because each update removes the timed-out
    /// watchers.
    fn is_continued_by(&self, host: &str, watch: &TurnWatch) -> bool {
        self.host == host
            && self.watch.group == watch.group
            && self.watch.known == watch.known
            && self
                .response
                .as_ref()
                .is_some_and(oneshot::Sender::is_closed)
    }

    fn update(&mut self, queue: &FleetQueue<'_>, now: Instant) {
        let group = self.watch.group.as_ref();
        let known = &self.watch.known;
        let mut news = queue.news(&self.host, group);
        let earlier = self.preceded.take();

        if news.place == QueuePlace::Preceded
            && let Some(first) = queue.find_obstacle(&self.host, group)
        {
            let same = earlier.filter(|(old, _)| *old == first);
            let since = same.map_or(now, |(_, since)| since);
            if now - since < PRECEDENCE_DELAY && known.place == QueuePlace::Blocked {
                news.place = QueuePlace::Blocked;
            }
            self.preceded = Some((first, since));
        }

        if news.differs_from(known)
            && let Some(response) = self.response.take()
        {
            // Ignore a send error, which only means that the client has disconnected.
            let _ = response.send(news);
        }
    }
}

impl Service {
    /// Waits until the queue status of a hook or reboot differs from `watch.known`, and returns the
    /// new status. If `limit` elapses first, returns `watch.known`.
    ///
    /// Also returns `watch.known` early if repeating the hook's last rollout request might now get
    /// a different response. This saves idle hooks from polling.
    pub(crate) async fn wait_for_turn(
        &self,
        host: String,
        watch: TurnWatch,
        limit: Duration,
    ) -> QueueStatus {
        let known = watch.known.clone();
        let news = self.turn_watchers.add(host, watch);

        tokio::select! {
            biased;
            news = timeout(limit, news) => news.ok().and_then(Result::ok).unwrap_or(known),
            () = self.wait_for_step_inputs_to_change(known.revision) => known,
        }
    }

    /// Waits for any of these events: the rollout records move on from `revision`, the access rules change, the cluster
    /// version changes, or the leader is lost.
    async fn wait_for_step_inputs_to_change(&self, revision: u64) {
        let read_rules = || {
            let store = &self.applied().store;
            (store.access_hash(), store.version())
        };
        let rules = read_rules();

        loop {
            let watchers = u32::try_from(self.turn_watchers.lock().len()).unwrap_or(u32::MAX);
            sleep(STEP_INTERVAL.max(STEP_SPACING * watchers)).await;

            let has_leader = self.applied().raft_status.leader.is_some();
            if !has_leader || self.records_revision() != revision || read_rules() != rules {
                return;
            }
        }
    }

    /// Responds to the long polls of hosts that wait for a turn. Checks them again whenever a poll
    /// is added or the rollout and drain records change. Never returns.
    pub(crate) async fn serve_turn_watches(self: Arc<Self>) {
        let mut records = self.handle.watch_records();
        loop {
            records.mark_unchanged();
            let has_waiters = self.update_turn_watchers();
            sleep(EVALUATION_PAUSE).await;

            tokio::select! {
                // Poll `added` first. If another branch won, a pending `added` notification would
                // remain and cause a redundant pass of this loop.
                biased;
                () = self.turn_watchers.added.notified() => {}
                Ok(()) = records.changed() => {}
                () = sleep(RECHECK_INTERVAL), if has_waiters => {}
            }
        }
    }

    /// Responds to each watching host whose queue status has changed. Returns whether any of the
    /// hosts may be waiting for a turn.
    fn update_turn_watchers(&self) -> bool {
        let mut watchers = self.turn_watchers.lock();
        watchers.retain(|watcher| {
            watcher
                .response
                .as_ref()
                .is_some_and(|response| !response.is_closed())
        });
        if watchers.is_empty() {
            return false;
        }

        // Read the store only after locking the watchers, so that no watcher has seen a newer state
        // than this copy.
        let store = self.applied().store.clone();
        let announced = |directory: &str| store.list_announced(directory);
        let queue = store.records().to_queue(&announced);

        let now = Instant::now();
        for watcher in watchers.iter_mut() {
            watcher.update(&queue, now);
        }
        !queue.is_empty()
    }
}
