//! Decides which keys a host puts into its files.
//!
//! A *release* is what an operator has chosen: the hook's definition, its templates, and the permanent
//! keys. *Facts* are the expiring keys, such as the name of a database's primary. A host installs a
//! release, and always renders it with the newest facts. So turns, halts and rollbacks choose only among
//! releases, and none of them can bring an older fact back.
//!
//! - This file has the [`Ledger`], which remembers digests and makes the [`Decision`].
//! - `facts` has the values of the facts.

mod facts;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use oxetcd_fleet::rollout::View;

pub use self::facts::{Facts, KeyState, KnownFacts};
use super::deployer::Comparison;

/// The digests of what a hook's files are rendered from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputDigests {
    /// The state of the permanent keys, in the form of [`View::state`].
    pub permanent: String,
    /// The digest of a local hook's settings and template files.
    pub sources: String,
    /// The digest of the facts, which is empty if there are none.
    pub expiring: String,
}

/// A host's record of its releases. It is part of the hook's state file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ledger {
    /// The inputs of the last good files. A hook that has just gained its guards does not know them.
    #[serde(rename = "inputs", skip_serializing_if = "Option::is_none")]
    pub passed: Option<InputDigests>,
    /// Whether the files in place may have facts with which the command has yet to pass.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_untried_facts: bool,
    /// The latest rendering, by which a hook recognizes a rolled-back change after its own restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    latest: Option<KnownVersion>,
    /// The expiring keys that have replaced permanent ones, until a change has passed with them. The passed
    /// release does not reveal such a key if the permanent value has never passed here.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    replacements: BTreeSet<String>,
    /// The keys of the passed release that were facts before. The releases without them have passed only
    /// beside those facts.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    former_facts: BTreeSet<String>,
}

/// The digests of a rendering and of its inputs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct KnownVersion {
    inputs: InputDigests,
    rendered: String,
    /// The digest that stands for the files in a change. It stays while only facts change.
    version: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    replacements: String,
}

/// The rendering of the present keys, and the state of the host's files.
#[derive(Clone, Copy, Debug)]
pub struct Wanted<'a> {
    pub inputs: &'a InputDigests,
    /// The digest of the rendered files.
    pub rendered: &'a str,
    /// The digest of the newest facts [beside](Facts::beside) the release that last passed.
    pub facts: &'a str,
    /// The digest of the other expiring keys, which [replace](Facts::replacing) permanent keys.
    pub replacements: &'a str,
    pub comparison: Comparison,
    pub has_never_passed: bool,
    /// Whether the last attempt at a change has failed.
    pub has_failed: bool,
    /// Whether a file on a tmpfs is gone, as after a reboot.
    pub has_lost_files: bool,
}

/// The changes for which a host needs a turn, if its hook takes any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TurnScope {
    #[default]
    Releases,
    /// Facts wait for a turn too.
    Everything,
}

/// A host's next action for the present keys.
#[derive(Clone, Debug)]
pub struct Decision {
    /// The digest that identifies the files in a change.
    pub version: String,
    /// The comparison of the wanted release with the installed one.
    pub comparison: Comparison,
    /// The digest of the expiring keys, if the host must install its passed release with the newest
    /// facts. That is a *refresh*, and needs no turn.
    pub refresh: Option<String>,
    /// Whether the change replaces a permanent key by an expiring one, or removes a former fact.
    pub has_replacement: bool,
}

impl InputDigests {
    /// Returns whether at most the facts differ.
    pub fn has_release_of(&self, other: &Self) -> bool {
        self.sources == other.sources && self.to_view(0).has_values_of(&other.to_view(0))
    }

    pub fn to_view(&self, index: u64) -> View {
        View {
            index,
            state: self.permanent.clone(),
            ..View::default()
        }
    }
}

impl Ledger {
    /// Separates the wanted release, which may need a turn and can be rolled back, from the facts.
    pub fn decide(&mut self, wanted: &Wanted<'_>, scope: TurnScope) -> Decision {
        let mut decision = Decision {
            version: match scope {
                TurnScope::Releases => self.identify(wanted),
                TurnScope::Everything => wanted.rendered.to_owned(),
            },
            comparison: wanted.comparison,
            refresh: None,
            has_replacement: scope == TurnScope::Releases && !wanted.replacements.is_empty(),
        };

        let Some(passed) = &self.passed else {
            // The files are from an unknown release, so a rollback could only restore their old facts.
            decision.comparison.can_roll_back &=
                wanted.inputs.expiring.is_empty() || wanted.has_never_passed;
            return decision;
        };

        let is_same_release =
            passed.has_release_of(wanted.inputs) && wanted.replacements.is_empty();
        let has_other_facts = self.has_untried_facts || passed.expiring != wanted.facts;
        if is_same_release && has_other_facts {
            decision.comparison.can_roll_back = false;
        }

        let is_outdated =
            !wanted.comparison.is_current && (has_other_facts || wanted.has_lost_files);
        if is_outdated && scope == TurnScope::Releases {
            decision.refresh = Some(wanted.inputs.expiring.clone());
            decision.comparison.is_current = is_same_release;
        }
        decision
    }

