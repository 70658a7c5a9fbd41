//! Serves the long polls with which hooks and reboots wait for their turn. A single task checks the
//! queue on behalf of all polls, and responds to a poll when its status changes.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::{Notify, oneshot};
use tokio::time::{sleep, timeout};

use oxetcd_base::util::mutex::lock;
use oxetcd_fleet::rollout::state::Rollout;
use oxetcd_fleet::rollout::{
    Group, Obstacle, QueuePlace, QueueStatus, TurnWatch, to_idle_interval,
};
use oxetcd_lifecycle::membership::queue::find_queue_status;
use oxetcd_rollout::coordinator::Queue;

use crate::service::Service;

/// The minimum interval between recomputations of the queue of hosts that wait for a turn.
/// Recomputing is expensive in a large fleet, so a burst of changes shares one recomputation.
const EVALUATION_PAUSE: Duration = Duration::from_millis(10);

/// The share of each polling host in a longer `EVALUATION_PAUSE`. A recomputation examines every poll,
/// so this keeps its CPU time from growing with the square of the fleet.
const EVALUATION_PAUSE_PER_HOST: Duration = Duration::from_micros(750);

/// The lowest ratio of that pause to the duration of the recomputation. The hooks of one host take
/// their turns one after another, so a fixed share for each of them would delay every turn.
const EVALUATION_PAUSE_FACTOR: u32 = 30;

/// The interval at which the rollout queue is re-evaluated even if no rollout record has changed.
/// Polling is needed because a service announcement can unblock a host without changing any record.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The delay before a waiting host is told that its status has changed from `Blocked` to
/// `Preceded`. `Preceded` means that a turn is free, but another host is ahead in the queue.
///
/// That status normally lasts only for the moment between two turns. Reporting it at once would
/// wake all waiting hosts after every turn.
const PRECEDENCE_DELAY: Duration = Duration::from_secs(1);

/// The share of each blocked request in a longer `PRECEDENCE_DELAY`. Woken hooks repeat their
/// requests, which delays the next turn, and would so wake them all again.
const PRECEDENCE_SPACING: Duration = Duration::from_millis(50);

const PRECEDENCE_DELAY_MAX: Duration = Duration::from_secs(10);

/// How often a member checks whether to end a hook's long poll, for example because the access
/// rules have changed. Ending the poll makes the hook resend its last rollout request.
const STEP_INTERVAL: Duration = Duration::from_secs(30);

/// The delay that each open long poll on this member adds before a waiting hook resends its rollout
/// request. This limits the total rate of requests: with 200 open polls, each hook waits at least
/// 60 s.
///
/// The delay applies only if the hook's rollout has changed, but the hook's own record has not.
const STEP_SPACING: Duration = Duration::from_millis(300);

/// The open long polls of hosts that are waiting for their turn to apply a change or to reboot. The
/// list needs no size limit, because the HTTP listener already limits the number of requests.
#[derive(Default)]
pub(in crate::service) struct TurnWatchers {
    watchers: Mutex<Vec<TurnWatcher>>,
    added: Notify,
}

struct TurnWatcher {
    host: String,
    watch: TurnWatch,
    /// The host that is ahead of this one in the queue, and the time at which it was first seen
    /// there. `PRECEDENCE_DELAY` is measured from that time.
    preceded: Option<(Obstacle, Instant)>,
    response: Option<oneshot::Sender<QueueStatus>>,
}

impl TurnWatchers {
    fn add(&self, host: String, watch: TurnWatch) -> oneshot::Receiver<QueueStatus> {
        let (response, queue_status) = oneshot::channel();
        let mut watchers = lock(&self.watchers);

        // If this request repeats a long poll that has timed out, reuse that poll's `TurnWatcher`.
        // Adding a waiter makes the member re-evaluate all watchers, which is too costly to do
        // each time a poll is repeated.
        let lapsed = watchers
            .iter_mut()
            .find(|watcher| watcher.is_continued_by(&host, &watch));
        if let Some(watcher) = lapsed {
            // Reuse is safe. If the status had changed between the two polls,
            // `update_turn_watchers` would have removed this watcher.
            watcher.response = Some(response);
        } else {
            if watch.known.place != QueuePlace::Absent {
                self.added.notify_one();
            }
            watchers.push(TurnWatcher {
                host,
                watch,
                preceded: None,
                response: Some(response),
            });
        }
        queue_status
    }

