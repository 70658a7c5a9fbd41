//! The requests and responses of `/v2/history`. That endpoint lists past changes, and performs the
//! atomic multi-key writes of `etcdctl apply` and `undo`.

use serde::{Deserialize, Serialize};

use oxetcd_base::api::Api;

pub use crate::byte_string::ByteString;
use crate::change_details::{EventStatus, Omissions, WatchedKey};
use crate::rollout::{ChangeOutcome, HookResult};

pub const HISTORY_PATH: &str = "/v2/history";

/// The header in which a client names the person who is making the request, for the change history.
/// The name is percent-encoded, and is not verified.
pub const CLAIM_HEADER: &str = "x-oxetcd-claim";

/// The maximum number of keys in one file for `etcdctl apply`.
pub const APPLY_KEYS_MAX: usize = 20_000;

/// The maximum total size of the full key paths and the values in one file for `etcdctl apply`.
pub const APPLY_BYTES_MAX: usize = 4 << 20;

/// The maximum total size of the full key paths and the values of a site.
pub const SITE_BYTES_MAX: usize = 16 << 20;

/// The refusal of a change of a [single key](WantedKeys::single_key) below cluster version 9.
pub const SINGLE_KEY_UNSUPPORTED: &str = "--wait, --undo-on-failure and -m need cluster version 9 for a single key, so nothing was changed: \
     upgrade all members, then run etcdctl cluster-version raise";

pub const MESSAGE_BYTES_MAX: usize = 4096;

/// The maximum length in bytes of the file name that `etcdctl apply` records with a change.
pub const FILE_BYTES_MAX: usize = 255;

/// The keys and values that should exist below a set of prefixes after `etcdctl apply`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct WantedKeys {
    #[serde(default)]
    pub api: Api,
    /// The key prefixes that the applied file manages, without a trailing slash. For example, `/s`
    /// covers the keys below `/s/`. Empty for a [single key](Self::single_key).
    pub prefixes: Vec<String>,
    /// The keys to write, each as its full name (including the prefix) and its value, in any order.
    pub keys: Vec<(String, ByteString)>,
    /// The name of the applied file, used to detect when two files manage the same prefix.
    #[serde(default)]
    pub file: String,
    /// The prefixes that hold hook definitions.
    ///
    /// Hosts run a definition only if its author was authenticated. An authenticated `apply`
    /// therefore rewrites any definition that has no such author, even if the value is unchanged.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hook_prefixes: Vec<String>,
}

/// The change of one key. `before` and `after` are both `None` if the response omits values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct KeyDiff {
    pub key: ByteString,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<ByteString>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<ByteString>,
    /// Whether the key had a TTL or a lease before the change.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_temporary: bool,
    /// Whether the key has a TTL or a lease after the change.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_temporary: bool,
    /// The file from which `etcdctl apply` last set this key, if it is not the file being applied
    /// now. Set only in a [`PlannedChange`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub other_file: Option<String>,
    /// Whether only those who may write the key see its values, because nobody has asked to record
    /// them. In a response, it is set only if the values are withheld for that reason.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_restricted: bool,
}

/// The changes that `etcdctl apply` would make, found by comparing the store with [`WantedKeys`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PlannedChange {
    /// The keys that differ, sorted.
    pub keys: Vec<KeyDiff>,
    /// A digest of the names and versions of all keys that were compared. A later `ApplyRequest`
    /// can include it, so that the request is refused if the keys have changed since.
    pub state: String,
    /// The store's index (v2) or revision (v3) when the keys were compared.
    pub index: u64,
    /// Whether any existing or desired key is below a prefix that is marked as secret. The history
    /// withholds the values of those keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_secret: bool,
    /// The prefixes that were removed from the file given to `etcdctl apply`, but still hold keys
    /// that an earlier version of the file wrote.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dropped_prefixes: Vec<String>,
    /// The keys that the change removes from a prefix which this file does not own yet, because
    /// another file or none was last applied there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub foreign_removals: Vec<ByteString>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ApplyRequest {
    pub wanted: WantedKeys,
    /// A digest of the keys as an earlier diff saw them ([`PlannedChange::state`]). If it is set
    /// and the keys have changed since, the request is refused.
    pub expect: Option<String>,
    #[serde(default)]
    pub message: String,
    /// Whether the leader automatically undoes this change if a rollout fails and no other change
    /// could be the cause.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub undo_on_failure: bool,
    /// Whether to mark the prefixes in `wanted` as secret, so that the history withholds their
    /// values from now on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub secret: bool,
    /// The ID of the last change that the job has seen. If it is set, and the keyspace has a later
    /// apply or undo, the request is refused.
    ///
    /// It is sent in the URL, not in the body.
    #[serde(skip)]
    pub after: Option<u64>,
    /// The host that tries the change before the other healthy hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first: Option<String>,
}

impl WantedKeys {
    /// The `file` of a single key whose writer waits for the hooks, which therefore act at once.
    pub const AWAITED: &str = "--wait";

