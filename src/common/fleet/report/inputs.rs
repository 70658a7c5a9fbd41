//! The template settings that a host reports for each hook. They let `etcdctl diff` and `apply`
//! check a change against a hook's templates without access to the hook's file.

use serde::{Deserialize, Serialize};

use oxetcd_base::api::Api;

use crate::rollout::KeyScope;

/// The API endpoint that lists the fleet's hooks with templates, as [`RenderingHook`]s.
pub const RENDERING_HOOKS_PATH: &str = "/v2/fleet/rendering-hooks";

/// The API endpoint that lists the hooks whose settings did not fit into a report, as [`UncheckedHook`]s.
pub const UNCHECKED_HOOKS_PATH: &str = "/v2/fleet/unchecked-hooks";

/// The settings that determine how a hook renders its templates. They include neither key values nor commands.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TemplateInputs {
    pub api: Api,
    pub keys: Vec<String>,
    pub is_recursive: bool,
    /// The keys that hold template variables, with `${host}` left unexpanded.
    pub vars: Vec<String>,
    pub is_strict: bool,
    /// The templates that are stored in keys. Templates in local files are not reported.
    pub templates: Vec<StoredTemplate>,
    /// Whether the hook sets environment variables, which a template may read.
    pub has_environment: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub copies: Vec<CopySource>,
}

/// The key of a `copy`, or the prefix of a `copy-dir`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CopySource {
    pub key: String,
    pub is_directory: bool,
}

impl CopySource {
    /// Returns whether the value of `key` is copied to a file.
    pub fn has_key(&self, key: &str) -> bool {
        if !self.is_directory {
            return key == self.key;
        }
        let rest = key.strip_prefix(self.key.trim_end_matches('/'));
        rest.is_some_and(|rest| rest.starts_with('/'))
    }
}

/// A template whose text is stored in a key, as configured with `source-key`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoredTemplate {
    pub key: String,
    pub is_ansible: bool,
}

/// A hook with templates, and a group of hosts that all render it from the same inputs.
#[derive(Debug, Serialize, Deserialize)]
pub struct RenderingHook {
    pub name: String,
    pub inputs: TemplateInputs,
    pub hosts: Vec<RenderingHost>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct RenderingHost {
    pub name: String,
    pub address: Option<String>,
    /// The warnings from the last time that this host rendered the hook's templates.
    pub warnings: Vec<String>,
    /// Whether the host is about to report the warnings of a new version of the hook.
    #[serde(
        default,
        rename = "warningsPending",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub is_pending: bool,
}

/// A hook against which a change cannot be checked, because its host's report is incomplete.
#[derive(Debug, Serialize, Deserialize)]
pub struct UncheckedHook {
    pub host: String,
    pub hook: String,
    /// The keys that the hook watches, or `None` if even those are not known.
    pub scope: Option<KeyScope>,
}
