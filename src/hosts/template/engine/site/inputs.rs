//! Loads a service's variables and secrets from its keys.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::engine::{HostNames, RenderError};
use crate::host::HostFacts;
use crate::site::{Backend, Layer, SiteInput, SiteVars, VarValue};
use crate::watched::tree::Tree;

/// A `vars` document with its parsed form.
type Parsed = (Vec<u8>, Arc<SiteVars>);

/// The number of documents that stay parsed. A plan alternates between the old and the new one.
const PARSED_MAX: usize = 2;

thread_local! {
    static PARSED: RefCell<Vec<Parsed>> = RefCell::default();
}

/// Everything that the templates of a service can read on one host.
pub(crate) struct Site {
    pub(super) vars: Arc<SiteVars>,
    pub(super) target: String,
    /// The secrets that have a usable value.
    pub(super) secrets: Layer,
    pub(super) backends: BTreeMap<String, Vec<Backend>>,
    pub(super) host: HostFacts,
    pub(super) unresolved: HostNames,
    pub(super) fuel: Option<u64>,
}

impl Site {
    /// Loads the inputs. A missing secret fails only a template that reads it.
    pub(crate) fn load(
        input: &SiteInput,
        tree: &Tree,
        host: &HostFacts,
        unresolved: &HostNames,
        fuel: Option<u64>,
    ) -> Result<Arc<Self>, RenderError> {
        let Some(document) = tree.find(&input.vars_key).and_then(|node| node.bytes()) else {
            return Err(RenderError::new(String::from(
                "the service's variables: they are missing, or may not be read; apply the site again",
            )));
        };

        let mut secrets = Layer::new();
        for (name, key) in &input.secret_keys {
            if let Some(json) = tree.find(key).and_then(|node| node.bytes())
                && let Ok(value) = serde_json::from_slice::<VarValue>(json)
                && value.list_templates().is_empty()
            {
                secrets.insert(name.clone(), value);
            }
        }

        Ok(Arc::new(Self {
            vars: parse(document)?,
            target: input.target.clone(),
            secrets,
            backends: input.backends.clone(),
            host: host.clone(),
            unresolved: unresolved.clone(),
            fuel,
        }))
    }
}

fn parse(document: &[u8]) -> Result<Arc<SiteVars>, RenderError> {
    PARSED.with_borrow_mut(|parsed| {
        if let Some((_, vars)) = parsed
            .iter()
            .find(|(known, _)| known.as_slice() == document)
        {
            return Ok(Arc::clone(vars));
        }

        let vars = Arc::new(SiteVars::from_json(document)?);
        parsed.insert(0, (document.to_vec(), Arc::clone(&vars)));
        parsed.truncate(PARSED_MAX);
        Ok(vars)
    })
}