    fn count_hosts(&self) -> u32 {
        let watchers = lock(&self.watchers);
        let hosts = BTreeSet::from_iter(watchers.iter().map(|watcher| &watcher.host));
        u32::try_from(hosts.len()).unwrap_or(u32::MAX)
    }

    fn count(&self) -> u32 {
        u32::try_from(lock(&self.watchers).len()).unwrap_or(u32::MAX)
    }
}

impl TurnWatcher {
    /// Returns whether this watcher's long poll has timed out, and `watch` is the same request from
    /// the same host.
    fn is_continued_by(&self, host: &str, watch: &TurnWatch) -> bool {
        self.host == host
            && self.watch.group == watch.group
            && self.watch.known == watch.known
            && self
                .response
                .as_ref()
                .is_some_and(oneshot::Sender::is_closed)
    }

    fn update(&mut self, queue: &Queue<'_>, now: Instant, precedence_delay: Duration) {
        let group = self.watch.group.as_ref();
        let known = &self.watch.known;
        let mut signals = queue.find_signals(&self.host, group);
        let earlier = self.preceded.take();

        if signals.place == QueuePlace::Preceded
            && let Some(first) = queue.find_obstacle(&self.host, group)
        {
            let same = earlier.filter(|(old, _)| *old == first);
            let since = same.map_or(now, |(_, since)| since);
            if now - since < precedence_delay && known.place == QueuePlace::Blocked {
                signals.place = QueuePlace::Blocked;
            }
            self.preceded = Some((first, since));
        }

        if signals.differs_from(known)
            && let Some(response) = self.response.take()
        {
            let queue_status = QueueStatus {
                place: signals.place,
                ..queue.queue_status(&self.host, group)
            };
            // Ignore a send error, which only means that the client has disconnected.
            let _ = response.send(queue_status);
        }
    }
}

impl Service {
    /// Returns the duration of an idle long poll of `host`, which waits for `turn` or for its drains.
    pub(crate) fn find_idle_interval(&self, host: &str, turn: Option<&TurnWatch>) -> Duration {
        let applied = self.applied();
        let hook_count = match turn {
            Some(_) => applied.store.records().state().hooks_of(host).count(),
            None => 0,
        };
        to_idle_interval(hook_count)
    }

    /// Serves a long poll: waits until the queue status of a hook or reboot differs from
    /// `watch.known`, and returns the new status.
    ///
    /// Returns the unchanged status after `limit`. Also returns it early if the hook should resend
    /// its rollout request, for example because the access rules have changed.
    pub(crate) async fn wait_for_turn(
        &self,
        host: String,
        watch: TurnWatch,
        limit: Duration,
    ) -> QueueStatus {
        let known = watch.known.clone();
        let group = watch.group.clone();
        let status = self.turn_watchers.add(host.clone(), watch);

        // Examine a hook that is not in the queue by itself, because its status depends on no other
        // request. Add its watcher first, so that no later change is missed.
        if known.place == QueuePlace::Absent {
            let store = self.applied().store.clone();
            let current = find_queue_status(&store, &host, group.as_ref(), None);
            if current.differs_from(&known) {
                return current;
            }
        }

        tokio::select! {
            biased;
            status = timeout(limit, status) => status.ok().and_then(Result::ok).unwrap_or(known),
            () = self.wait_for_step_inputs_to_change(&host, group.as_ref(), known.revision) => known,
        }
    }

