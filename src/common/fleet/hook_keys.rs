//! The requests and responses about hooks that are stored in keys.

use serde::{Deserialize, Serialize};

use oxetcd_base::api::Api;

use super::history::ByteString;
pub use super::hook_source::{HookSource, RejectedHook, Rejection, SOURCE_NAME, to_hook_name};
use super::rollout::order::OrderedHook;

/// The HTTP endpoint from which a host fetches the keys that define its hooks ([`HookKeys`]).
pub const HOOK_KEYS_PATH: &str = "/v2/history/hooks";

/// The endpoint that lists the key prefixes from which hosts load hooks, as [`HookGroup`]s.
pub const HOOK_GROUPS_PATH: &str = "/v2/fleet/hook-prefixes";

/// The key prefixes from which a host loads hook definitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HookPrefixes {
    pub api: Api,
    /// The prefixes, without a final slash.
    pub prefixes: Vec<String>,
}

/// A consistent snapshot of the keys below the requested [`HookPrefixes`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HookKeys {
    /// The v2 index or v3 revision at which the keys were read.
    pub index: u64,
    /// The keys that hold hook definitions, sorted by name.
    pub keys: Vec<HookKey>,
}

impl HookKeys {
    pub fn has_hook(&self, name: &str) -> bool {
        self.keys.iter().any(|hook| to_hook_name(&hook.key) == name)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HookKey {
    pub key: String,
    pub value: ByteString,
    /// The index or revision of the key's last write.
    pub modified: u64,
    /// The reason why hosts must not run this hook, or `None` if it is trusted. The JSON field is
    /// required, so that a missing field is not mistaken for `None`.
    #[serde(deserialize_with = "Option::deserialize")]
    pub distrust: Option<Distrust>,
    /// Whether the key is marked as secret, so that no error may quote its value.
    #[serde(
        default,
        rename = "isSecret",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub is_secret: bool,
}

/// The reason why hosts do not trust a hook definition that is stored in a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
pub enum Distrust {
    #[error("it has a TTL or a lease; write it with etcdctl apply")]
    Temporary,
    #[error(
        "it was not written under access control; enable that, review the hook, and write it again with etcdctl apply"
    )]
    NoAccessControl,
    #[error("its author is unknown; review the hook, and write it with etcdctl apply")]
    Untracked,
    #[error(
        "a site's client may have written it; review the hook, write it again with etcdctl apply, and revoke that client's grant"
    )]
    Client,
    #[error(
        "nothing proves that an authenticated caller wrote it while access control was on; review the hook, and write it \
         again with etcdctl apply"
    )]
    #[serde(other)]
    Unproven,
}

/// A key prefix below which hook definitions are stored, with the hosts that load their hooks from
/// it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HookGroup {
    pub api: Api,
    pub prefix: String,
    pub hosts: Vec<GroupHost>,
    /// Whether hosts would trust the hook definitions that the caller writes. This requires an
    /// authenticated caller, and enabled access control.
    pub trusts_caller: bool,
    /// Whether callers without credentials may write below the prefix.
    pub is_open_to_guests: bool,
    /// The worker roles that may write below the prefix. Empty unless the caller is root.
    pub worker_roles: Vec<String>,
    /// The roles of sites' clients that may write below the prefix. Empty unless the caller is root.
    #[serde(default)]
    pub client_roles: Vec<String>,
    /// The state hooks of the whole fleet, which a hook's `after` can name.
    #[serde(default)]
    pub fleet_hooks: Vec<OrderedHook>,
    /// The cluster version.
    #[serde(default)]
    pub cluster_version: Option<u32>,
}