    /// Returns the key of a change that has one key and no prefix, as `etcdctl set --wait` sends it.
    /// Such a change owns nothing, and leaves all other keys alone.
    pub fn single_key(&self) -> Option<&str> {
        match self.keys.as_slice() {
            [(key, _)] if self.prefixes.is_empty() => Some(key),
            _ => None,
        }
    }

    /// Lists the paths at or below which the change writes: its prefixes, or its single key.
    pub fn list_roots(&self) -> Vec<String> {
        match self.single_key() {
            Some(key) => vec![key.to_owned()],
            None => self.prefixes.clone(),
        }
    }
}

impl KeyDiff {
    /// Returns whether this diff rewrites a permanent key with its current value. `apply` does that
    /// to give a hook definition an authenticated author, without which hosts do not run it.
    pub fn is_rewrite(&self) -> bool {
        self.after.is_some()
            && self.before == self.after
            && !self.was_temporary
            && !self.is_temporary
    }
}

impl ApplyRequest {
    pub fn needs_version_6(&self) -> bool {
        self.undo_on_failure || self.secret
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UndoRequest {
    pub id: u64,
    /// Whether to allow the undo even if it removes every key below one of the prefixes that the
    /// change covers, or if the history lacks the values of some keys.
    #[serde(default)]
    pub force: bool,
    #[serde(default)]
    pub message: String,
}

/// The result of an apply or an undo.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedChange {
    /// The change's ID in the history, or `None` if nothing changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The store's v2 index or v3 revision once all of the change's writes were applied.
    pub index: u64,
    pub added: usize,
    pub changed: usize,
    pub removed: usize,
}

/// A history record, reduced to what the caller may read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HistoryEntry {
    pub id: u64,
    /// The time of the change, in RFC 3339 format.
    pub time: String,
    /// The identity of the change's author, as verified by a member.
    pub by: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claim: Option<String>,
    /// The kind of action. For a change of keys, it is `apply`, `undo`, `write`, `directory ttl` or
    /// `expire`. For an administrative action, it is the command, such as `user add`.
    pub action: String,
    /// The target of an administrative action, or the directory whose TTL was set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undoes: Option<u64>,
    /// The keyspace of the changed keys, or `None` for an administrative action.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api: Option<Api>,
    /// The v2 index or v3 revision of the store just after the change.
    pub index: u64,
    /// The index of the first write, if the change spans several v2 indices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_index: Option<u64>,
    /// The number of changed keys that match the query and that the caller may read.
    pub key_count: usize,
    pub keys: Vec<KeyDiff>,
    pub has_values: bool,
    /// Whether the history lacks some of the change's keys or values. If so, an undo needs `force`.
    pub is_partial: bool,
    /// The keys that an undo of this change cannot restore, or that this undo has not restored.
    #[serde(default, skip_serializing_if = "Omissions::is_empty")]
    pub not_restored: Omissions,
    /// Whether the change includes secret keys. If so, its values are omitted unless the query asks
    /// for secrets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_secret: bool,
    /// The result of applying this change on the hosts. Set only for recent changes whose keys a
    /// hook watches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<ChangeOutcome>,
    /// The faulty hosts, if the change has failed only there, and is in force on all other hosts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except_on: Vec<String>,
    /// The ID of the change that undid this change. Set only for recent changes whose keys a hook watches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undone_by: Option<u64>,
    /// The state hooks that have failed with this change. Set only if the query names its ID.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<HookResult>,
    /// The results of the event hooks, if a client has waited for them. Set only if the query
    /// names the change's ID or asks for values.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<EventStatus>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistoryQuery {
    /// The key whose changes to list, including changes of the keys below it.
    pub key: Option<String>,
    pub api: Option<Api>,
    pub id: Option<u64>,
    /// An exclusive upper bound on record IDs, for paging.
    pub before: Option<u64>,
    pub max_index: Option<u64>,
    pub limit: Option<usize>,
    /// Whether to return every changed key with its values. Otherwise, each record lists only its first few key names.
    pub values: bool,
    /// Whether to include values even for changes that involve secret keys.
    pub secrets: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HistoryPage {
    /// The records, newest first.
    pub changes: Vec<HistoryEntry>,
    /// Whether older records also match the query.
    pub more: bool,
    /// Whether a change that is newer than the listed ones may have written the queried key. Its
    /// record had too many keys to list them all, or has been evicted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_omit_newer: bool,
    /// The prefixes whose changes the history records. A prefix is listed if the caller may read
    /// it, or if it contains the queried key.
    pub tracked: Vec<TrackedPrefix>,
    /// The keys outside those prefixes whose changes the history records, as far as the caller may read them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tracked_keys: Vec<TrackedKey>,
    /// The keys whose changes the history records because state hooks watch them. If the query names
    /// a key, only those that include it are listed, and otherwise those that the caller may read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub watched: Vec<WatchedKey>,
    /// The prefixes that an administrator has excluded from `watched`, selected in the same way.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub excluded: Vec<TrackedPrefix>,
    /// The caller's identity, in the format of [`HistoryEntry::by`].
    pub caller: String,
    /// Whether the queried key is secret. Absent unless the query names a keyspace and a key that
    /// the caller may read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is_secret: Option<bool>,
    /// The secret keys and prefixes at or below the queried key, as far as the caller may read them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secret_below: Vec<String>,
}

/// A key whose values the history is to withhold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretKey {
    #[serde(default)]
    pub api: Api,
    pub key: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrackedPrefix {
    #[serde(default)]
    pub api: Api,
    pub prefix: String,
}

/// A key that the history tracks by itself, because it was applied without a prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrackedKey {
    pub api: Api,
    pub key: String,
}

