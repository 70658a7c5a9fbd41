//! Handles edits of a hook's definition, whether that is a local file or is stored in a key.
//!
//! An edit can be faulty, so it is tried like any other release, and the host keeps the last working
//! definition until the edit has succeeded there. Meanwhile, a rollback and a refresh run the old commands.
//!
//! A hook from a key reads its definition together with its other keys, and acts only while the stored
//! definition matches the one that it is running.

use std::path::Path;
use std::sync::Arc;

use oxetcd_base::access::site_layout::instances_prefix;
use oxetcd_fleet::rollout::UntriedSteps;
use oxetcd_fleet::rollout::order::HookOrder;
use oxetcd_hookfile::schema::file::{Hook, parse};
use oxetcd_hookfile::site::find_announcer;
use oxetcd_hookfile::steps::{compare, compare_in_site, has_checks};
use oxetcd_template::watched::subject::Subject;
use oxetcd_template::watched::tree::{Tree, clean};

use super::state_file::{RenderRecord, have_same_api};
use crate::hook::plan::HookPlan;
use crate::hook::plan::state::StatePlan;

impl HookPlan {
    pub fn for_run(&self, directory: &Path, state: &Path) -> Self {
        let mut plan = self.clone();
        if let Self::State(present) = &mut plan
            && present.lacks_owner
            && let Ok(complete) = present.with_owners()
        {
            **present = complete;
        }

        if let Self::State(present) = &mut plan
            && let Some(hook) = present.read_previous_version()
            && let Ok(Self::State(previous)) = Self::resolve(&present.name, &hook, directory, state)
        {
            present.succeed(*previous);
        }

        if let Self::State(present) = &mut plan
            && present.turn_refusal.find().is_some()
        {
            present.at_once = None;
        }
        plan
    }
}

impl StatePlan {
    /// Returns the keys to watch. If the hook is defined in a key, that key is included, unless
    /// this host has lost read access to it.
    pub(in crate::hook) fn watched_subjects(&self) -> Vec<Subject> {
        let mut subjects = self.subjects();

        if let Some(source) = &self.hook.source
            && !self.hook.is_detached
            && !subjects.iter().any(|subject| subject.has_key(&source.key))
        {
            subjects.push(Subject {
                key: source.key.clone(),
                ..self.subject
            });
        }
        subjects
    }

    pub(crate) fn list_watched_keys(&self) -> Vec<String> {
        let subjects = self.watched_subjects().into_iter();
        subjects.map(|subject| subject.key).collect()
    }

    /// Returns whether the hook's definition in `tree` differs from the running version.
    pub(crate) fn is_outdated_in(&self, tree: &Tree) -> bool {
        !self.hook.is_detached && self.differs_from_key(tree)
    }

    pub(crate) fn differs_from_key(&self, tree: &Tree) -> bool {
        self.hook.source.as_ref().is_some_and(|source| {
            let value = tree.find(&clean(&source.key)).and_then(|node| node.bytes());
            value != Some(source.text.as_bytes())
        })
    }

    /// Returns the plan of the definition that the earlier keys in `past` have, if it can run here in
    /// place of this one.
    pub(crate) fn to_earlier_version(&self, past: &Tree) -> Option<Self> {
        let mut source = self.hook.source.clone()?;
        source.text = past.find(&clean(&source.key))?.value.as_deref()?.to_owned();

        let hook = source.parse().ok()?;
        let plan = HookPlan::new(&self.name, &hook, &self.directory, self.state.parent()?);
        let Ok(HookPlan::State(mut earlier)) = plan else {
            return None;
        };
        earlier.host = self.host.clone();

        let is_alike = earlier.watched_subjects() == self.watched_subjects();
        (is_alike && earlier.at_once.is_some() && !earlier.has_before_start()).then_some(*earlier)
    }

    /// Returns the digest of the watched keys. Excludes the key that stores the hook's definition,
    /// so that editing the definition does not by itself run the command.
    pub(crate) fn digest_values(&self, tree: &Tree) -> String {
        let count = self.subjects().len();
        if tree.parts().len() <= count {
            return tree.digest().to_owned();
        }
        Tree::join(tree.parts()[..count].to_vec())
            .digest()
            .to_owned()
    }

    /// Returns the hook version that last succeeded on this host, if it differs from the version in this plan.
    pub(in crate::hook) fn read_previous_version(&self) -> Option<Hook> {
        let record = RenderRecord::peek(&self.state);
        let Some(present) = &self.hook.source else {
            // A local hook with another API starts with a new record.
            let passed = parse(&record.hook_file?).ok()?;
            let is_kept = have_same_api(&record.key, &self.subject.label());
            return (is_kept && passed != *self.hook).then_some(passed);
        };

        let passed = record.hook?;
        if passed == *present || passed.api != present.api {
            return None;
        }
        passed.parse().ok()
    }

    /// Makes this plan the successor of the hook's version that last passed.
    pub(in crate::hook) fn succeed(&mut self, previous: Self) {
        if self.hook.source.is_some() {
            self.inherit_guards(&previous);
        }
        self.previous = Some(Arc::new(previous));
    }

    /// Inherits the turns and the rollback of `previous`. An edit of a key reaches all hosts at once, so
    /// it needs those guards even if it removes them.
    fn inherit_guards(&mut self, previous: &Self) {
        let own = (self.at_once, self.rolls_back);

        // A site's hook has other hosts than the hand-written one, so they share no rollout.
        if let Some(limit) = previous.at_once
            && previous.hook.site_name() == self.hook.site_name()
        {
            self.at_once = Some(
                self.at_once
                    .map_or(limit, |configured| configured.min(limit)),
            );
            // Stay in the existing rollout, even if the edit changes the watched key.
            self.rollout_subject = previous.subject.clone();
        }

        self.rolls_back |= previous.rolls_back;
        self.stops &= !previous.rolls_back;
        self.has_inherited_guards = own != (self.at_once, self.rolls_back);
    }

