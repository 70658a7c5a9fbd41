//! What the history holds beside the keys of a change: why it records them, what an undo leaves out,
//! and how event hooks have ended.

use serde::{Deserialize, Serialize};

use oxetcd_base::api::Api;

use crate::byte_string::ByteString;

/// The maximum number of keys that the history records for the state hooks that watch them.
pub const WATCHED_KEYS_MAX: usize = 4096;

/// The maximum length of a watched key.
pub const WATCHED_KEY_BYTES_MAX: usize = 1024;

/// The maximum number of keys that [`Omissions`] names.
const OMISSIONS_MAX: usize = 100;

/// The length to which the name of an omitted key is cut. A v3 key can be as long as a whole request.
const OMITTED_KEY_BYTES_MAX: usize = 1024;

/// A key that a state hook watches.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WatchedKey {
    pub api: Api,
    pub key: String,
    /// Whether the hook also watches the keys below.
    pub recursive: bool,
}

/// The keys and directories that a change has altered, and that its undo does not restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Omissions {
    pub keys: Vec<Omission>,
    /// The number of further ones, which are not named.
    pub more: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Omission {
    pub key: ByteString,
    pub cause: OmissionCause,
}

/// The reason why an undo does not restore a key. The store encodes it by its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OmissionCause {
    /// The history lacks the value, because that was too large, or an administrator has excluded the key.
    ValueNotKept,
    /// The change has removed the key, and a later write has created it again.
    WrittenAgain,
    /// The key had a TTL or a lease.
    Expiring,
    EmptyDirectory,
}

/// The result of one host's event hook for a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventStatus {
    pub host: String,
    pub hook: String,
    pub result: EventEnd,
    /// The exit status or timeout of a failed command, such as `exit 1`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub failure: String,
}

/// How an event hook has ended while a client waited. The store encodes it by its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EventEnd {
    /// The hook was still running, stopped or silent.
    NoResult,
    Succeeded,
    Failed,
}

impl Omissions {
    pub fn is_empty(&self) -> bool {
        self.count() == 0
    }

    pub fn count(&self) -> usize {
        self.keys.len().saturating_add(self.more)
    }

    /// Adds `keys`. If not all can be named, the lost values come first.
    pub fn extend(&mut self, keys: impl IntoIterator<Item = ByteString>, cause: OmissionCause) {
        let position = self.keys.partition_point(|named| named.cause <= cause);
        let mut keys = keys.into_iter();

        let named = keys.by_ref().take(OMISSIONS_MAX).map(|mut key| {
            key.0.truncate(OMITTED_KEY_BYTES_MAX);
            Omission { key, cause }
        });
        self.keys.splice(position..position, named);

        let unnamed = keys.count() + self.keys.len().saturating_sub(OMISSIONS_MAX);
        self.more = self.more.saturating_add(unnamed);
        self.keys.truncate(OMISSIONS_MAX);
    }
}

impl OmissionCause {
    pub const ALL: [Self; 4] = [
        Self::ValueNotKept,
        Self::WrittenAgain,
        Self::Expiring,
        Self::EmptyDirectory,
    ];
}

impl EventEnd {
    pub const ALL: [Self; 3] = [Self::NoResult, Self::Succeeded, Self::Failed];
}
