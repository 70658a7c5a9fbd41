//! Remembers the *release* that last passed on this host: the permanent keys and the local templates.
//!
//! A hook with an implied guard renders that release again with the present expiring keys, both to
//! follow those keys while a newer release is held back, and for a rollback. Once the hook has seen
//! an expiring key, the permanent keys are saved in the file `NAME.release`. So are the expiring keys,
//! because one that is made permanent keeps its value in force until that change passes here. The
//! templates are always in the state file, because no history of the cluster has them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use oxetcd_base::api::Api;
use oxetcd_base::util::digest::digest;
use oxetcd_hookfile::schema::template::TemplateText;
use oxetcd_system::host::atomic_file::remove_if_exists;
use oxetcd_template::watched::tree::Tree;
use oxetcd_template::watched::v3::Warnings;

use super::backup;
use super::state_file::{InputDigests, RenderRecord};
use crate::hook::plan::state::StatePlan;
use crate::saved_file;

/// The version of the `NAME.release` file format.
const FORMAT: u32 = 1;

/// The keys and the templates of one rendering.
#[derive(Clone, Debug)]
pub(crate) struct Release {
    pub(crate) digests: InputDigests,
    pub(crate) tree: Tree,
    /// The keys that were rendered instead of `tree`, if it was combined with newer expiring keys.
    pub(crate) refreshed: Option<Arc<Tree>>,
    /// The expiring keys in `refreshed` that a newer release has made permanent.
    pub(crate) held: BTreeSet<String>,
    /// The text of each template that is part of a local hook, by its destination.
    pub(crate) templates: BTreeMap<PathBuf, String>,
}

/// The parts of a release that tell whether its file is current.
#[derive(PartialEq, Eq)]
pub(crate) struct ReleaseSummary {
    pub(crate) digests: InputDigests,
    pub(crate) held: BTreeSet<String>,
}

#[derive(Serialize, Deserialize)]
struct SavedRelease {
    #[serde(deserialize_with = "saved_file::check_format::<_, FORMAT>")]
    format: u32,
    digests: InputDigests,
    /// The values of the permanent keys, in base64.
    keys: BTreeMap<String, String>,
    /// The values of the expiring keys, in base64.
    #[serde(default)]
    expiring: BTreeMap<String, String>,
    /// The keys in `expiring` that a newer release has made permanent.
    #[serde(default)]
    held: BTreeSet<String>,
}

impl Release {
    /// Describes a rendering of `tree`. This blocks, because it reads the templates and hashes all keys.
    pub(crate) fn capture(plan: &StatePlan, tree: &Tree) -> Self {
        // The definition of a hook from a key is one of its permanent keys.
        let mut templates = BTreeMap::new();
        let mut identity = String::new();
        if plan.hook.source.is_none() {
            identity = plan.hook.to_identity();
            for template in plan.to_effective_hook().templates {
                if let TemplateText::Inline(text) = template.text {
                    templates.insert(template.dest, text);
                }
            }
        }

        let sources = templates.values().chain([&identity]);
        Self {
            digests: InputDigests {
                permanent: plan.to_state(&tree.without_expiring()),
                sources: digest(sources.map(String::as_bytes)),
                expiring: tree.digest_expiring(),
            },
            tree: tree.clone(),
            refreshed: None,
            held: BTreeSet::new(),
            templates,
        }
    }

    /// Returns the keys from which the files were rendered.
    pub(crate) fn rendered_keys(&self) -> &Tree {
        self.refreshed.as_deref().unwrap_or(&self.tree)
    }

    pub(crate) fn summarize(&self) -> ReleaseSummary {
        ReleaseSummary {
            digests: self.digests.clone(),
            held: self.held.clone(),
        }
    }

    /// Reads the saved release, if it is the one with these `digests`.
    pub(crate) fn load(
        plan: &StatePlan,
        digests: &InputDigests,
        templates: &BTreeMap<PathBuf, String>,
    ) -> Option<Self> {
        let mut saved: SavedRelease = saved_file::peek(&plan.release_path())?;
        if !saved.digests.has_release_of(digests) {
            return None;
        }

        // If the files have got other expiring keys since, a saved value may name a former primary.
        // A held key has no newer value.
        if saved.digests.expiring != digests.expiring {
            saved.expiring.retain(|key, _| saved.held.contains(key));
        }

        let api = plan.subject.api;
        let values = decode_keys(api, &saved.expiring)?;
        let keys = saved.expiring.into_keys().collect();
        let mut expiring = Tree::empty("/", api, 0);
        expiring.keep(&values, &keys, &mut Warnings::default());

        Some(Self {
            digests: digests.clone(),
            tree: decode_keys(api, &saved.keys)?,
            refreshed: Some(Arc::new(expiring)),
            held: saved.held,
            templates: templates.clone(),
        })
    }

    /// Saves the keys of this release. If the hook has a file whose content must stay off the disk,
    /// removes the saved keys instead.
    pub(crate) fn save(&self, plan: &StatePlan) -> io::Result<()> {
        if plan.list_volatile_dests().next().is_some() {
            return remove_if_exists(&plan.release_path());
        }

        let rendered = self.rendered_keys();
        let saved = SavedRelease {
            format: FORMAT,
            digests: self.digests.clone(),
            keys: encode_keys(&self.tree, self.tree.list_permanent_keys()),
            expiring: encode_keys(rendered, rendered.list_expiring_keys().into_iter()),
            held: self.held.clone(),
        };
        saved_file::write(&plan.release_path(), &saved)
    }

    /// Returns a plan that renders the templates of this release, and no template that was added later.
    pub(crate) fn to_rendering_plan(&self, plan: &StatePlan) -> StatePlan {
        let mut plan = plan.clone();
        if self.templates.is_empty() {
            return plan;
        }

        for template in &mut Arc::make_mut(&mut plan.hook).templates {
            let known = self.templates.get(&template.dest);
            if known.is_some() || !matches!(template.text, TemplateText::Key(_)) {
                template.text = TemplateText::Inline(known.cloned().unwrap_or_default());
            }
        }
        plan
    }
}

impl StatePlan {
    pub(crate) fn release_path(&self) -> PathBuf {
        self.state.with_extension("release")
    }

    /// Returns whether a path on a tmpfs is missing although the hook has written it, as after a reboot.
    pub(crate) fn has_lost_volatile_files(&self, record: &RenderRecord) -> bool {
        let mut dests = self.list_volatile_dests();
        dests.any(|dest| record.has_written(dest) && dest.symlink_metadata().is_err())
    }

    /// Lists the hook's paths that are on a tmpfs, while its state directory is not.
    pub(crate) fn list_volatile_dests(&self) -> impl Iterator<Item = &PathBuf> {
        let files = self.files.iter().filter(|file| !file.is_absent());
        let dests = files.map(|file| &file.dest);
        dests.filter(|dest| backup::locate(self, dest).is_none())
    }
}

fn encode_keys<'k>(tree: &Tree, keys: impl Iterator<Item = &'k str>) -> BTreeMap<String, String> {
    let encoded = keys.filter_map(|key| {
        let value = tree.find(key)?.bytes()?;
        Some((key.to_owned(), STANDARD.encode(value)))
    });
    encoded.collect()
}

fn decode_keys(api: Api, encoded: &BTreeMap<String, String>) -> Option<Tree> {
    let mut tree = Tree::empty("/", api, 0);
    for (key, value) in encoded {
        let value = STANDARD.decode(value).ok()?;
        tree.assume(key, Some(&value), &mut Warnings::default());
    }
    Some(tree)
}
