//! A host that carries out the decisions of the real ledger and deployer, as the hook service does.

use std::time::{Duration, Instant};

use oxetcd_fleet::rollout::{HookFacts, View};

use super::store::{Store, Values, to_values};
use super::{Defect, VERIFY_TIMEOUT};
use crate::host::deployer::{Comparison, Deployer, HostFacts, Settings, Step, Trial, TrialKind};
use crate::host::evidence::{Definition, HookEvidence, Limits};
use crate::host::release::{Facts, InputDigests, KnownFacts, Ledger, TurnScope, Wanted};
use crate::host::{Options, Progress};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Release {
    pub(super) keys: Values,
    /// The version of the hook's command. An odd one breaks the service.
    pub(super) command: u64,
}

/// The files of a hook, with the release whose command loads them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Files {
    pub(super) release: Release,
    pub(super) values: Values,
}

/// The state that survives a restart of the hook.
#[derive(Default)]
pub(super) struct Disk {
    pub(super) command: u64,
    pub(super) files: Option<Files>,
    pub(super) good: Option<Files>,
    /// Whether the files were replaced, and have not passed since.
    pub(super) is_command_pending: bool,
    pub(super) progress: Progress,
    evidence: HookEvidence,
    ledger: Ledger,
    facts: Option<Facts>,
}

#[derive(Default)]
pub(super) struct Host {
    pub(super) defect: Option<Defect>,
    pub(super) disk: Disk,
    pub(super) deployer: Option<Deployer>,
    ledger: Ledger,
    known: KnownFacts,
    /// The permanent keys that this process has last seen.
    permanent: Values,
    /// The index at which this process has listed the keys.
    listed: Option<usize>,
    /// The index of the latest rendering, and its release.
    pub(super) rendered: Option<(usize, Release)>,
    /// The digest of the facts with which the running rollback has rendered its files again.
    rendered_with: Option<String>,
    /// The running trial, with the start of its command.
    pub(super) trial: Option<(Box<Trial>, u64)>,
    /// The time until which the hook cannot reach the cluster.
    pub(super) offline_until: u64,
}

impl Release {
    fn render(&self, facts: &Facts) -> Files {
        let mut values = to_values(&self.select(facts));
        values.extend(self.keys.clone());
        Files {
            release: self.clone(),
            values,
        }
    }

    fn select(&self, facts: &Facts) -> Facts {
        facts.beside(|key| self.keys.contains_key(key))
    }
}

impl Host {
    pub(super) fn deployer(&mut self) -> &mut Deployer {
        self.deployer.as_mut().expect("the hook runs")
    }

    pub(super) fn to_facts(&self, now: u64) -> HostFacts {
        HostFacts {
            is_command_pending: self.disk.is_command_pending,
            has_never_passed: self.disk.good.is_none(),
            has_intact_files: true,
            has_outage: now < self.offline_until,
            ..HostFacts::default()
        }
    }

    /// Starts the hook with nothing but its disk.
    pub(super) fn restart(&mut self, now: u64) {
        let settings = Settings {
            options: Options {
                at_once: Some(1),
                recursive: true,
            },
            definition: Definition {
                has_verify: true,
                rolls_back: true,
                limits: Limits {
                    verify: Duration::from_millis(VERIFY_TIMEOUT),
                    ..Limits::default()
                },
                ..Definition::default()
            },
            guards_first_run: true,
            ..Settings::default()
        };

        let mut progress = self.disk.progress.clone();
        progress.recover(self.disk.is_command_pending);
        let evidence = self.disk.evidence.clone();
        self.deployer = Some(Deployer::new(
            settings,
            progress,
            evidence,
            &self.to_facts(now),
        ));

        self.ledger = self.disk.ledger.clone();
        self.known = match &self.disk.facts {
            Some(facts) if self.defect != Some(Defect::ForgetsFacts) => {
                KnownFacts::from_saved(facts.clone())
            }
            Some(_) | None => KnownFacts::default(),
        };
        self.permanent.clear();
        self.listed = None;
        self.rendered = None;
        self.trial = None;
    }

    pub(super) fn save(&mut self) {
        self.disk.ledger = self.ledger.clone();
        self.disk.evidence = self.deployer().evidence().clone();
    }

    /// Takes in the facts of the present keys.
    pub(super) fn follow(&mut self, store: &Store) {
        let index = store.index();
        let stated = store.list_facts(*self.listed.get_or_insert(index), index);
        let earlier = self.known.newest().cloned().unwrap_or_default();
        self.known.follow(stated, |key| store.look_up(key, index));

        let permanent = std::mem::replace(&mut self.permanent, store.present().permanent.clone());
        let newest = self.known.newest().expect("the keys were read");
        if self
            .ledger
            .follow(&earlier, newest, |key| permanent.contains_key(key))
        {
            self.save();
        }
    }

    /// Returns the newest facts with which the passed release is rendered.
    fn list_passed_facts(&self) -> Option<Facts> {
        let facts = self.known.newest()?;
        Some(facts.beside(|key| self.ledger.is_replacement(key)))
    }

