//! Holds back a change, or its removals, until the setting `after` allows them.
//!
//! A member decides, because the other hooks may run on other hosts. A hook without `after` asks
//! too, because its undo and its removals follow the hooks that name it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tokio::time::timeout;

use oxetcd_client::Fault;
use oxetcd_fleet::rollout::HookStage;
use oxetcd_fleet::rollout::order::{Clearance, OrderQuery, OrderWait};
use oxetcd_hookfile::wanted::Content;
use oxetcd_rollout::host::deployer::Deployer;

use super::facts::find_saved_index;
use crate::hook::install::deploy::Applier;
use crate::hook::record::registration::REQUEST_TIMEOUT;
use crate::hook::render::prepare::Prepared;
use crate::hook::render::removals::list_prunable;
use crate::hook::status::notify::Notify;
use crate::hook::status::{Condition, HookStatus};

/// The bounds of the polling interval, which grows with the length of the wait.
const POLL_MIN: Duration = Duration::from_millis(100);
const POLL_MAX: Duration = Duration::from_secs(2);

/// The minimum polling interval for each host of the fleet. It bounds the load on the members.
const POLL_PER_HOST: Duration = Duration::from_millis(10);

/// The time after which a hook that has no known place in an order begins without a response.
const UNORDERED_TIMEOUT: Duration = Duration::from_secs(1);

/// The time for which such a hook sends no query to a cluster that cannot decide one.
const UNSUPPORTED_PAUSE: Duration = Duration::from_secs(600);

/// A hook's latest clearance, and the state of polling for the next one.
#[derive(Default)]
pub(super) struct OrderGate {
    pub(super) clearance: Clearance,
    /// The index and the digest of the rendering that `clearance` is about.
    subject: Option<(u64, String)>,
    /// Whether `clearance` was given during a turn. The order exempts the holder of a turn, so it
    /// says nothing about the next one.
    is_for_turn: bool,
    pub(super) asked_at: Option<Instant>,
    waiting_since: Option<Instant>,
    /// The last time that the cluster could not decide a query.
    unsupported_at: Option<Instant>,
    pub(super) owes_removals: bool,
}

impl OrderGate {
    /// Asks for a clearance for `prepared` if one is due. `may_follow` says whether the hook has a
    /// balancer that may follow its backends.
    pub(super) async fn renew(
        &mut self,
        applier: &Applier,
        deployer: &Deployer,
        notify: &Notify,
        prepared: &Prepared,
        may_follow: bool,
    ) {
        let subject = Some((prepared.index, prepared.digest.clone()));
        let may_hold_turn = deployer.machine().may_hold_turn();
        let has_expired = self.is_for_turn && !may_hold_turn;
        let is_poll_due = self.find_wait(deployer).is_some()
            && self
                .find_poll(deployer)
                .is_none_or(|time| time <= Instant::now());
        if self.subject == subject && !has_expired && !is_poll_due {
            return;
        }

        let mut query = to_query(applier, deployer, notify, prepared);
        query.can_await_backends =
            may_follow && can_await_backends(applier) && !deployer.machine().is_current();
        let mut clearance = self.ask(applier, deployer, &query).await;
        if clearance.wait.is_none()
            && let Some(reason) = applier.find_backend_wait()
        {
            clearance.wait = Some(OrderWait {
                index: query.index,
                reason,
                ..OrderWait::default()
            });
        }

        if let Some(warning) = &clearance.warning
            && clearance.warning != self.clearance.warning
        {
            applier.log(&format!("warning: {warning}"));
        }

        let now = Instant::now();
        if clearance != self.clearance {
            self.waiting_since = Some(now);
        }
        // Removals at the start of a hook may have been deferred before a restart.
        let is_inherited = self.subject.is_none() && query.has_removals;
        self.owes_removals |= is_inherited || clearance.removal_wait.is_some();
        self.asked_at = Some(now);
        self.clearance = clearance;
        self.subject = subject;
        self.is_for_turn = may_hold_turn;
    }

