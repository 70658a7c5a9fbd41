//! Runs the coordinator, which schedules rollouts, drains and reboots, on the leader. Collects its
//! inputs, and commits its decisions to the Raft log one at a time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, timeout};
use tracing::error;

use oxetcd_base::access::Author;
use oxetcd_base::cluster::Refusal;
use oxetcd_base::util::pace::Pace;
use oxetcd_base::util::tick::{next_tick, wait_for_tick};
use oxetcd_fleet::rollout::state::FleetState;
use oxetcd_fleet::rollout::{self, Change, FleetRequest, RolloutStep};
use oxetcd_lifecycle::membership::coordinator_access::FleetReply;
use oxetcd_lifecycle::membership::reports::Reports;
use oxetcd_replication::consensus::authorship::find_author;
use oxetcd_replication::consensus::{Handle, Role, watch_key_changes, watch_leadership};
use oxetcd_rollout::coordinator::{Coordinator, Decision, Observations, confirm_repetition};
use oxetcd_store::codec::{encode_authored, encode_decision};
use oxetcd_store::{FleetDecision, Store};
use oxetcd_system::host::log_limit::RepeatFilter;

use super::entries::to_entries;
use super::hook_cache::HookCache;
use super::watched_keys::WatchKeeper;
use crate::service::rollouts::observations::observe_fleet;
use crate::service::rollouts::reboot_lock::holds_reboot_lock;
use crate::service::unix_time;

/// The interval at which the coordinator runs while it is waiting for hosts, for example during a
/// rollout. It is short, so that the coordinator reacts quickly to their status reports.
const BUSY_TICK_INTERVAL: Duration = Duration::from_millis(250);

/// The interval at which the coordinator runs while no decision is pending.
const IDLE_TICK_INTERVAL: Duration = Duration::from_secs(1);

/// The interval at which a member looks for work for its coordinator after a change of the leader or
/// of keys. It bounds the cost of a stream of such changes.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The interval between ticks while reports keep changing, so that many of them share one tick.
const TICK_PAUSE: Duration = Duration::from_millis(25);

/// The share of each host in a longer `TICK_PAUSE`. A tick examines every host, so this keeps the
/// ticks of a large fleet from taking more CPU time than those of a small one.
const TICK_PAUSE_PER_HOST: Duration = Duration::from_micros(2500);

/// The timeout for collecting host reports from the other members.
const GATHER_TIMEOUT: Duration = Duration::from_millis(200);

/// The timeout for collecting host reports while a member is unreachable. Every collection then
/// runs until it times out, so this is shorter than `GATHER_TIMEOUT`.
const DEGRADED_GATHER_TIMEOUT: Duration = Duration::from_millis(50);

/// The maximum time that a request waits while the coordinator is busy with other decisions. After
/// that, the request is refused, and its sender retries.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

const NOT_LEADER: Refusal = Refusal::NotLeader { leader: None };

/// The scheduler of rollouts, drains and reboots. Every member has one, but only the leader's is
/// active.
pub(super) struct LeaderCoordinator {
    handle: Handle,
    reports: Arc<Reports>,
    /// The instant from which the coordinator's monotonic time is measured.
    started: Instant,
    /// The coordinator's state, locked from the start of a decision until its log entry is applied.
    current: Arc<Mutex<TermCoordinator>>,
    /// The cached result of [`Coordinator::is_busy`] after the last decision. While it is true, the
    /// leader ticks more often, to react quickly to host reports.
    is_busy: AtomicBool,
    became_busy: Notify,
    /// Whether any member was unreachable when the leader last asked the members for their host
    /// reports.
    lacks_member: AtomicBool,
}

/// The coordinator's in-memory state for one Raft term. A new term starts with fresh state, which
/// restarts all timers.
#[derive(Default)]
struct TermCoordinator {
    term: u64,
    coordinator: Coordinator,
    hooks: HookCache,
}

impl LeaderCoordinator {
    pub(super) fn new(handle: Handle, reports: Arc<Reports>) -> Arc<Self> {
        Arc::new(Self {
            handle,
            reports,
            started: Instant::now(),
            current: Arc::default(),
            is_busy: AtomicBool::new(false),
            became_busy: Notify::new(),
            lacks_member: AtomicBool::new(false),
        })
    }

