//! Holds the release of the last good files and the newest facts in memory.

use std::sync::Arc;

use oxetcd_rollout::host::release::{Facts, InputDigests, KnownFacts, Ledger};

use crate::hook::plan::state::StatePlan;
use crate::hook::record::facts;
use crate::hook::record::release::Release;
use crate::hook::record::state_file::RenderRecord;

/// The keys from which a host can render its files again.
pub(crate) struct KnownKeys {
    /// The release of the last good files, if it is in memory.
    pub(super) passed: Option<Arc<Release>>,
    /// The digests of the release that this process has last saved or read.
    pub(super) saved: Option<InputDigests>,
    /// The release of the latest rendering.
    pub(super) wanted: Option<Arc<Release>>,
    pub(super) facts: KnownFacts,
    /// The digest of the facts that this process has last saved. An earlier one may have saved them
    /// on the disk, before the hook had a file on a tmpfs.
    pub(super) saved_facts: String,
    /// Whether this process has searched for a release that was never recorded.
    pub(super) has_searched: bool,
}

impl KnownKeys {
    pub(super) fn load(plan: &StatePlan, record: &RenderRecord) -> Self {
        Self {
            passed: None,
            saved: None,
            wanted: None,
            facts: facts::load(plan, record),
            saved_facts: String::new(),
            has_searched: false,
        }
    }

    pub(crate) fn newest_facts(&self) -> Option<&Facts> {
        self.facts.newest()
    }

    pub(super) fn has_facts(&self) -> bool {
        self.facts.newest().is_some_and(|facts| !facts.0.is_empty())
    }

    /// Returns the digest of the newest facts beside the passed release, if any facts are known.
    pub(crate) fn digest_facts(&self, ledger: &Ledger) -> Option<String> {
        let facts = self.facts.newest()?;
        Some(
            facts
                .beside(|key| self.is_replacement(ledger, key))
                .to_digest(),
        )
    }

    /// Returns the digest of the expiring keys that have replaced permanent keys.
    pub(crate) fn digest_replacements(&self, ledger: &Ledger) -> Option<String> {
        let facts = self.facts.newest()?;
        Some(
            facts
                .replacing(|key| self.is_replacement(ledger, key))
                .to_digest(),
        )
    }

    fn is_replacement(&self, ledger: &Ledger, key: &str) -> bool {
        ledger.is_replacement(key)
            || self
                .passed
                .as_ref()
                .is_some_and(|passed| passed.has_key(key))
    }

    /// Returns the passed release if it has yet to be saved, and counts it as saved.
    pub(super) fn take_unsaved_release(&mut self, plan: &StatePlan) -> Option<Arc<Release>> {
        let release = self.passed.clone()?;
        let is_saved = self.saved.as_ref() == Some(&release.digests);
        if is_saved || !self.has_facts() && !Release::is_any_saved(plan) {
            return None;
        }

        self.saved = Some(release.digests.clone());
        Some(release)
    }
}
