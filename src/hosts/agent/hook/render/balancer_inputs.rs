//! Keeps everything but the instances that a balancer's templates read.
//!
//! The inputs of the last good files are in `NAME.inputs`, beside the state file. They include
//! secrets, so that file is private.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::{fmt, fs};

use serde::{Deserialize, Serialize};

use oxetcd_base::api::Api;
use oxetcd_base::util::digest::digest;
use oxetcd_hookfile::render::{PrepareError, Templates};
use oxetcd_hookfile::schema::file::{Hook, KeySource};
use oxetcd_hookfile::wanted::{Content, Rendered};
use oxetcd_system::host::atomic_file;
use oxetcd_template::host::HostFacts;
use oxetcd_template::sandbox;
use oxetcd_template::watched::tree::Tree;
use oxetcd_template::watched::v3::Warnings;

use crate::hook::keys::instances::to_backends;
use crate::hook::output::WriteError;
use crate::hook::plan::state::StatePlan;
use crate::hook::record::site::BackendLists;
use crate::saved_file;

/// The version of the `NAME.inputs` file format.
const FORMAT: u32 = 1;

const KIND: &str = "inputs";

/// One version of a balancer, which can be rendered with any instances.
pub(crate) struct BalancerInputs {
    pub(crate) hook: Arc<Hook>,
    pub(crate) tree: Arc<Tree>,
    pub(crate) digest: String,
    host: HostFacts,
    /// The content of `NAME.inputs`.
    json: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
struct StoredInputs {
    #[serde(deserialize_with = "saved_file::check_format::<_, FORMAT>")]
    format: u32,
    hook: KeySource,
    host: Option<String>,
    address: Option<String>,
    /// The values as text. Only templates are rendered again, so binary values need not be exact.
    keys: BTreeMap<String, String>,
}

impl BalancerInputs {
    /// Returns the inputs in `tree`, or `None` if the hook is no balancer.
    pub(crate) fn capture(plan: &StatePlan, tree: &Tree) -> Option<Self> {
        if plan.hook.backends().is_empty() {
            return None;
        }

        let host = plan.host.facts();
        let keys = tree.list_keys().into_iter().filter_map(|key| {
            let value = tree.find(key)?.value.as_deref()?;
            Some((key.to_owned(), value.to_owned()))
        });
        let stored = StoredInputs {
            format: FORMAT,
            hook: plan.hook.source.clone()?,
            host: host.name.clone(),
            address: host.address.clone(),
            keys: keys.collect(),
        };

        let json = serde_json::to_vec(&stored).ok()?;
        Some(Self {
            hook: Arc::clone(&plan.hook),
            tree: Arc::new(tree.clone()),
            digest: digest([json.as_slice()]),
            host,
            json,
        })
    }

    /// Reads the saved inputs, provided that they have the `expected` digest.
    pub(crate) fn load(plan: &StatePlan, expected: &str) -> Option<Self> {
        let inputs = Self::parse(fs::read(plan.find_saved_keys(KIND)).ok()?);
        inputs.filter(|inputs| inputs.digest == expected)
    }

    fn parse(json: Vec<u8>) -> Option<Self> {
        let stored: StoredInputs = serde_json::from_slice(&json).ok()?;

        let mut tree = Tree::empty("/sites", Api::V2, 0);
        for (key, value) in &stored.keys {
            tree.assume(key, Some(value.as_bytes()), &mut Warnings::default());
        }
        Some(Self {
            hook: Arc::new(stored.hook.parse().ok()?),
            tree: Arc::new(tree),
            digest: digest([json.as_slice()]),
            host: HostFacts {
                name: stored.host,
                address: stored.address,
                failure: String::new(),
            },
            json,
        })
    }

    /// Saves `inputs` durably, or removes the saved ones if there are none.
    pub(crate) fn save(plan: &StatePlan, inputs: Option<&Self>) -> Result<(), WriteError> {
        let save = || {
            let path = plan.place_saved_keys(KIND)?;
            match inputs {
                Some(inputs) if fs::read(&path).is_ok_and(|found| found == inputs.json) => Ok(()),
                Some(inputs) => {
                    atomic_file::write(&path, &inputs.json, atomic_file::PRIVATE).map(drop)
                }
                None => atomic_file::remove_if_exists(&path),
            }
        };
        save().map_err(|error| WriteError::new(&plan.find_saved_keys(KIND), error))
    }

    /// Returns the output of each template.
    pub(crate) async fn render_texts(
        &self,
        plan: &StatePlan,
        lists: &BackendLists,
    ) -> Result<Vec<String>, PrepareError> {
        let templates = Templates {
            hook: &self.hook,
            ..plan.to_templates()
        };
        let mut job = templates.to_job(&self.tree, self.host.clone())?;
        if let Some(site) = &mut job.site {
            site.backends = to_backends(lists);
        }
        Ok(sandbox::run(job, &self.tree).await?.texts)
    }

    /// Returns the file of each template, without a mode or an owner.
    pub(crate) async fn render(
        &self,
        plan: &StatePlan,
        lists: &BackendLists,
    ) -> Result<Vec<Rendered>, Arc<PrepareError>> {
        let texts = self.render_texts(plan, lists).await?;
        let files = self
            .hook
            .templates
            .iter()
            .zip(texts)
            .map(|(template, text)| {
                Rendered::new(template.dest.clone(), Content::File(text.into()))
            });
        Ok(files.collect())
    }
}

/// Omits the keys, which include secrets.
impl fmt::Debug for BalancerInputs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BalancerInputs").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read_and_a_later_one_is_not() {
        let stored = r#"{"format":1,"hook":{"api":"v2","key":"/sites/p/hooks/edge","target":"h4",
            "text":"{key: /sites/p/services/edge, site: {name: p, backends: [shop]}, files: [], prune: true}"},
            "host":"h4","address":"10.0.0.4","keys":{"/sites/p/secrets/edge/token":"abc"}}"#;
        let inputs = BalancerInputs::parse(stored.into()).expect("inputs");

        assert_eq!(inputs.hook.backends(), ["shop"]);
        assert_eq!(inputs.host.address.as_deref(), Some("10.0.0.4"));
        let secret = inputs
            .tree
            .find("/sites/p/secrets/edge/token")
            .expect("the secret");
        assert_eq!(secret.value.as_deref(), Some("abc"));

        assert!(BalancerInputs::parse(stored.replace(":1,", ":2,").into()).is_none());
    }
}