    /// Runs the coordinator's periodic evaluation whenever this member is the leader. Never returns.
    pub(super) async fn keep_ticking(self: Arc<Self>) {
        let mut failures = RepeatFilter::default();
        let mut changes = self.reports.subscribe();
        let mut tick_due = next_tick(IDLE_TICK_INTERVAL);
        let mut gathering_due = next_tick(BUSY_TICK_INTERVAL);
        let mut last_term = None;
        let mut pace = Pace::default();
        let mut watch_keeper = WatchKeeper::default();

        loop {
            // Wake up early when a host's report changes, because the change may allow the next
            // host to take its turn.
            let has_new_report = tokio::select! {
                biased;
                _ = changes.changed() => true,
                () = self.wait_for_work(last_term) => false,
            };
            let term = self.find_own_term();
            let is_busy = self.is_busy.load(Ordering::Relaxed)
                || term.is_some() && self.has_new_change() && self.has_fleet();
            let is_due = is_busy || has_new_report || Instant::now() >= tick_due;
            if term.is_none() || !is_due {
                continue;
            }

            let needs_reports = is_busy && Instant::now() >= gathering_due;
            if term != last_term || needs_reports {
                gathering_due = next_tick(BUSY_TICK_INTERVAL);
                self.gather_reports().await;
            }

            if term != last_term {
                watch_keeper = WatchKeeper::default();
            }
            self.update_watched_keys(&mut watch_keeper).await;

            tick_due = next_tick(IDLE_TICK_INTERVAL);
            last_term = term;
            if !self.has_fleet() {
                self.is_busy.store(false, Ordering::Relaxed);
                continue;
            }

            // Run the coordinator's periodic evaluation. Ignore an `Err`, because it is temporary,
            // and Raft already logs a loss of quorum or leadership.
            if let Ok(FleetReply::Unable(reason)) = self.clone().decide(None).await
                && failures.is_new(&reason)
            {
                error!(reason, "rollouts, drains and reboots suspended");
            }
            let hosts = self.reports.list_heard().len();
            pace.pause(to_tick_pause(hosts)).await;
        }
    }

    async fn update_watched_keys(&self, keeper: &mut WatchKeeper) {
        let store = self.handle.applied().store.clone();
        let update = keeper.plan(&store, &self.reports.list_heard(), Instant::now());
        drop(store);

        // Ignore a failure, because a later tick plans the same update.
        if let Some(update) = update {
            let _ = self.handle.write_encoded(update.encode()).await;
        }
    }

    /// Waits until the next periodic evaluation may be due. `last_term` is the term of the last one.
    async fn wait_for_work(&self, last_term: Option<u64>) {
        // Subscribe before looking, so that no change is missed.
        let mut leadership = watch_leadership(&self.handle);
        let mut key_changes = watch_key_changes(&self.handle);

        let term = self.find_own_term();
        let is_busy = self.is_busy.load(Ordering::Relaxed);
        let has_work = term.is_some() && (term != last_term || is_busy || self.has_new_change());
        if !has_work {
            tokio::select! {
                () = wait_for_tick(IDLE_TICK_INTERVAL) => return,
                () = self.became_busy.notified() => {}
                _ = leadership.changed() => {}
                _ = key_changes.changed(), if term.is_some() => {}
            }
        }

        if self.is_busy.load(Ordering::Relaxed) {
            wait_for_tick(BUSY_TICK_INTERVAL).await;
        } else {
            wait_for_tick(POLL_INTERVAL).await;
        }
    }