    /// Renders the present keys, and tells the deployer what the ledger has decided.
    pub(super) fn observe(&mut self, store: &Store, now: Instant) {
        self.follow(store);
        let release = Release {
            keys: store.present().permanent.clone(),
            command: self.disk.command,
        };
        self.rendered = Some((store.index(), release.clone()));

        let facts = self.known.newest().cloned().expect("the keys were read");
        let files = release.render(&facts);
        let is_current = self.disk.files.as_ref().is_some_and(|installed| {
            installed.values == files.values && installed.release.command == release.command
        }) && !self.disk.is_command_pending;
        if is_current {
            self.install(Some(files.clone()));
            self.pass();
        }

        let passed = self.find_passed().unwrap_or_default();
        let is_replacement =
            |key: &str| passed.keys.contains_key(key) || self.ledger.is_replacement(key);
        let replacements = facts.replacing(is_replacement);
        let wanted = Wanted {
            inputs: &self.to_digests(&release, &facts),
            rendered: &format!("{:?}", files.values),
            facts: &facts.beside(is_replacement).to_digest(),
            replacements: &replacements.to_digest(),
            comparison: Comparison {
                is_current,
                is_new: self.disk.good.is_none() && self.disk.files.is_none(),
                can_roll_back: self.disk.good.as_ref().is_some_and(|good| *good != files),
                can_remove: self.disk.good.is_none(),
                ..Comparison::default()
            },
            has_never_passed: self.disk.good.is_none(),
            has_failed: self.deployer().machine().has_failed(),
            has_lost_files: false,
        };
        let decision = self.ledger.decide(&wanted, TurnScope::Releases);

        let mut view = View {
            index: store.index() as u64 + 1,
            state: wanted.inputs.permanent.clone(),
            content: format!("{} {}", decision.version, release.command),
            gap: None,
        };
        if decision.has_replacement {
            view.mark_replacement();
        }

        let hook = HookFacts {
            file: release.command.to_string(),
            has_never_passed: wanted.has_never_passed,
            affected: Some(Vec::new()),
            ..HookFacts::default()
        };

        let deployer = self.deployer();
        deployer.describe(hook, false, now);
        deployer.observe_expiring(decision.refresh);
        deployer.observe(view, decision.comparison);
    }

    /// Carries out a step that concerns the files.
    pub(super) fn take_step(&mut self, step: Step, kind: TrialKind) {
        if step == Step::Replace {
            self.install(Some(self.render_for(kind)));
            self.disk.is_command_pending = true;
        } else if step == Step::Restore {
            let files = self.renew_good_files();
            self.install(files);
            self.disk.is_command_pending = true;
        } else if step == Step::Commit {
            self.pass();
        } else if step == Step::CommitRollback {
            self.ledger.note_rollback(self.rendered_with.take());
            self.disk.good.clone_from(&self.disk.files);
            self.disk.is_command_pending = false;
        }
    }

    fn render_for(&self, kind: TrialKind) -> Files {
        let (_, wanted) = self.rendered.clone().expect("a change has rendered files");
        let facts = self.known.newest().expect("a change has read the keys");
        let inputs = self.to_digests(&wanted, facts);

        let passed_facts = self.list_passed_facts().unwrap_or_default();
        let is_newer = passed_facts != *facts
            || (self.ledger.passed.as_ref()).is_some_and(|passed| !passed.has_release_of(&inputs));
        match self.find_passed() {
            Some(passed) if kind == TrialKind::Refresh && is_newer => passed.render(&passed_facts),
            Some(_) | None => wanted.render(facts),
        }
    }

    fn renew_good_files(&mut self) -> Option<Files> {
        self.rendered_with = None;
        let good = self.disk.good.clone()?;
        let facts = self.list_passed_facts();
        let facts = facts.as_ref();

        let digest = facts.map(|facts| good.release.select(facts).to_digest());
        let are_copies_valid = self.ledger.has_copies_with(digest.as_deref());
        match facts {
            Some(facts) if !are_copies_valid && self.defect != Some(Defect::RestoresCopies) => {
                self.rendered_with = digest;
                Some(good.release.render(facts))
            }
            Some(_) | None => Some(good),
        }
    }

    fn install(&mut self, files: Option<Files>) {
        if let Some(facts) = self.known.newest() {
            let passed = self.find_passed().unwrap_or_default();
            let beside = passed.select(&self.list_passed_facts().unwrap_or_default());
            self.ledger.note_install(&beside.to_digest());
            self.disk.facts = Some(facts.clone());
        }

        self.known.note_install();
        self.save();
        self.disk.files = files;
    }

    fn pass(&mut self) {
        let files = self.disk.files.clone().expect("files have passed");
        let has_key = |key: &str| files.values.contains_key(key);
        let facts = self.known.newest().expect("the keys were read");
        let facts = facts.beside(|key| self.ledger.is_replacement(key) && !has_key(key));
        self.ledger
            .note_pass(self.to_digests(&files.release, &facts), has_key);
        self.known
            .note_pass(|key| files.release.keys.contains_key(key));

        self.disk.good = Some(files);
        self.disk.is_command_pending = false;
        self.save();
    }

    fn find_passed(&self) -> Option<Release> {
        Some(self.disk.good.as_ref()?.release.clone())
    }

    fn to_digests(&self, release: &Release, facts: &Facts) -> InputDigests {
        InputDigests {
            permanent: Vec::from_iter(
                release
                    .keys
                    .iter()
                    .map(|(key, value)| format!("{key}={value}")),
            )
            .concat()
                + "/",
            sources: match self.defect {
                Some(Defect::IgnoresEdits) => String::new(),
                Some(Defect::RestoresCopies | Defect::ForgetsFacts) | None => {
                    release.command.to_string()
                }
            },
            expiring: release.select(facts).to_digest(),
        }
    }
}
