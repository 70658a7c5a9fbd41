//! Holds back a change, or its removals, until the setting `after` allows them.
//!
//! A member decides, because the other hooks may run on other hosts. A hook without `after` asks
//! too, because its undo and its removals follow the hooks that name it.
//!
//! No hook waits inside a turn, because its predecessor on this host may need that turn. So if newer
//! keys supersede a change and must wait, the hook rolls that change back and returns the turn.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use oxetcd_fleet::rollout::order::{Clearance, OrderQuery, OrderWait};
use oxetcd_fleet::rollout::{EarlierHealth, HookProgress, HookStage, View};

use super::{Deployer, HostFacts};
use crate::host::Deferral;

/// The bounds of the polling interval, which grows with the length of the wait.
const POLL_MIN: Duration = Duration::from_millis(100);
const POLL_MAX: Duration = Duration::from_secs(2);

/// The minimum polling interval for each host of the fleet. It bounds the load on the members.
const POLL_PER_HOST: Duration = Duration::from_millis(10);

/// The time for which a hook without a known place in an order sends no query to a cluster that
/// cannot decide one.
const UNSUPPORTED_PAUSE: Duration = Duration::from_secs(600);

/// The importance of a member's response to a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryNeed {
    /// No hook can precede this one, so the default clearance applies without a request.
    Needless,
    /// The hook has no known place in an order, and begins unless a member responds at once.
    Optional,
    Required,
}

/// The reason why no member has decided a query.
#[derive(Debug)]
pub enum OrderError {
    Unavailable(String),
    /// The cluster cannot order hooks, as when its version is too old.
    Unsupported(String),
}

/// A hook's latest clearance, and the state of polling for the next one.
#[derive(Debug, Default)]
pub(super) struct OrderGate {
    clearance: Clearance,
    /// The version of the keys that `clearance` is about.
    subject: Option<View>,
    /// Whether `clearance` was given during a turn. The order may exempt the holder of a turn, so it
    /// says nothing about the next one.
    is_for_turn: bool,
    has_expired: bool,
    has_predecessors: bool,
    /// Whether the rollback of a superseded change has failed, as it may while a predecessor restarts.
    pub(super) has_failed_rollback: bool,
    /// The time of the next query, should the hook be waiting. `None` while it sends no queries.
    poll_at: Option<Instant>,
    waiting_since: Option<Instant>,
    /// The last time that the cluster could not decide a query.
    unsupported_at: Option<Instant>,
    owes_removals: bool,
}

impl OrderGate {
    /// Records that the cluster has responded to a report, which may have ended the hook's turn.
    pub(super) fn note_report(&mut self) {
        self.clearance.must_return_turn = false;
        self.has_expired = self.is_for_turn && self.clearance.wait.is_none();
    }

    /// Returns whether the hook is known to follow other hooks.
    fn has_place(&self, query: &OrderQuery) -> bool {
        query.order.has_predecessors()
            || query.has_removals
            || !query.local_successors.is_empty()
            || self.clearance.wait.is_some()
    }

    fn decide_during_outage(&self, query: &OrderQuery, cause: &str) -> Clearance {
        let reason = format!("cannot read the order of the hooks: {cause}");
        let wait = OrderWait::new(query.index, reason);

        let mut clearance = Clearance::default();
        if query.has_removals {
            clearance.removal_wait = Some(wait.clone());
        }
        if self.has_place(query) {
            clearance.wait = Some(wait);
        }
        clearance
    }
}

impl Deployer {
    /// Returns whether the hook's services must get no traffic until it has applied the keys that it
    /// has missed during a drain.
    pub fn is_catching_up(&self) -> bool {
        let wait = self.clearance().wait.as_ref();
        self.machine.is_catching_up() && !wait.is_some_and(|wait| wait.is_stuck)
    }

    /// Returns the latest clearance. While it has a `removal_wait`, the caller keeps the paths that
    /// the hook would prune.
    pub fn clearance(&self) -> &Clearance {
        &self.order.clearance
    }