    /// Returns the settings of this version and the previous one that determine the order of hooks.
    pub(crate) fn to_order(&self) -> HookOrder {
        let previous = self.previous.iter();
        HookOrder {
            after: self.hook.after.clone(),
            was_after: previous.flat_map(|plan| plan.hook.after.clone()).collect(),
            prunes: self.hook.prunes,
            backends: self.list_instance_prefixes(true),
            ..HookOrder::default()
        }
    }

    /// Returns the directories of the instances that this version lists, and perhaps the previous one.
    pub(crate) fn list_instance_prefixes(&self, includes_previous: bool) -> Vec<String> {
        let mut sites = Vec::from_iter(&self.hook.site);
        if includes_previous && let Some(previous) = &self.previous {
            sites.extend(&previous.hook.site);
        }

        let mut prefixes = Vec::new();
        for site in sites {
            prefixes.extend(
                site.backends
                    .iter()
                    .map(|service| instances_prefix(&site.name, service)),
            );
        }
        prefixes.sort();
        prefixes.dedup();
        prefixes
    }

    /// Returns whether a site takes over this hook's files, or returns them to a hand-written hook.
    pub(crate) fn is_adopting(&self, record: &RenderRecord) -> bool {
        let previous = self
            .find_previous(record)
            .and_then(|previous| previous.hook.site_name());
        self.is_untried(record) && previous != self.hook.site_name()
    }

    /// Returns whether an edited hook must now restart to use its new rollout and rollback
    /// settings. The hook inherits the old settings until the edit has succeeded on this host.
    pub(crate) fn has_finished_transition(&self, record: &RenderRecord) -> bool {
        let has_inherited = self.has_inherited_guards || self.rollout_subject != self.subject;
        has_inherited && !self.is_untried(record)
    }

    /// Returns whether the hook's current definition has not yet succeeded on this host. A local hook
    /// counts only if it was edited.
    pub(crate) fn is_untried(&self, record: &RenderRecord) -> bool {
        match &self.hook.source {
            Some(source) => record.hook.as_ref() != Some(source),
            None => {
                self.previous.is_some() && record.hook_file.as_deref() != Some(&self.hook.text.0)
            }
        }
    }

    /// Records the hook's current definition as the one that last succeeded.
    pub(crate) fn note_pass(&self, record: &mut RenderRecord) {
        record.hook.clone_from(&self.hook.source);
        record.hook_file = match self.hook.source {
            Some(_) => None,
            None => Some(self.hook.text.0.to_string()),
        };
    }

    /// Returns the plan of the previous hook version, or `None` once the current version has succeeded on this host.
    pub(crate) fn find_previous(&self, record: &RenderRecord) -> Option<&Self> {
        if self.is_untried(record) {
            self.previous.as_deref()
        } else {
            None
        }
    }

    /// Returns the settings to use for a rollback. If the hook's definition was edited, the command
    /// and `verify` come from the last definition that succeeded. The output paths always come from
    /// the current definition.
    pub(crate) fn for_rollback(&self, record: &RenderRecord) -> Arc<Self> {
        let mut plan = self.clone();
        if let Some(previous) = self.find_previous(record) {
            plan.spec = Arc::clone(&previous.spec);
            plan.verify.clone_from(&previous.verify);
            plan.probe.clone_from(&previous.probe);
            plan.hook = Arc::clone(&previous.hook);
            plan.previous = None;
        }

        plan.set_limits(record.evidence.to_rollback_limits(plan.limits()));
        Arc::new(plan)
    }

    /// Returns which steps (checks or command) must run to test a new or edited hook definition,
    /// even if the rendered files are already up to date.
    pub(crate) fn find_untried_steps(&self, record: &RenderRecord) -> UntriedSteps {
        // Only the command makes the service use what `prepare` has installed.
        if self.must_prepare(record) {
            return UntriedSteps::Command;
        }

        let steps = self.compare_with_passed(record);
        if self.has_stale_announcer(record) {
            return steps.max(UntriedSteps::Checks);
        }
        steps
    }

    /// Returns whether the announcer has to be started, restarted or stopped.
    pub(crate) fn has_stale_announcer(&self, record: &RenderRecord) -> bool {
        let mut stopped = record.site.stopped_announcers.iter();
        !record.site.has_started(find_announcer(&self.hook)) || stopped.any(|file| file.exists())
    }

    fn compare_with_passed(&self, record: &RenderRecord) -> UntriedSteps {
        if !self.is_untried(record) {
            return UntriedSteps::None;
        }

        let passed = match &self.previous {
            Some(previous) => Some(Ok(Hook::clone(&previous.hook))),
            None => record.hook.as_ref().map(|passed| passed.parse()),
        };
        match passed {
            // A plan cannot know how long the steps took here, so a time limit restarts nothing.
            Some(Ok(passed)) if passed.site.is_some() || self.is_service() => {
                compare_in_site(&passed, &self.hook)
            }
            Some(Ok(passed)) => {
                let limit_test = record.evidence.find_limit_test(&self.to_definition());
                compare(&passed, &self.hook).max(limit_test)
            }
            Some(Err(_)) => UntriedSteps::Command,
            // No definition of this hook has succeeded here yet, so force only its checks. Forcing
            // its command could restart a service whose files are already up to date.
            None if has_checks(&self.hook) || self.is_service() => UntriedSteps::Checks,
            // The files may be left from an undone attempt whose announcement was refused.
            None if !self.named_services().is_empty() => UntriedSteps::Checks,
            None => UntriedSteps::None,
        }
    }
}
