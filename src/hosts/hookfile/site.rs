//! Finds the announcer of a site's service, and the inputs of its templates. Hosts and plans both use this.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use oxetcd_base::access::site_layout as layout;
use oxetcd_fleet::hook_keys::to_hook_name;
use oxetcd_template::engine::RenderError;
use oxetcd_template::site::{Backend, SiteInput};
use oxetcd_template::watched::tree::Tree;

use crate::schema::announcer::Announcer;
use crate::schema::file::Hook;

/// The part of a service's variables that is needed outside the sandbox.
#[derive(Default, Deserialize)]
struct SecretNames {
    secrets: BTreeSet<String>,
}

pub fn find_announcer(hook: &Hook) -> Option<&Announcer> {
    hook.site.as_ref()?.announcer.as_ref()
}

/// Returns the site's part of a rendering job, or `None` for a hook that belongs to no site.
///
/// # Errors
///
/// The hook was parsed without a target.
pub fn to_site_input(
    hook: &Hook,
    tree: &Tree,
    backends: BTreeMap<String, Vec<Backend>>,
) -> Result<Option<SiteInput>, RenderError> {
    let (Some(site), Some(source)) = (hook.site_name(), &hook.source) else {
        return Ok(None);
    };
    let service = to_hook_name(&source.key);
    let Some(target) = source.target.clone() else {
        return Err(RenderError::new(format!(
            "{service}: it is a service of the site {site}; use etcdctl plan or render with the site's directory"
        )));
    };

    // Leave missing or damaged variables to the sandbox, which reports them.
    let vars_key = layout::vars_key(site, service);
    let document = tree.find(&vars_key).and_then(|node| node.bytes());
    let listed: SecretNames =
        serde_json::from_slice(document.unwrap_or_default()).unwrap_or_default();

    let secret_keys = listed.secrets.into_iter().map(|name| {
        let key = layout::secret_key(site, service, &name);
        (name, key)
    });
    Ok(Some(SiteInput {
        vars_key,
        target,
        secret_keys: secret_keys.collect(),
        backends,
    }))
}