    /// Waits until a hook should resend its last rollout request, because the response might now
    /// differ. This saves idle hooks from resending periodically.
    ///
    /// `revision` is the version of the rollout records that the hook last saw.
    async fn wait_for_step_inputs_to_change(
        &self,
        host: &str,
        group: Option<&Group>,
        revision: u64,
    ) {
        let read_rules = || self.applied().store.access_hash();
        let rules = read_rules();
        let first_rollout = self.find_rollout(group);
        let started = Instant::now();

        loop {
            sleep(STEP_INTERVAL).await;
            let has_leader = self.applied().raft_status.leader.is_some();
            if !has_leader || read_rules() != rules {
                return;
            }
            if self.records_revision() == revision {
                continue;
            }

            // The records of other rollouts do not alter the response. If they counted, each change
            // would make all hooks of a host repeat their requests.
            let is_rollout_unchanged = self.find_rollout(group).is_some_and(|rollout| {
                let has_later_step = rollout
                    .participants
                    .values()
                    .any(|participant| participant.revision > revision);
                !has_later_step && first_rollout.as_ref() == Some(&rollout)
            });

            // A rollout or drain record has changed. Return now if it could be this hook's own
            // record. Otherwise, wait longer the more hooks are waiting, so that their resent
            // requests do not overload the cluster.
            let watchers = self.turn_watchers.count();
            let is_due = !is_rollout_unchanged && started.elapsed() >= STEP_SPACING * watchers;
            if is_due || !self.is_hook_unchanged(host, group, revision) {
                return;
            }
        }
    }

    fn find_rollout(&self, group: Option<&Group>) -> Option<Rollout> {
        let applied = self.applied();
        applied
            .store
            .records()
            .state()
            .rollouts
            .get(group?)
            .cloned()
    }

    /// Returns whether the host has a record in the rollout `group` that is unchanged since
    /// `revision`.
    fn is_hook_unchanged(&self, host: &str, group: Option<&Group>, revision: u64) -> bool {
        let applied = self.applied();
        let Some(group) = group else {
            return false;
        };

        let state = applied.store.records().state();
        let participant = state.participant(host, group);
        participant.is_some_and(|known| (known.revision..=state.revision).contains(&revision))
    }

    /// Responds to the long polls of hosts that wait for a turn. Reevaluates the open polls
    /// whenever a new waiter polls, or the rollout and drain records change. Never returns.
    pub(crate) async fn serve_turn_watches(self: Arc<Self>) {
        let mut records = self.handle.watch_records();
        loop {
            records.mark_unchanged();
            let started = Instant::now();
            let has_waiters = self.update_turn_watchers();
            let pause = (EVALUATION_PAUSE_PER_HOST * self.turn_watchers.count_hosts())
                .max(started.elapsed() * EVALUATION_PAUSE_FACTOR);
            sleep(pause.clamp(EVALUATION_PAUSE, RECHECK_INTERVAL)).await;

            tokio::select! {
                // Check the `added` notification first, so that it is always consumed. If it stayed
                // pending, it would cause a redundant pass of this loop.
                biased;
                () = self.turn_watchers.added.notified() => {}
                Ok(()) = records.changed() => {}
                () = sleep(RECHECK_INTERVAL), if has_waiters => {}
            }
        }
    }

    /// Responds to the long poll of each host whose status in the rollout queue has changed.
    ///
    /// Returns whether the caller must recheck periodically. That is the case if there were open
    /// polls and the queue is not empty.
    fn update_turn_watchers(&self) -> bool {
        let mut watchers = lock(&self.turn_watchers.watchers);
        watchers.retain(|watcher| {
            watcher
                .response
                .as_ref()
                .is_some_and(|response| !response.is_closed())
        });
        if watchers.is_empty() {
            return false;
        }

        // Copy the store only after locking the watcher list. Otherwise a watcher that has seen a
        // newer state could be added in between, and be sent an outdated status.
        let store = self.applied().store.clone();
        let announced = |directory: &str| store.list_announced(directory);
        let queue = Queue::new(store.records().state(), &announced);

        let blocked = watchers
            .iter()
            .filter(|watcher| watcher.watch.known.place == QueuePlace::Blocked);
        let blocked_count = u32::try_from(blocked.count()).unwrap_or(u32::MAX);
        let precedence_delay =
            (PRECEDENCE_SPACING * blocked_count).clamp(PRECEDENCE_DELAY, PRECEDENCE_DELAY_MAX);

        let now = Instant::now();
        for watcher in watchers.iter_mut() {
            watcher.update(&queue, now, precedence_delay);
        }
        !queue.is_empty()
    }
}
