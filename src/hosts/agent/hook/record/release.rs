//! Remembers the *release* that last passed on this host: the definition, the permanent keys and the local templates.
//!
//! The host renders that release again with the newest expiring keys, both to follow those keys while
//! a newer release is held back, and for a rollback. Once the hook has seen an expiring key, the
//! permanent keys are saved in the file `NAME.release`. The templates are always in the state file,
//! because no history of the cluster has them.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use oxetcd_base::util::digest::digest;
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::template::TemplateText;
use oxetcd_rollout::host::release::{Facts, InputDigests};
use oxetcd_system::host::atomic_file::remove_if_exists;
use oxetcd_template::host::HostFacts;
use oxetcd_template::watched::tree::Tree;
use oxetcd_template::watched::v3::Warnings;

use super::{facts, volatile};
use crate::hook::plan::state::StatePlan;
use crate::saved_file;

/// The version of the `NAME.release` file format.
const FORMAT: u32 = 1;

const KIND: &str = "release";

/// The inputs that an operator has chosen for a hook. They have no expiring value, so they cannot become stale.
pub(crate) struct Release {
    /// The digests of the release, without one of expiring keys.
    pub(crate) digests: InputDigests,
    pub(crate) hook: Arc<Hook>,
    pub(crate) keys: Arc<Tree>,
    /// The text of each template that is part of a local hook, by its destination.
    pub(crate) templates: BTreeMap<PathBuf, String>,
    /// The host's name and address, for a rendering while its daemon is down.
    pub(crate) host: HostFacts,
}

/// The release and the facts from which one set of files is rendered.
pub(crate) struct Basis {
    pub(crate) release: Arc<Release>,
    /// The keys of the release together with the facts.
    pub(crate) tree: Tree,
    pub(crate) digests: InputDigests,
}

#[derive(Serialize, Deserialize)]
struct SavedRelease {
    #[serde(deserialize_with = "saved_file::check_format::<_, FORMAT>")]
    format: u32,
    digests: InputDigests,
    /// The values of the permanent keys, in base64.
    keys: BTreeMap<String, String>,
    #[serde(default)]
    host: HostFacts,
}

impl Basis {
    /// Describes a rendering of `tree`. This blocks, because it reads the templates and hashes all keys.
    pub(crate) fn capture(plan: &StatePlan, tree: &Tree) -> Self {
        Self::new(Arc::new(Release::capture(plan, tree)), tree)
    }

    /// Describes a rendering of `tree`, whose permanent keys are those of `release`.
    pub(crate) fn new(release: Arc<Release>, tree: &Tree) -> Self {
        let facts = Facts(tree.list_facts());
        Self {
            digests: InputDigests {
                expiring: release.digest_beside(&facts),
                ..release.digests.clone()
            },
            release,
            tree: tree.clone(),
        }
    }
}

/// Omits the keys, which include secrets.
impl fmt::Debug for Basis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Basis").finish_non_exhaustive()
    }
}

impl Release {
    /// Describes the hook's present definition and templates, with the permanent keys of `tree`.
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

        let keys = tree.without_expiring();
        let sources = templates.values().chain([&identity]);
        Self {
            digests: InputDigests {
                permanent: plan.to_state(&keys),
                sources: digest(sources.map(String::as_bytes)),
                expiring: String::new(),
            },
            hook: Arc::clone(&plan.hook),
            keys: Arc::new(keys),
            templates,
            host: plan.host.facts(),
        }
    }

    /// Returns whether this is a balancer's release, whose facts are the instances of its backends.
    pub(crate) fn lists_instances(&self) -> bool {
        !self.hook.backends().is_empty()
    }

    pub(crate) fn has_key(&self, key: &str) -> bool {
        self.keys.is_permanent(key)
    }

    /// Returns the digest of those `facts` that a rendering of this release uses.
    pub(crate) fn digest_beside(&self, facts: &Facts) -> String {
        facts.beside(|key| self.has_key(key)).to_digest()
    }

    /// Reads the saved release, if it is the one with these `digests`. `plan` is that of the version that last passed.
    pub(crate) fn load(
        plan: &StatePlan,
        digests: &InputDigests,
        templates: &BTreeMap<PathBuf, String>,
    ) -> Option<Self> {
        let saved: SavedRelease = saved_file::peek(&plan.find_saved_keys(KIND))?;
        if !saved.digests.has_release_of(digests) {
            return None;
        }

        let mut keys = Tree::empty("/", plan.subject.api, 0);
        for (key, value) in &saved.keys {
            let value = STANDARD.decode(value).ok()?;
            keys.assume(key, Some(&value), &mut Warnings::default());
        }
        Some(Self {
            digests: saved.digests,
            hook: Arc::clone(&plan.hook),
            keys: Arc::new(keys),
            templates: templates.clone(),
            host: saved.host,
        })
    }

    pub(crate) fn is_any_saved(plan: &StatePlan) -> bool {
        plan.find_saved_keys(KIND).exists()
    }

    pub(crate) fn save(&self, plan: &StatePlan) -> io::Result<()> {
        let keys = self.keys.list_permanent_keys().filter_map(|key| {
            let value = self.keys.find(key)?.bytes()?;
            Some((key.to_owned(), STANDARD.encode(value)))
        });
        let saved = SavedRelease {
            format: FORMAT,
            digests: self.digests.clone(),
            keys: keys.collect(),
            host: self.host.clone(),
        };
        saved_file::write(&plan.place_saved_keys(KIND)?, &saved)
    }

    /// Returns a plan that renders the templates of this release, and no template that was added later.
    pub(crate) fn to_rendering_plan(&self, plan: &StatePlan) -> StatePlan {
        let mut plan = plan.clone();
        plan.host.assume(&self.host);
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

/// Removes the saved release and facts of a hook, and whatever it keeps on a tmpfs.
pub(crate) fn remove_all(plan: &StatePlan) -> io::Result<()> {
    remove_if_exists(&plan.state.with_extension(KIND))?;
    remove_if_exists(&plan.state.with_extension(facts::KIND))?;
    volatile::remove(&plan.state)
}