    /// Has the coordinator decide on `request`, and commits the decision to the Raft log. If
    /// `request` is `None`, runs the coordinator's periodic evaluation.
    ///
    /// # Errors
    ///
    /// Returns a temporary refusal in these cases:
    ///
    /// - This member is not the leader, lacks a quorum or is overloaded.
    /// - A precondition of the decision no longer held when its log entry was applied.
    pub(super) async fn decide(
        self: Arc<Self>,
        request: Option<FleetRequest>,
    ) -> Result<FleetReply, Refusal> {
        let term = self.find_own_term().ok_or(NOT_LEADER)?;
        if let Some(request) = &request
            && self.needs_fresh_reports(request)
        {
            self.gather_reports().await;
        }

        // Perform a linearizable read, so that all entries from earlier leaders are applied. The
        // read fails without a quorum, which also keeps a partitioned leader from deciding.
        self.handle.barrier().await.map_err(|_| NOT_LEADER)?;
        let locking = timeout(QUEUE_TIMEOUT, self.current.clone().lock_owned());
        let mut current = locking.await.map_err(|_| Refusal::Busy)?;
        if self.find_own_term() != Some(term) {
            return Err(NOT_LEADER);
        }

        // Reply immediately if a hook only reports again that it is up to date. This fast path
        // needs the lock too, so that the request cannot overtake an earlier request from the same
        // hook.
        if let Some(request) = &request
            && let Some(reply) = self.confirm_repetition(request)
        {
            return Ok(reply);
        }

        if current.term != term {
            *current = TermCoordinator {
                term,
                ..TermCoordinator::default()
            };
        }

        // Commit the decision in a separate task, so that `current` stays locked until the Raft
        // write has finished. Without the task, a client disconnect would drop this future and
        // release the lock early.
        let author = find_author();
        let deciding = tokio::spawn(async move {
            // Before handling an operator's command, commit any automatic decisions that are due.
            // That gives them their own Raft log entry, so they are not attributed to the operator.
            if author.is_some() {
                self.decide_and_commit(&mut current, None, None).await?;
            }
            self.decide_and_commit(&mut current, request.as_ref(), author.as_ref())
                .await
        });
        deciding.await.map_err(|_| Refusal::LeadershipLost)?
    }

    /// Replies to a hook that merely reports again that it is up to date. This shortcut avoids the
    /// normal handling of a request, which examines every host. Returns `None` if the shortcut does
    /// not apply.
    fn confirm_repetition(&self, request: &FleetRequest) -> Option<FleetReply> {
        let store = self.handle.applied().store.clone();
        let table = store.records().table();
        if table.find_unreadable().is_some() {
            return None;
        }

        let response = confirm_repetition(table.state(), &store, request)?;
        Some(FleetReply::Decided {
            response: Box::new(response),
            has_changed: false,
        })
    }

    async fn decide_and_commit(
        &self,
        current: &mut TermCoordinator,
        request: Option<&FleetRequest>,
        author: Option<&Author>,
    ) -> Result<FleetReply, Refusal> {
        let store = self.handle.applied().store.clone();
        let table = store.records().table();
        if let Some(name) = table.find_unreadable() {
            return Ok(FleetReply::Unable(format!(
                "the leader cannot read the record {name}, which a later release may have written: \
                 upgrade all members to the same release"
            )));
        }

        let decision = match self.evaluate(current, &store, table.state(), request) {
            Ok(decision) => decision,
            Err(refusal) => return Ok(refusal.into()),
        };
        let state = decision.state.as_ref().unwrap_or(table.state());
        let is_busy = current.coordinator.is_busy(state);
        let was_busy = self.is_busy.swap(is_busy, Ordering::Relaxed);
        if is_busy && !was_busy {
            self.became_busy.notify_one();
        }

        let entries = to_entries(&store, current.term, &decision, request);
        drop(store);

        let mut response = Box::new(decision.response);
        for entry in &entries {
            self.commit(entry, author).await?;
            response.revision = entry.update.revision + 1;
        }
        Ok(FleetReply::Decided {
            response,
            has_changed: !entries.is_empty(),
        })
    }

    fn evaluate(
        &self,
        current: &mut TermCoordinator,
        store: &Store,
        state: &FleetState,
        request: Option<&FleetRequest>,
    ) -> Result<Decision, rollout::Refusal> {
        let fleet = observe_fleet(store, state, &self.reports);
        // Ask the keeper for the deadlines of leases, because the store does not show a repeated renewal.
        let find_deadline = |id, lease| {
            let applied = self.handle.applied();
            applied.lock_lease_keeper().find_deadline(id, lease)
        };
        let observed = Observations {
            now: self.started.elapsed(),
            unix_time: unix_time(),
            hosts: &fleet.hosts,
            voters: &self.list_voters(),
            list_announcements: &|directory| store.list_announcements(directory, find_deadline),
            find_failing_follower: &|key| fleet.find_failing_follower(key),
            holds_reboot_lock: &|host| holds_reboot_lock(store, host),
            history: store,
            hook_reports: current.hooks.observe(store, &self.reports),
        };
        current.coordinator.decide(state, &observed, request)
    }

