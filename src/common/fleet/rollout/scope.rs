//! Decides which key changes concern a hook.

use serde::{Deserialize, Serialize};

use oxetcd_base::api::Api;

/// The keys that a hook watches.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyScope {
    pub api: Api,
    /// The watched keys. If the hook uses a rollout, the first key identifies that rollout.
    pub keys: Vec<String>,
    pub recursive: bool,
}

/// A hook's question whether it may skip its `wait`, because a whole change has written its keys:
/// an apply, an undo, or a single key whose writer waits.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WholeChangeQuery {
    pub scope: KeyScope,
    /// The index up to which the hook needs no answer.
    pub after: u64,
    /// The index up to which the hook has received the changes.
    pub until: u64,
}

impl KeyScope {
    /// Returns the scope of `key` alone.
    pub fn of_key(api: Api, key: &str) -> Self {
        Self {
            api,
            keys: vec![key.to_owned()],
            recursive: false,
        }
    }

    /// Returns the scope of all keys at or below `prefixes`.
    pub fn below(api: Api, prefixes: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            api,
            keys: prefixes.into_iter().map(Into::into).collect(),
            recursive: true,
        }
    }

    /// Returns whether a change to `key` in the keyspace `api` triggers the hook.
    pub fn watches(&self, api: Api, key: &str) -> bool {
        let covers = |watched: &String| api.watches(watched, self.recursive, key);
        self.api == api && self.keys.iter().any(covers)
    }

    /// Returns whether the hook watches any key at or below `prefix`.
    pub fn overlaps(&self, api: Api, prefix: &str) -> bool {
        let directory = format!("{}/", prefix.trim_end_matches('/'));
        let has_key_below =
            self.api == api && self.keys.iter().any(|key| key.starts_with(&directory));
        has_key_below || self.watches(api, prefix)
    }
}
