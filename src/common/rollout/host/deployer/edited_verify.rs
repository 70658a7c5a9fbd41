//! Decides when to test an edited `verify` against the running service, so that a mistake in the
//! command is not blamed on the next key change.

use std::time::Instant;

use super::{Deployer, HostFacts, Settings};
use crate::host::evidence::HookEvidence;
use crate::host::timer::RetryTimer;

/// A `verify` command that was edited, and has not passed on this host since the edit.
#[derive(Debug, Default)]
pub(super) struct EditedVerify {
    retry: RetryTimer,
    /// The reason why the command failed when it was tested against the running service.
    pub(super) failure: Option<String>,
}

impl EditedVerify {
    /// Detects at startup whether `verify` needs a test, because it was edited since it last passed.
    pub(super) fn detect(
        settings: &Settings,
        evidence: &mut HookEvidence,
        facts: &HostFacts,
    ) -> Option<Self> {
        // Two kinds of hook need no test. A hook that is not guarded has no `verify`. A hook that
        // is defined in a key tests an edited `verify` during its turn instead.
        if !settings.is_guarded() || settings.is_from_key {
            evidence.verified = None;
            return None;
        }

        // An old state file has no digest of the `verify` command. Without a
        // digest, assume that the command is unchanged, so that an upgrade alone does not run it.
        let present = &settings.definition;
        let is_edited = evidence
            .verified
            .as_ref()
            .is_some_and(|passed| *passed != present.verify);
        if !is_edited || !present.has_verify || facts.has_never_passed {
            evidence.verified = Some(present.verify.clone());
            return None;
        }
        Some(Self::default())
    }
}

/// The result of one run of an edited `verify`.
pub enum VerifyResult {
    Passed,
    Failed(String),
    Cancelled,
}

impl Deployer {
    /// Records the result of [`Task::TestVerify`](super::Task::TestVerify).
    pub fn tested_verify(&mut self, result: VerifyResult, now: Instant) {
        match (result, &mut self.edited_verify) {
            (VerifyResult::Passed, _) => self.accept_verify(),
            (VerifyResult::Failed(reason), Some(edited)) => {
                edited.failure = Some(reason);
                edited.retry.back_off(now);
            }
            (VerifyResult::Cancelled, _) | (_, None) => {}
        }
        self.machine.repeat(now);
    }

    /// Returns why an edited `verify` has failed with the last good files, if it has.
    pub fn find_verify_failure(&self) -> Option<&String> {
        self.edited_verify.as_ref()?.failure.as_ref()
    }

    pub(super) fn is_verify_due(&self, now: Instant, wake: &mut Option<Instant>) -> bool {
        // Wait while the hook is held or a change is pending. The edited `verify` might pass only
        // with the new files.
        let edited = self.edited_verify.as_ref();
        self.machine.is_current()
            && !self.is_held
            && edited.is_some_and(|edited| edited.retry.is_due(now, wake))
    }

    /// Returns whether a rollback would depend on a `verify` that has never run with the last good files.
    pub(super) fn has_untested_verify(&self) -> bool {
        self.settings.definition.rolls_back
            && self.edited_verify.is_some()
            && self.find_verify_failure().is_none()
    }

    pub(super) fn accept_verify(&mut self) {
        if self.edited_verify.take().is_some() {
            self.evidence.verified = Some(self.settings.definition.verify.clone());
        }
    }
}