    /// Returns the digest that identifies the wanted files in a change. It stays the same while only
    /// facts change, or each of them would make the host try a failed release again.
    fn identify(&mut self, wanted: &Wanted<'_>) -> String {
        // No refresh can render files from an unknown release, so new facts are a change then.
        let can_refresh = self.passed.is_some() || wanted.has_never_passed;

        let earlier = self.latest.take().filter(|known| {
            // An expiring key that replaces a permanent one is part of the change, and may have caused its failure.
            let is_corrected = wanted.has_failed && known.replacements != wanted.replacements;
            let has_only_other_facts =
                can_refresh && !is_corrected && known.inputs.expiring != wanted.inputs.expiring;
            known.inputs.has_release_of(wanted.inputs)
                && (known.rendered == wanted.rendered || has_only_other_facts)
        });
        let version = earlier.map_or_else(|| wanted.rendered.to_owned(), |known| known.version);

        self.latest = Some(KnownVersion {
            inputs: wanted.inputs.clone(),
            rendered: wanted.rendered.to_owned(),
            version: version.clone(),
            replacements: wanted.replacements.to_owned(),
        });
        version
    }

    /// Takes in the `newest` facts, which follow the `earlier` ones. `was_permanent` describes the keys that
    /// were present with the earlier facts. Returns whether the ledger has changed, and so must be saved.
    pub fn follow(
        &mut self,
        earlier: &Facts,
        newest: &Facts,
        was_permanent: impl Fn(&str) -> bool,
    ) -> bool {
        let is_replacement = |key: &str| {
            self.is_replacement(key) || was_permanent(key) && !earlier.0.contains_key(key)
        };
        let replacements = newest.replacing(is_replacement).0.into_keys();
        let replacements = BTreeSet::from_iter(replacements.map(|key| key.to_string()));
        std::mem::replace(&mut self.replacements, replacements) != self.replacements
    }

    /// Returns whether the expiring `key` belongs to a change, and is no fact yet.
    pub fn is_replacement(&self, key: &str) -> bool {
        self.replacements.contains(key)
    }

    /// Returns whether the copies of the last good files have the facts with this digest, so that a
    /// rollback need not render them again. `None` stands for the facts of the files in place.
    pub fn has_copies_with(&self, facts: Option<&str>) -> bool {
        match (&self.passed, facts) {
            (None, _) => true,
            (Some(passed), Some(facts)) => passed.expiring == facts,
            (Some(_), None) => !self.has_untried_facts,
        }
    }

    /// Records that files with these facts are about to be installed. Save this before they are.
    pub fn note_install(&mut self, facts: &str) {
        self.has_untried_facts |= !self.has_copies_with(Some(facts));
    }

    /// Records that files with these inputs have passed. `has_key` describes the keys of their rendering.
    pub fn note_pass(&mut self, inputs: InputDigests, has_key: impl Fn(&str) -> bool) {
        self.replacements.retain(|key| !has_key(key));
        self.passed = Some(inputs);
        self.has_untried_facts = false;
    }

    /// Records which of `facts` the release that has just passed has made permanent.
    pub fn note_former_facts(&mut self, facts: &Facts, is_in_release: impl Fn(&str) -> bool) {
        let settled = facts.replacing(&is_in_release).0.into_keys();
        self.former_facts.extend(settled.map(|key| key.to_string()));
        self.former_facts.retain(|key| is_in_release(key));
    }

    /// Returns whether a release lacks a former fact, so that an earlier success with its keys proves nothing.
    pub fn lacks_former_fact(&self, is_in_release: impl Fn(&str) -> bool) -> bool {
        self.former_facts.iter().any(|key| !is_in_release(key))
    }

    /// Records that the last good files can be rendered from another release too.
    pub fn adopt_release(&mut self, inputs: &InputDigests) {
        if let Some(passed) = &mut self.passed {
            passed.permanent.clone_from(&inputs.permanent);
            passed.sources.clone_from(&inputs.sources);
        }
    }

    /// Records that a rollback has passed. `rendered_with` is the digest of its facts, if it has
    /// rendered the last good files again.
    pub fn note_rollback(&mut self, rendered_with: Option<String>) {
        // A rollback restores only the paths that it has copies of, so a refresh must add those of new facts.
        self.has_untried_facts = rendered_with.is_some();
        if let (Some(passed), Some(facts)) = (&mut self.passed, rendered_with) {
            passed.expiring = facts;
        }
    }
}