    /// Adds the deployer's state to the query of [`Task::AskOrder`](super::Task::AskOrder), and
    /// returns whether to send it. The caller sets `awaits_survey` and `can_await_backends` if they
    /// apply to a hook of this kind.
    pub fn complete_query(
        &self,
        query: &mut OrderQuery,
        facts: &HostFacts,
        now: Instant,
    ) -> QueryNeed {
        let is_behind = !self.machine.is_current();
        query.has_never_passed = facts.has_never_passed;
        query.is_edited = self.is_edited(facts);
        query.awaits_survey &= self.machine.can_reject();
        query.can_await_backends &= is_behind;
        query.can_return_turn =
            is_behind && self.machine.can_defer() && self.can_return_turn(facts);
        if self.order.has_place(query) || query.can_await_backends || query.awaits_survey {
            return QueryNeed::Required;
        }

        // The keys may be an undo, which a hook on another host must apply first.
        let has_only_announcements = query.scope.keys.iter().all(|key| has_announcements(key));
        let has_newer_keys = (1..query.index).contains(&query.applied);
        let unsupported_at = self.order.unsupported_at;
        let may_be_supported = unsupported_at.is_none_or(|time| now > time + UNSUPPORTED_PAUSE);

        if is_behind && has_newer_keys && !has_only_announcements && may_be_supported {
            QueryNeed::Optional
        } else {
            QueryNeed::Needless
        }
    }

    /// Records the result of [`Task::AskOrder`](super::Task::AskOrder). `backend_wait` is the reason
    /// why a balancer cannot render its files yet.
    pub fn cleared(
        &mut self,
        query: &OrderQuery,
        answer: Result<Clearance, OrderError>,
        backend_wait: Option<String>,
        now: Instant,
    ) {
        let gate = &mut self.order;
        let mut clearance = match answer {
            Ok(clearance) => clearance,
            Err(OrderError::Unavailable(cause)) => gate.decide_during_outage(query, &cause),
            Err(OrderError::Unsupported(cause)) => {
                gate.unsupported_at = Some(now);
                decide_locally(query, self.machine.may_hold_turn(), &cause)
            }
        };

        // The backend may need this host's turn, so wait only if that turn is free or can be returned.
        let can_wait = clearance.must_return_turn || !self.machine.may_hold_turn();
        if clearance.wait.is_none() && can_wait {
            clearance.wait = backend_wait.map(|reason| OrderWait::new(query.index, reason));
        }

        if clearance != gate.clearance {
            gate.waiting_since = None;
        }
        let waited = now - *gate.waiting_since.get_or_insert(now);
        let pause = (waited / 10).clamp(POLL_MIN, POLL_MAX);
        gate.poll_at = Some(now + pause.max(POLL_PER_HOST * clearance.hosts));

        // Removals at the start of a hook may have been deferred before a restart.
        let is_inherited = gate.subject.is_none() && query.has_removals;
        gate.owes_removals |= is_inherited || clearance.removal_wait.is_some();

        gate.clearance = clearance;
        gate.subject = self.rendering.as_ref().map(|(view, _)| view.clone());
        gate.is_for_turn = self.machine.may_hold_turn();
        gate.has_expired = false;
        gate.has_predecessors = query.order.has_predecessors();
    }

    /// Returns the reason why the hook is waiting for another hook, if it is.
    pub fn find_awaited_hook(&self) -> Option<&OrderWait> {
        let clearance = &self.order.clearance;
        if self.machine.is_current() && !self.refresh.is_owed() {
            let removal_wait = clearance.removal_wait.as_ref();
            removal_wait.or(clearance.mistake.as_ref())
        } else if self.machine.can_defer() {
            clearance.wait.as_ref()
        } else {
            None
        }
    }

