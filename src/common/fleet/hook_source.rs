//! The state that a host reports about its `hooks-from` setting, which loads hook definitions from keys in the cluster.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use oxetcd_base::access::site_layout;
use oxetcd_base::api::Api;

/// The name of the loader that reads hook definitions from keys. Host reports and change outcomes
/// list the loader under this name, as if it were a hook.
pub const SOURCE_NAME: &str = "hooks-from";

/// The version of the hook settings that this release knows. Raise it in a release that adds one.
pub const HOOK_SCHEMA: u32 = 6;

/// A host's report on loading hooks from cluster keys (the `hooks-from` setting).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HookSource {
    pub api: Api,
    /// The key prefixes from which the host loads hooks, without a trailing slash.
    pub prefixes: Vec<String>,
    /// The store index up to which the host has loaded changes to its hook definitions.
    pub index: u64,
    /// The reason why the host cannot load further changes to its hook definitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rejected: Vec<RejectedHook>,
    /// The [`HOOK_SCHEMA`] of the hook service.
    pub schema: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site: Option<SiteSource>,
}

/// A host's report on loading the hooks of its site. [`HookSource::rejected`] also lists the
/// rejected hooks of the site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SiteSource {
    pub name: String,
    /// The v2 index up to which the host has loaded the site's assignments and hooks.
    pub index: u64,
    /// The reason why the host cannot load further changes of the site.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
    /// The diff of the files that the host last refused to overwrite. It may contain secrets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused_diff: Option<String>,
    /// The unit that each service left running when the host last retired it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub running_units: BTreeMap<String, String>,
    /// The services in `running_units` whose unit was stopped and disabled before they started it.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub started_by: BTreeSet<String>,
}

/// A key whose current value is a hook definition that a host refuses to run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejectedHook {
    pub key: String,
    /// The index or revision of the key's last write.
    pub index: u64,
    pub kind: Rejection,
    /// The reason for the rejection, without the key's name. For a hook that is overridden by a
    /// local hook of the same name, the field holds the local hook's path instead.
    pub reason: String,
}

/// The reason why a host does not load a hook that is defined in a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Rejection {
    Invalid,
    /// Another key has a hook of the same name.
    Duplicate,
    /// The host has a local hook of the same name.
    Shadowed,
    /// The key is not trusted, for example because its author is not verified. Unknown reasons from
    /// newer releases also deserialize to this variant.
    #[serde(other)]
    Refused,
}

impl HookSource {
    /// Removes the site and its rejected hooks. Returns the site's name, and its status as a source
    /// of its own.
    pub fn split_off_site(&mut self) -> Option<(String, Self)> {
        let site = self.site.take()?;
        let is_of_site = |hook: &RejectedHook| {
            site_layout::parse_hook_key(&hook.key).is_some_and(|(name, _)| name == site.name)
        };
        let (rejected, others) = std::mem::take(&mut self.rejected)
            .into_iter()
            .partition(is_of_site);
        self.rejected = others;

        let source = Self {
            api: Api::V2,
            prefixes: vec![
                site_layout::hooks_prefix(&site.name),
                site_layout::inventory_prefix(&site.name),
            ],
            index: site.index,
            fault: site.fault,
            rejected,
            schema: self.schema,
            site: None,
        };
        Some((site.name, source))
    }
}

impl RejectedHook {
    /// Formats the kind of rejection and its reason, as in `invalid hook: line 3: unknown key`.
    pub fn explain(&self) -> String {
        let verdict = match self.kind {
            Rejection::Invalid => "invalid hook",
            Rejection::Duplicate => "duplicate hook",
            Rejection::Shadowed => "shadowed by a local hook",
            Rejection::Refused => "refused",
        };
        let remedy = match self.kind {
            Rejection::Shadowed => {
                "; remove that file, and take the hook out of the host's cloud-config, which would write it again"
            }
            Rejection::Invalid | Rejection::Duplicate | Rejection::Refused => "",
        };
        format!("{verdict}: {}{remedy}", self.reason)
    }
}

/// Returns the name of the hook stored at `key`: the last path segment, without a YAML extension.
pub fn to_hook_name(key: &str) -> &str {
    let file = key.rsplit_once('/').map_or(key, |(_, file)| file);

    file.strip_suffix(".yaml")
        .or_else(|| file.strip_suffix(".yml"))
        .unwrap_or(file)
}