    /// Returns the time of the next query, if the hook is waiting.
    pub(super) fn find_poll(&self, deployer: &Deployer) -> Option<Instant> {
        self.find_wait(deployer)?;
        let asked_at = self.asked_at?;

        let waited = asked_at.saturating_duration_since(self.waiting_since?);
        let pause = (waited / 10).clamp(POLL_MIN, POLL_MAX);
        Some(asked_at + pause.max(POLL_PER_HOST * self.clearance.hosts))
    }

    /// Adds the wait to the hook's status, and logs a new reason.
    pub(super) fn show(&self, applier: &Applier, deployer: &Deployer, notify: &Notify) {
        let wait = self.find_wait(deployer);
        let plan = &applier.plan;
        let mut order = plan.to_order();
        order.wait = wait.cloned();
        order.owes_removals = self.owes_removals;
        if !plan.is_untried(&applier.record) && !order.owes_removals {
            order.was_after.clear();
            order.backends = plan.list_instance_prefixes(false);
        }

        // A follower cannot confirm a withdrawal while its change is stuck. Do not count other waits,
        // because a failing follower would block the turns that it is waiting for.
        let is_change_stuck =
            wait.is_some_and(|wait| wait.is_stuck) && !deployer.machine().is_current();

        let before = notify.update(&plan.name, |status| {
            status.is_behind = false;
            if let Some(follower) = &mut status.follower {
                follower.is_failing = is_change_stuck;
            }

            let progress = status.progress.as_mut()?;
            match wait {
                Some(wait) if wait.is_stuck => {
                    status.halted = Some(wait.reason.clone());
                    progress.inability = Some(wait.reason.clone());
                }
                Some(wait) => status.queued = Some(wait.reason.clone()),
                None => {}
            }
            std::mem::replace(&mut progress.order, order).wait
        });

        // Hooks on other hosts may be waiting for this status.
        let is_ordered = self.clearance != Clearance::default();
        if is_ordered && (wait.is_none() || wait != before.as_ref()) {
            notify.report_soon();
        }
        if let Some(wait) = wait
            && before.is_none_or(|before| before.reason != wait.reason)
        {
            applier.log(&format!("waiting: {}", wait.reason));
        }
    }

    fn find_wait(&self, deployer: &Deployer) -> Option<&OrderWait> {
        let clearance = &self.clearance;
        let machine = deployer.machine();

        if machine.is_current() {
            clearance
                .removal_wait
                .as_ref()
                .or(clearance.mistake.as_ref())
        } else if machine.can_defer() {
            clearance.wait.as_ref()
        } else {
            None
        }
    }