/// The reason why a request such as an apply or an undo was refused. A refused request changes no
/// keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "camelCase")]
pub enum ChangeRefusal {
    #[error("apply, undo and the history need cluster version 5")]
    Unsupported,
    #[error("hooks from keys need cluster version 6")]
    NoProofs,
    /// A request for hook definitions was refused, because a connection to a member or between
    /// members lacks verified TLS. Holds a description of that connection.
    #[error("hooks from keys need a verified connection, but {0}")]
    Unverified(String),
    #[error(
        "permission denied: the caller's role must read, and for a change also write, all keys below {0}"
    )]
    Denied(String),
    #[error("permission denied: the caller's role must both read and write {0}")]
    KeyDenied(String),
    #[error("permission denied: the caller's role must read and write all keys of change {0}")]
    UndoDenied(u64),
    #[error("{0}")]
    Invalid(String),
    #[error("{key}: {reason}")]
    InvalidKey { key: String, reason: String },
    #[error("a key has changed since the diff was made, so nothing was applied: try again")]
    Outdated,
    #[error("the history has no change {0} that the caller may read: etcdctl history lists them")]
    Unknown(u64),
    /// `count` keys were modified after change `id`. `keys` lists the first few.
    #[error(
        "cannot undo change {id}, because keys have changed since: {}; undo the later changes first",
        list_first(.keys, .count)
    )]
    ChangedSince {
        id: u64,
        keys: Vec<String>,
        count: usize,
    },
    #[error("the undo would remove all keys below {0}: use --force if that is intended")]
    WouldEmpty(String),
    #[error("the cluster refuses writes: {0}")]
    NoSpace(String),
    #[error("other requests have interfered, so nothing was changed: try again")]
    Contended,
}

/// The HTTP response body for a refused request.
#[derive(Serialize, Deserialize)]
pub struct RefusedChange {
    pub message: String,
    pub refusal: ChangeRefusal,
}

fn list_first(keys: &[String], count: &usize) -> String {
    match count.saturating_sub(keys.len()) {
        0 => keys.join(", "),
        more => format!("{} and {more} more", keys.join(", ")),
    }
}

impl ChangeRefusal {
    /// Returns whether the caller lacks a permission.
    pub fn is_denial(&self) -> bool {
        matches!(
            self,
            Self::Denied(_) | Self::KeyDenied(_) | Self::UndoDenied(_)
        )
    }
}

impl HistoryQuery {
    pub fn last_change_of(api: Api, key: &str) -> Self {
        Self {
            key: Some(key.to_owned()),
            api: Some(api),
            limit: Some(1),
            ..Self::default()
        }
    }

    pub fn encode(&self) -> String {
        let number = |number: Option<u64>| number.map(|number| number.to_string());
        let pairs = [
            ("key", self.key.clone()),
            ("api", self.api.map(|api| api.name().to_owned())),
            ("id", number(self.id)),
            ("before", number(self.before)),
            ("maxIndex", number(self.max_index)),
            ("limit", self.limit.map(|limit| limit.to_string())),
            ("values", Some(self.values.to_string())),
            ("secrets", self.secrets.then(|| true.to_string())),
        ];

        let given = (pairs.into_iter()).filter_map(|(name, value)| Some((name, value?)));
        form_urlencoded::Serializer::new(String::new())
            .extend_pairs(given)
            .finish()
    }

    pub fn parse(text: &str) -> Result<Self, ChangeRefusal> {
        let mut query = Self::default();
        for (name, value) in form_urlencoded::parse(text.as_bytes()) {
            query.set(&name, &value).ok_or_else(|| {
                ChangeRefusal::Invalid(format!("unknown or invalid parameter {name}={value}"))
            })?;
        }
        Ok(query)
    }

    fn set(&mut self, name: &str, value: &str) -> Option<()> {
        match name {
            "key" => self.key = Some(value.to_owned()),
            "api" => self.api = Some(Api::from_name(value)?),
            "id" => self.id = Some(value.parse().ok()?),
            "before" => self.before = Some(value.parse().ok()?),
            "maxIndex" => self.max_index = Some(value.parse().ok()?),
            "limit" => self.limit = Some(value.parse().ok()?),
            "values" => self.values = value.parse().ok()?,
            "secrets" => self.secrets = value.parse().ok()?,
            _ => return None,
        }
        Some(())
    }
}
