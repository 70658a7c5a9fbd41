//! The watches of hooks and reboots. One task evaluates the queue for all, and responds only to those whose news differ.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::{Notify, oneshot};
use tokio::time::{sleep, timeout};

use super::Service;
use crate::fleet::rollout::{Obstacle, QueuePlace, TurnNews, TurnWatch};
use crate::store::FleetQueue;

/// The shortest time between two evaluations. Each costs in proportion to the hosts, so a burst of steps shares one.
const EVALUATION_PAUSE: Duration = Duration::from_millis(10);

/// The interval at which the queue is evaluated without a new revision, since announcements change none.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The time in which a waiter normally takes its turn. Telling the others earlier would wake all of them at each turn.
const PRECEDENCE_DELAY: Duration = Duration::from_secs(1);

/// The interval at which a hook repeats its step while the records keep changing.
const STEP_INTERVAL: Duration = Duration::from_secs(30);

/// The open watches. Each has a request, so the limits of the port bound them.
#[derive(Default)]
pub(super) struct TurnWatchers {
    all: Mutex<Vec<TurnWatcher>>,
    added: Notify,
}

struct TurnWatcher {
    host: String,
    watch: TurnWatch,
    /// The waiter that goes first, and since when.
    preceded: Option<(Obstacle, Instant)>,
    response: Option<oneshot::Sender<TurnNews>>,
}

impl TurnWatchers {
    fn add(&self, host: String, watch: TurnWatch) -> oneshot::Receiver<TurnNews> {
        let (response, news) = oneshot::channel();
        let mut all = self.lock();

        // Let a repeated request continue the watch that has timed out. Otherwise each idle hook would cause an evaluation
        // of all others with each poll.
        let lapsed = all
            .iter_mut()
            .find(|watcher| watcher.is_continued_by(&host, &watch));
        if let Some(watcher) = lapsed {
            watcher.response = Some(response);
        } else {
            all.push(TurnWatcher {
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
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TurnWatcher {
    /// Returns whether this is the same watch, and has ended without news. It has missed none, since an evaluation removes it.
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
        let (group, known) = (self.watch.group.as_ref(), &self.watch.known);
        let (mut news, earlier) = (queue.news(&self.host, group), self.preceded.take());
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
        if let Some(response) = self.response.take_if(|_| news.differs_from(known)) {
            // The client may have disconnected.
            let _ = response.send(news);
        }
    }
}

impl Service {
    /// Returns the news for a hook or a reboot once they differ from the known ones, or those after `limit`.
    ///
    /// A long watch also ends once the hook's last step may have another result, so that an idle hook need not repeat it.
    pub(crate) async fn wait_for_turn(
        &self,
        host: String,
        watch: TurnWatch,
        limit: Duration,
    ) -> TurnNews {
        let known = watch.known.clone();
        let news = self.turn_watchers.add(host, watch);

        tokio::select! {
            biased;
            news = timeout(limit, news) => news.ok().and_then(Result::ok).unwrap_or(known),
            () = self.wait_for_other_terms(known.revision) => known,
        }
    }

    /// Waits until the records have left a revision, the rules or the cluster version have changed, or there is no leader.
    async fn wait_for_other_terms(&self, revision: u64) {
        let read_terms = || {
            let store = &self.applied().store;
            (store.access_hash(), store.version())
        };
        let terms = read_terms();

        loop {
            sleep(STEP_INTERVAL).await;
            let has_leader = self.applied().raft_status.leader.is_some();
            if !has_leader || self.records_revision() != revision || read_terms() != terms {
                return;
            }
        }
    }

    /// Serves the watches. Never returns.
    pub(crate) async fn serve_turn_watches(self: Arc<Self>) {
        let mut records = self.handle.watch_records();
        loop {
            records.mark_unchanged();
            let has_waiters = self.update_turn_watchers();
            sleep(EVALUATION_PAUSE).await;
            tokio::select! {
                // A notification that is left over would cause a second evaluation.
                biased;
                () = self.turn_watchers.added.notified() => {}
                Ok(()) = records.changed() => {}
                () = sleep(RECHECK_INTERVAL), if has_waiters => {}
            }
        }
    }

    /// Responds to the watches that have news. Returns whether any of them may be waiting for a turn.
    fn update_turn_watchers(&self) -> bool {
        let mut all = self.turn_watchers.lock();
        all.retain(|one| one.response.as_ref().is_some_and(|open| !open.is_closed()));
        if all.is_empty() {
            return false;
        }
        // The store is read after the lock, so that it is no older than what any watcher knows.
        let store = self.applied().store.clone();
        let announced = |directory: &str| store.list_announced(directory);
        let queue = store.records().to_queue(&announced);
        let now = Instant::now();
        all.iter_mut().for_each(|one| one.update(&queue, now));
        !queue.is_empty()
    }
}