    async fn ask(
        &mut self,
        applier: &Applier,
        deployer: &Deployer,
        query: &OrderQuery,
    ) -> Clearance {
        let is_ordered = query.order.has_predecessors()
            || query.has_removals
            || !query.local_successors.is_empty()
            || self.clearance.wait.is_some();
        let may_wait = is_ordered || query.can_await_backends || query.awaits_survey;
        if !may_wait && !self.may_have_to_yield(deployer, query) {
            return Clearance::default();
        }

        let limit = if may_wait {
            REQUEST_TIMEOUT
        } else {
            UNORDERED_TIMEOUT
        };
        let fetching = Box::pin(applier.client.fetch_clearance(query));
        let cause = match timeout(limit, fetching).await {
            Ok(Ok(clearance)) => return clearance,
            Ok(Err(error)) if error.fault() != Fault::Unavailable => {
                self.unsupported_at = Some(Instant::now());
                return decide_locally(query, &error.to_string());
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => String::from("the cluster does not respond"),
        };

        let wait = OrderWait {
            index: query.index,
            reason: format!("cannot read the order of the hooks: {cause}"),
            ..OrderWait::default()
        };
        let mut clearance = Clearance::default();
        if query.has_removals {
            clearance.removal_wait = Some(wait.clone());
        }
        if is_ordered {
            clearance.wait = Some(wait);
        }
        clearance
    }

    /// Returns whether the rendering may be an undo that a hook on another host must precede.
    fn may_have_to_yield(&self, deployer: &Deployer, query: &OrderQuery) -> bool {
        let mut keys = query.scope.keys.iter();
        let has_only_announcements = keys.all(|key| has_announcements(key));
        let unsupported_at = self.unsupported_at;

        (1..query.index).contains(&query.applied)
            && !has_only_announcements
            && !deployer.machine().is_current()
            && unsupported_at.is_none_or(|time| time.elapsed() > UNSUPPORTED_PAUSE)
    }
}

fn to_query(
    applier: &Applier,
    deployer: &Deployer,
    notify: &Notify,
    prepared: &Prepared,
) -> OrderQuery {
    let plan = &applier.plan;
    let reported = notify.update(&plan.name, |status| status.progress.clone());
    let mut progress = reported.unwrap_or_default();
    deployer.show_progress(&mut progress, &applier.to_recorded_facts());

    let mut files = prepared.files.iter().flatten();
    let mut query = OrderQuery {
        hook: plan.name.clone(),
        scope: progress.scope,
        order: progress.order,
        applied: find_saved_index(applier, prepared),
        index: prepared.index,
        has_never_passed: applier.record.has_never_passed(),
        is_edited: progress.is_edited,
        has_new_paths: files.any(|file| {
            !matches!(file.content, Content::Absent) && file.dest.symlink_metadata().is_err()
        }),
        has_removals: !list_prunable(plan, prepared).is_empty(),
        awaits_survey: plan.is_service() && deployer.machine().can_reject(),
        ..OrderQuery::default()
    };

    notify.inspect(|name, status| {
        let Some(order) = status.progress.as_ref().map(|progress| &progress.order) else {
            return;
        };
        if order.names(&plan.name) {
            query
                .local_successors
                .insert(name.to_owned(), to_stage(status));
        }
        if plan.hook.after.iter().any(|earlier| earlier == name) {
            let has_yielded = order.wait.as_ref().is_some_and(|wait| wait.has_yielded);
            let stage = if has_yielded {
                HookStage::Applied
            } else {
                to_stage(status)
            };
            query.local_predecessors.insert(name.to_owned(), stage);
        }
    });
    query
}

/// Returns whether the hook can confirm a backend's restart before its own turn.
fn can_await_backends(applier: &Applier) -> bool {
    let record = &applier.record;
    let Some(balancer) = &applier.balancer else {
        return false;
    };

    // With `after`, a new balancer waits too, unless a backend needs its first turn.
    if applier.plan.hook.after.is_empty() {
        balancer.can_follow() && !record.has_never_passed() && !record.is_command_pending
    } else {
        balancer.is_confirming()
    }
}

/// Orders the hooks of this process as far as their status allows, because the cluster cannot.
fn decide_locally(query: &OrderQuery, cause: &str) -> Clearance {
    let find_wait = |hooks: &BTreeMap<String, HookStage>, start: &str, has_yielded: bool| {
        let (name, stage) = hooks
            .iter()
            .find(|(_, stage)| **stage != HookStage::Applied)?;
        Some(OrderWait {
            index: query.index,
            reason: format!("{start} the hook {name}, which has not passed on this host"),
            is_stuck: stage.is_failure(),
            has_yielded,
            ..OrderWait::default()
        })
    };

    // A load balancer must not wait, because the turn of the other hook may be waiting for it.
    let mut clearance = Clearance::default();
    if query.has_never_passed || !query.scope.keys.iter().any(|key| has_announcements(key)) {
        clearance.wait = find_wait(&query.local_predecessors, "it comes after", false);
    }
    if query.has_removals {
        clearance.removal_wait =
            find_wait(&query.local_successors, "its removals come after", true);
    }
    if !query.order.after.is_empty() {
        clearance.warning = Some(format!(
            "`after` waits only for the unfinished hooks of this host, because the cluster cannot order hooks: {cause}"
        ));
    }
    clearance
}

fn has_announcements(key: &str) -> bool {
    key.trim_start_matches('/').split('/').next() == Some("services")
}

fn to_stage(status: &HookStatus) -> HookStage {
    match status.condition() {
        Condition::UpToDate | Condition::Partial if status.is_outdated || status.is_behind => {
            HookStage::Waiting
        }
        Condition::UpToDate | Condition::Partial => HookStage::Applied,
        Condition::Waiting | Condition::Queued => HookStage::Waiting,
        Condition::Running => HookStage::Changing,
        Condition::NotRunning | Condition::Held | Condition::Halted => HookStage::Unable,
        Condition::Failing | Condition::Stopped | Condition::RolledBack => HookStage::Failed,
    }
}
