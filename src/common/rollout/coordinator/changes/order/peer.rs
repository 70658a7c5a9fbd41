//! Rates a hook on one host for another hook that may have to wait for it.

use oxetcd_fleet::rollout::{HookResult, HookStage};

use crate::coordinator::changes::hooks::KnownHook;

/// A predecessor or a successor on one host.
#[derive(Clone, Copy, Debug)]
pub(super) struct Peer<'a> {
    pub(super) hook: &'a str,
    pub(super) host: &'a str,
    pub(super) stage: HookStage,
    /// Whether the host is faulty regardless of the change.
    pub(super) has_own_fault: bool,
}

impl<'a> Peer<'a> {
    pub(super) fn new(hook: &'a str, host: &'a str, stage: HookStage) -> Self {
        Self {
            hook,
            host,
            stage,
            has_own_fault: matches!(stage, HookStage::Silent | HookStage::Unable),
        }
    }

    /// Rates `hook`, which has reached `stage` with the change after the store index `since`.
    pub(super) fn rate(hook: &KnownHook<'a>, stage: HookStage, since: u64) -> Self {
        let mut peer = Self::new(&hook.group.hook, hook.host, stage);
        let result = hook.result();

        let is_halted = hook.halt().is_some();
        // A service that was down before the change may need the waiting hook for its repair.
        let is_only_down = stage == HookStage::Failed && result.failure.is_none() && !is_halted;
        if result.applied > since && (stage.is_left_out() || is_only_down) {
            peer.stage = HookStage::Applied;
        } else if stage == HookStage::Waiting && hook.is_unheard() {
            // Without reports, nothing would ever show that the host is dead.
            peer.has_own_fault = true;
        } else if stage == HookStage::Failed {
            peer.has_own_fault = match hook.registered {
                Some(_) => !is_halted,
                None => result
                    .failure
                    .is_some_and(|failure| failure.first_index <= since),
            };
        }
        peer
    }

    /// Returns a number that is lowest for the peer that explains a wait best.
    pub(super) fn rank(&self) -> u8 {
        match self.stage {
            HookStage::Failed => 0,
            HookStage::Halted | HookStage::Unable | HookStage::Silent => 1,
            HookStage::Changing | HookStage::Observing | HookStage::RollingBack => 2,
            HookStage::Waiting
            | HookStage::Applied
            | HookStage::Drained
            | HookStage::Removed
            | HookStage::Unchecked => 3,
        }
    }

    pub(super) fn describe(&self) -> String {
        let Self { hook, host, .. } = self;
        if self.stage.is_pending() {
            format!("{hook}, which has not yet passed on {host}")
        } else if self.stage == HookStage::Silent {
            format!("{hook}, whose host {host} is silent; start or drain that host")
        } else if self.stage == HookStage::Unable {
            format!("{hook}, which cannot run on {host}; see etcdctl hook status there")
        } else {
            format!("{hook}, which has failed on {host}; repair it, or undo the change")
        }
    }
}

/// Returns those instances of one hook that a hook on `host` must wait for.
///
/// A faulty host does not hold up the other hosts, provided that the hook has passed somewhere.
pub(super) fn select_awaited<'a>(mut peers: Vec<Peer<'a>>, host: &str) -> Vec<Peer<'a>> {
    let has_passed = peers.iter().any(|peer| peer.stage == HookStage::Applied);
    let may_pass = peers
        .iter()
        .any(|peer| peer.stage.is_pending() && !peer.has_own_fault);

    for peer in &mut peers {
        if peer.host == host && peer.stage.is_left_out() {
            peer.stage = HookStage::Waiting;
        }
    }
    peers.retain(|peer| {
        let is_excused = peer.host != host && peer.has_own_fault && (has_passed || may_pass);
        let is_unfinished = peer.stage.is_unfinished() || peer.stage == HookStage::Silent;
        is_unfinished && !is_excused
    });
    peers
}

impl<'a> KnownHook<'a> {
    pub(super) fn is_trusted(&self) -> bool {
        self.reported.is_some_and(|reported| reported.is_trusted)
            || self
                .registered
                .is_some_and(|(_, participant)| participant.hook.trust.is_trusted())
    }

    /// Adds the hook's wait and its deferred removals to its `result` with the change after `since`.
    pub(in crate::coordinator::changes) fn add_order(
        &self,
        mut result: HookResult,
        since: u64,
    ) -> HookResult {
        let Some(progress) = self.progress() else {
            return result;
        };

        if result.stage == HookStage::Applied && progress.order.owes_removals {
            result = self.rate_removals();
        } else if result.stage == HookStage::Applied && progress.order.prunes {
            // Only the report tells of deferred removals, and it can be older than the steps.
            let is_working = self.result().failure.is_none() && progress.inability.is_none();
            let will_report = is_working || progress.is_of_former_cluster();
            if will_report && progress.applied <= since && !self.is_silent() {
                result.stage = HookStage::Changing;
            }
        }

        if let Some(wait) = &progress.order.wait
            && result.stage == HookStage::Waiting
        {
            result.reason.get_or_insert_with(|| wait.reason.clone());
        }
        result
    }

    fn rate_removals(&self) -> HookResult {
        let result = self.result();

        match (&result.failure, result.inability) {
            _ if self.is_silent() => self.at(HookStage::Silent),
            (Some(failure), _) if failure.is_rolling_back => {
                self.because(HookStage::RollingBack, &failure.reason)
            }
            (Some(failure), _) => self.because(HookStage::Failed, &failure.reason),
            (None, Some(reason)) => self.because(HookStage::Unable, reason),
            (None, None) if result.attempt.is_some() => self.at(HookStage::Changing),
            (None, None) if self.halt().is_some() => self.at(HookStage::Halted),
            (None, None) => self.at(HookStage::Waiting),
        }
    }
}