    fn list_voters(&self) -> Vec<String> {
        let applied = self.handle.applied();
        let members = applied.store.members();
        let voters = members.filter(|member| applied.is_voter(member.id));
        voters.map(|member| member.name.clone()).collect()
    }

    /// Commits one Raft log entry of a coordinator decision.
    async fn commit(&self, entry: &FleetDecision, author: Option<&Author>) -> Result<(), Refusal> {
        let mut command = encode_decision(entry);
        if let Some(author) = author {
            command = encode_authored(author, &command);
        } else if entry.undo.is_some() {
            // The history takes the time of the undo from the author.
            command = encode_authored(&Author::of_member(unix_time()), &command);
        }

        match self.handle.write_encoded(command).await {
            Ok(written) if written.result.is_ok() => Ok(()),
            Ok(_) => Err(Refusal::Busy),
            // A write that timed out can still be applied later. It cannot conflict with the next
            // decision, because the store rejects a decision if the rollout records have changed
            // since that decision was made.
            Err(_) => Err(Refusal::LeadershipLost),
        }
    }

    /// Returns whether the coordinator has any rollout records, services or hooks to monitor. If
    /// not, the leader skips the coordinator's periodic runs, each of which costs a linearizable
    /// read.
    fn has_fleet(&self) -> bool {
        let has_records = self.handle.applied().store.records().is_used();
        has_records
            || self.reports.list_heard().into_iter().any(|heard| {
                let items = &heard.report.items;
                let follows_changes = items
                    .hooks
                    .iter()
                    .any(|hook| hook.progress.is_some() || hook.hooks_from.is_some());
                !items.services.is_empty() || follows_changes && self.has_new_change()
            })
    }

    /// Returns whether the history has a key change that the coordinator has not processed yet.
    fn has_new_change(&self) -> bool {
        let applied = self.handle.applied();
        applied.store.last_key_change_id() > applied.store.records().state().last_change
    }

    /// Returns the current Raft term if this member runs the rollout coordinator. The coordinator
    /// runs on the leader.
    fn find_own_term(&self) -> Option<u64> {
        let applied = self.handle.applied();
        let coordinates = applied.raft_status.role == Role::Leader;
        coordinates.then_some(applied.raft_status.term)
    }

    /// Returns whether the leader needs up-to-date host reports to decide `request`. It does if
    /// granting the request could take a service instance down, or end a turn that another host is
    /// waiting for.
    fn needs_fresh_reports(&self, request: &FleetRequest) -> bool {
        let FleetRequest::Change(change) = request else {
            return true;
        };
        let Change::Step {
            group,
            host,
            request,
            origin,
            ..
        } = &**change
        else {
            return matches!(
                **change,
                Change::Drain {
                    reason: Some(_),
                    ..
                } | Change::Reboot(_)
            );
        };

        let records = self.handle.applied().store.records().clone();
        let names_instances = origin
            .as_ref()
            .is_some_and(|origin| !origin.services.is_empty());
        let knows_instances = records.state().list_instances().next().is_some();

        let asks = matches!(request.step, RolloutStep::Ask { .. });
        let has_turn = records
            .find_hook(group, host)
            .is_some_and(|hook| hook.has_turn);
        (names_instances || knows_instances) && (asks || has_turn) && !request.is_urgent()
    }

    /// Asks the other members for the host reports that they hold. Returns when all have responded,
    /// or after a short timeout.
    async fn gather_reports(self: &Arc<Self>) {
        let limit = if self.lacks_member.load(Ordering::Relaxed) {
            DEGRADED_GATHER_TIMEOUT
        } else {
            GATHER_TIMEOUT
        };

        // Gather the reports in a separate task, so that it continues after `limit` expires. A slow
        // member's reports then arrive in time for a later decision. `gather` has its own timeout,
        // which ends the task.
        let this = self.clone();
        let gathering = tokio::spawn(async move {
            let unreached = this.reports.gather().await;
            this.lacks_member
                .store(!unreached.is_empty(), Ordering::Relaxed);
        });
        let _ = timeout(limit, gathering).await;
    }
}

fn to_tick_pause(hosts: usize) -> Duration {
    let hosts = u32::try_from(hosts).unwrap_or(u32::MAX);
    (TICK_PAUSE_PER_HOST * hosts).clamp(TICK_PAUSE, BUSY_TICK_INTERVAL)
}