/// A host that loads hooks from the key prefix of a [`HookGroup`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupHost {
    pub name: String,
    pub address: Option<String>,
    /// Whether the host has authenticated under its name, and is allowed to read the prefix that it
    /// loads hooks from.
    ///
    /// Reports from untrusted hosts must not block a change, because anyone could forge them.
    pub is_trusted: bool,
    /// The reason why the host currently cannot load updated hook definitions, if any.
    pub fault: Option<String>,
    /// The names of the hook files on the host's disk. Each overrides a hook of the same name that is stored in a key.
    pub local_hooks: Vec<String>,
    /// The keys that store the definitions of this host's hooks. Only keys below the prefix of the
    /// enclosing `HookGroup` are listed.
    pub hook_keys: Vec<String>,
    /// The host's warnings about the files of removed hooks. Empty for an anonymous caller.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leftovers: Vec<String>,
    /// The names by which a hook's `services` can refer to this host's announcers.
    #[serde(default)]
    pub service_names: Option<Vec<String>>,
    /// The requested rights that the host lacks. `None` for an anonymous caller, and for too many
    /// rights.
    #[serde(default)]
    pub denied: Option<Vec<HostRight>>,
    /// The host's [`HookSource::schema`].
    #[serde(default)]
    pub schema: u32,
}

/// A right that a hook needs on its hosts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HostRight {
    pub usage: KeyUse,
    pub api: Api,
    /// The key, in which `${host}` stands for the name of each host.
    pub key: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum KeyUse {
    /// Reading the key, or keys below it.
    Watch,
    Read,
    Write,
}

impl HookGroup {
    /// Returns whether the group's hosts load `key` as a hook definition.
    pub fn has_key(&self, key: &str) -> bool {
        is_hook_key(self.api, &self.prefix, key)
    }
}

impl HostRight {
    /// The maximum number of rights in one request.
    pub const PER_REQUEST: usize = 32;

    pub fn new(usage: KeyUse, api: Api, key: &str) -> Self {
        Self {
            usage,
            api,
            key: key.to_owned(),
        }
    }

    /// Encodes rights as a query string, such as `watch=/a&read=v3:/b`.
    pub fn encode_all(rights: &[Self]) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        for right in rights {
            let name = match right.usage {
                KeyUse::Watch => "watch",
                KeyUse::Read => "read",
                KeyUse::Write => "write",
            };
            query.append_pair(name, &right.api.label(&right.key));
        }
        query.finish()
    }

    /// Parses a query string, and ignores its other parameters. Returns `None` for too many rights.
    pub fn parse_all(query: &str) -> Option<Vec<Self>> {
        let mut rights = Vec::new();
        for (name, label) in form_urlencoded::parse(query.as_bytes()) {
            let usage = match &*name {
                "watch" => KeyUse::Watch,
                "read" => KeyUse::Read,
                "write" => KeyUse::Write,
                _ => continue,
            };
            rights.push(match label.strip_prefix("v3:") {
                Some(key) => Self::new(usage, Api::V3, key),
                None => Self::new(usage, Api::V2, &label),
            });
        }

        if rights.len() > Self::PER_REQUEST {
            return None;
        }
        Some(rights)
    }
}

impl HookPrefixes {
    /// Encodes the API and the prefixes as a URL query string.
    pub fn encode(&self) -> String {
        form_urlencoded::Serializer::new(String::new())
            .append_pair("api", self.api.name())
            .extend_pairs(self.prefixes.iter().map(|prefix| ("prefix", prefix)))
            .finish()
    }

    /// Parses a query string. Returns `None` if the `prefix` parameter is missing, or if a
    /// parameter is unknown or invalid.
    pub fn parse(text: &str) -> Option<Self> {
        let mut query = Self::default();

        for (name, value) in form_urlencoded::parse(text.as_bytes()) {
            match &*name {
                "api" => query.api = Api::from_name(&value)?,
                "prefix" => query.prefixes.push(value.trim_end_matches('/').to_owned()),
                _ => return None,
            }
        }

        if query.prefixes.is_empty() {
            return None;
        }
        Some(query)
    }
}

/// Returns whether `key` is a hook definition for hosts that load hooks from `prefix`. Hidden v2
/// keys are never hook definitions. `prefix` must not end in a slash.
pub fn is_hook_key(api: Api, prefix: &str, key: &str) -> bool {
    key != prefix && api.watches(prefix, true, key)
}

/// Keeps only the line number of a parse error, because the rest of the message may quote secret parts of the hook.
pub fn hide_details(error: &str) -> String {
    let hidden = "the reason is hidden, since it may quote a value";
    match error.split_once(':') {
        Some((line, _)) if line.starts_with("line ") => format!("{line}: {hidden}"),
        Some(_) | None => hidden.to_owned(),
    }
}
