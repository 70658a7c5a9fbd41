//! Finds the release of the last good files, follows the facts, and decides when to save both.

use std::sync::Arc;

use oxetcd_rollout::host::release::{Facts, InputDigests, TurnScope};

use super::{Applier, ApplyError, in_thread};
use crate::hook::keys::rewind::read_past;
use crate::hook::output::WriteError;
use crate::hook::record::facts;
use crate::hook::record::release::{Basis, Release};
use crate::hook::render::prepare::Prepared;

/// The keys that must be saved before the files are replaced.
#[derive(Default)]
pub(super) struct UnsavedKeys {
    release: Option<Arc<Release>>,
    facts: Option<Facts>,
}

impl UnsavedKeys {
    /// Saves the keys. A failure only costs a later rollback its independence of the cluster, so it is logged.
    pub(super) async fn save(self, applier: &Applier) {
        if self.release.is_none() && self.facts.is_none() {
            return;
        }

        let plan = Arc::clone(&applier.plan);
        let saving = in_thread(move || {
            let release = self.release.map_or(Ok(()), |release| release.save(&plan));
            let facts = self
                .facts
                .map_or(Ok(()), |facts| facts::save(&plan, &facts));
            let saved = release.and(facts);
            saved.map_err(|error| WriteError::new(&plan.state.with_file_name(""), error))
        });
        applier.warn_on_error(saving.await);
    }
}

impl Applier {
    /// Takes in the facts of the latest rendering. Call this with the renderings in their order.
    pub(crate) async fn follow_facts(&mut self, latest: &Prepared) {
        let Some(basis) = &latest.basis else {
            return;
        };
        let earlier = self.keys.newest_facts().cloned().unwrap_or_default();
        facts::follow(&mut self.keys.facts, &basis.tree);

        let wanted = self.keys.wanted.replace(Arc::clone(&basis.release));
        let was_permanent = |key: &str| wanted.as_ref().is_some_and(|wanted| wanted.has_key(key));
        if let Some(newest) = self.keys.facts.newest()
            && self.record.ledger.follow(&earlier, newest, was_permanent)
        {
            let saved = Box::pin(self.save()).await;
            self.warn_on_error(saved);
        }

        let passed = self.record.ledger.passed.as_ref();
        if passed.is_some_and(|passed| passed.has_release_of(&basis.digests)) {
            self.keys.passed = Some(Arc::clone(&basis.release));
        } else if passed.is_none() {
            if self.keys.has_facts() && !self.keys.has_searched {
                self.keys.has_searched =
                    Box::pin(self.recover_passed_release(latest)).await.is_ok();
            }
        } else if self.keys.has_facts() {
            // Only that release tells which expiring keys replace permanent ones. A refresh reports an error.
            let _ = Box::pin(self.find_passed_release()).await;
        }
    }

    /// Finds the release that last passed in memory, in the state directory or in the cluster's history.
    pub(super) async fn find_passed_release(&mut self) -> Result<Arc<Release>, ApplyError> {
        if let (None, Some(digests)) = (&self.keys.passed, &self.record.ledger.passed) {
            let saved = Release::load(&self.to_passed_plan(), digests, &self.record.templates);
            self.keys.saved = saved.as_ref().map(|release| release.digests.clone());
            self.keys.passed = saved.map(Arc::new);
        }
        if self.keys.passed.is_none() {
            self.keys.passed = self.read_passed_release().await.map(Arc::new);
        }

        self.keys.passed.clone().ok_or_else(|| {
            ApplyError::Held(String::from(
                "the keys that last passed here can no longer be read; correct or undo the newer change",
            ))
        })
    }

    async fn read_passed_release(&self) -> Option<Release> {
        let digests = self.record.ledger.passed.as_ref()?;
        let wanted = digests.to_view(self.record.index);
        let plan = self.to_passed_plan();
        let subjects = plan.watched_subjects();
        let reading = read_past(&self.client, &subjects, &wanted, TurnScope::Releases);

        Some(Release {
            digests: InputDigests {
                expiring: String::new(),
                ..digests.clone()
            },
            hook: Arc::clone(&plan.hook),
            keys: Arc::new(Box::pin(reading).await?.without_expiring()),
            templates: self.record.templates.clone(),
            host: self.plan.host.facts(),
        })
    }

    /// Records that files with the newest facts are about to be installed. The caller must save the
    /// result and the state file first.
    pub(super) fn note_newest_facts(&mut self) -> UnsavedKeys {
        let (Some(facts), Some(beside)) = (
            self.keys.facts.newest(),
            self.keys.digest_facts(&self.record.ledger),
        ) else {
            return UnsavedKeys::default();
        };

        let digest = facts.to_digest();
        let is_saved = digest == self.record.facts && digest == self.keys.saved_facts;
        let facts = (!is_saved).then(|| facts.clone());
        self.keys.saved_facts.clone_from(&digest);
        self.record.facts = digest;
        self.record.ledger.note_install(&beside);
        self.keys.facts.note_install();

        UnsavedKeys {
            release: self.keys.take_unsaved_release(&self.plan),
            facts,
        }
    }

    /// Records and saves the release of files that have passed.
    pub(super) async fn keep_release(&mut self, basis: &Basis) {
        let has_key = |key: &str| basis.tree.find(key).is_some();
        self.record.ledger.note_pass(basis.digests.clone(), has_key);
        self.adopt_release(&basis.release);

        if let Some(facts) = self.keys.facts.newest() {
            let ledger = &mut self.record.ledger;
            ledger.note_former_facts(facts, |key| basis.release.has_key(key));
        }
        let is_settled = |key: &str| basis.release.has_key(key) || basis.tree.watched(key).is_err();
        self.keys.facts.note_pass(is_settled);

        let unsaved = UnsavedKeys {
            release: self.keys.take_unsaved_release(&self.plan),
            facts: None,
        };
        unsaved.save(self).await;
    }

    /// Records `release` as that of the last good files.
    pub(crate) fn adopt_release(&mut self, release: &Arc<Release>) {
        self.record.ledger.adopt_release(&release.digests);
        self.record.templates.clone_from(&release.templates);
        self.keys.passed = Some(Arc::clone(release));
    }
}