    /// Returns whether the hook needs a new clearance.
    pub(super) fn needs_clearance(&mut self, facts: &HostFacts, now: Instant) -> bool {
        // The last good values need no order, and a rollback needs no cluster.
        if facts.has_fallen_back {
            self.order = OrderGate::default();
            return false;
        }
        if facts.stop.is_some() || self.is_rolling_back() {
            self.order.poll_at = None;
            return false;
        }
        let Some((view, _)) = &self.rendering else {
            self.order = OrderGate::default();
            return false;
        };

        let gate = &self.order;
        let is_poll_due =
            self.find_awaited_hook().is_some() && gate.poll_at.is_none_or(|time| time <= now);
        if gate.subject.as_ref() != Some(view) || gate.has_expired || is_poll_due {
            return true;
        }

        if gate.clearance.removal_wait.is_none() && self.machine.is_current() {
            self.order.owes_removals = false;
        }
        false
    }

    /// Returns what the host does instead of its next change, if that change must wait.
    pub(super) fn choose_deferral(&self, facts: &HostFacts) -> Option<Deferral> {
        let clearance = &self.order.clearance;
        if clearance.wait.is_none() || !self.machine.can_defer() {
            return None;
        }

        // A hook without `rollout` finishes a half-applied change, as the holder of a turn would.
        let is_half_applied = self.machine.is_interrupted() && !self.can_return_turn(facts);
        if is_half_applied && !self.settings.has_rollout() {
            return None;
        }

        // A hook with `rollout` may restart its service only in a turn.
        let may_restart = clearance.must_return_turn || !self.settings.has_rollout();
        if may_restart && facts.is_command_pending && self.should_restore_files() {
            Some(Deferral::RollBack)
        } else if clearance.must_return_turn && self.can_return_turn(facts) {
            Some(Deferral::ReturnTurn)
        } else if self.may_join_fleet()
            && self.machine.is_between_changes()
            && self.machine.queue_status().is_none()
        {
            Some(Deferral::Register)
        } else {
            Some(Deferral::Wait)
        }
    }

    pub(super) fn has_predecessors(&self) -> bool {
        self.order.has_predecessors
    }

    /// Returns whether newer keys may end the running change early. They may not if the host would then
    /// have to install them before its predecessors.
    pub(super) fn can_leave_change(&self, facts: &HostFacts) -> bool {
        !self.order.has_predecessors || self.should_restore_files() || self.has_no_service(facts)
    }

    /// Returns whether the host can end its turn without leaving a working service broken.
    fn can_return_turn(&self, facts: &HostFacts) -> bool {
        if self.machine.is_broken() {
            return false;
        }
        !facts.is_command_pending || self.should_restore_files() || self.has_no_service(facts)
    }

    /// Returns whether a rollback of the unfinished change would bring back a working service.
    fn should_restore_files(&self) -> bool {
        let queue_status = self.machine.queue_status();
        let terms = queue_status.and_then(|status| status.terms.as_ref());
        let is_forbidden = terms.is_some_and(|terms| terms.forbids_rollback);
        self.machine.can_restore_files() && !is_forbidden && !self.was_failing()
    }

    /// Returns whether no files are known with which the service would work now.
    fn has_no_service(&self, facts: &HostFacts) -> bool {
        facts.has_never_passed || self.was_failing() || self.order.has_failed_rollback
    }

    fn was_failing(&self) -> bool {
        self.evidence.baseline.unwrap_or_default().health == EarlierHealth::Failing
    }

    /// Returns the time of the next query, if the hook is waiting.
    pub(super) fn find_poll(&self) -> Option<Instant> {
        self.find_awaited_hook().and(self.order.poll_at)
    }

    pub(super) fn show_order(&self, progress: &mut HookProgress) {
        let wait = self.find_awaited_hook();
        progress.order.wait = wait.cloned();
        progress.order.owes_removals = self.order.owes_removals;

        if let Some(wait) = wait
            && wait.is_stuck
        {
            progress.inability = Some(wait.reason.clone());
        }
    }
}

/// Orders the hooks of this process as far as their status allows, because the cluster cannot.
fn decide_locally(query: &OrderQuery, may_hold_turn: bool, cause: &str) -> Clearance {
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
    let is_balancer = query.scope.keys.iter().any(|key| has_announcements(key));
    let mut clearance = Clearance::default();
    if !may_hold_turn && (query.has_never_passed || !is_balancer) {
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
