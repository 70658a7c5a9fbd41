//! The v3 keys and leases of an export.
//!
//! A key or a value is text if it is UTF-8, and otherwise `{"base64":"..."}`. Lease ids are hexadecimal text, since many
//! readers of JSON round 64-bit numbers.

pub(super) mod export;
pub(super) mod import;
pub(super) mod order;
mod put;
mod renewals;

use std::collections::BTreeSet;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clap::{Arg, ArgMatches};
use jiff::Timestamp;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use oxetcd_base::util::escape::quote_go;
use oxetcd_lifecycle::backup::Backup;

use self::order::Order;
use crate::frame::args;
use crate::frame::notation::{format_lease, parse_lease};

/// The number of concurrent requests about leases.
const LEASE_CALLS_MAX: usize = 32;

/// Keys at one revision, and leases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Keyspace {
    pub(crate) revision: i64,
    /// The time from which the TTLs count.
    pub(crate) exported: Timestamp,
    pub(crate) leases: Vec<Lease>,
    pub(crate) keys: Vec<Key>,
}

/// A lease, with its times in seconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Lease {
    pub(crate) id: LeaseId,
    pub(crate) granted_ttl: u64,
    /// The remaining time; 0 if the lease ended during the export.
    pub(crate) ttl: u64,
}

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Key {
    pub(crate) key: Data,
    pub(crate) value: Data,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lease: Option<LeaseId>,
}

/// The id of a lease; never 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LeaseId(pub(crate) i64);

/// Any bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Data(pub(crate) Bytes);

/// The notation of [`Data`] that is not UTF-8.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Binary {
    base64: String,
}

/// The keyspaces that `--api` selects.
#[derive(Clone, Copy)]
pub(super) struct Apis {
    pub(super) v2: bool,
    pub(super) v3: bool,
}

impl Apis {
    pub(super) fn flag() -> Arg {
        args::option(
            "api",
            "API",
            "Copy only the keys of this API (default: both).",
        )
        .value_parser(["v2", "v3"])
    }

    pub(super) fn read(matches: &ArgMatches) -> Self {
        let only = args::text(matches, "api");
        Self {
            v2: only != Some("v3"),
            v3: only != Some("v2"),
        }
    }
}

impl Keyspace {
    /// Returns the content of a backup that was made at `exported`, and its order; none if it never used the v3 API.
    pub(super) fn from_backup(
        backup: &Backup,
        exported: Timestamp,
    ) -> Option<(Self, Option<Order>)> {
        let leases = backup.leases().map(|(id, granted_ttl, left)| Lease {
            id: LeaseId(id),
            granted_ttl,
            ttl: left.as_secs(),
        });
        let keys = backup.v3_keys();
        let keyspace = Self {
            revision: backup.v3_summary()?.revision,
            exported,
            leases: leases.collect(),
            keys: keys
                .iter()
                .map(|kv| Key::new(kv.key.clone(), kv.value.clone(), kv.lease))
                .collect(),
        };
        let created = keys
            .iter()
            .map(|kv| (&kv.key, kv.lease, kv.create_revision));
        Some((keyspace, Order::of(created)))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.leases.is_empty()
    }

    /// Returns the leases that keys name.
    fn attached_leases(&self) -> BTreeSet<LeaseId> {
        self.keys.iter().filter_map(|key| key.lease).collect()
    }

    /// Keeps the keys that a `--prefix` selects, and their leases.
    pub(super) fn retain(&mut self, prefix: &str) {
        let Some(directory) = to_directory(prefix) else {
            return;
        };
        self.keys
            .retain(|Key { key, .. }| key.0 == prefix || key.0.starts_with(&directory));
        let attached = self.attached_leases();
        self.leases.retain(|lease| attached.contains(&lease.id));
    }

    /// Checks what the syntax does not.
    ///
    /// # Errors
    ///
    /// A key is empty, or names a lease that is not listed.
    pub(super) fn check(&self) -> Result<(), String> {
        let listed: BTreeSet<LeaseId> = self.leases.iter().map(|lease| lease.id).collect();
        for Key { key, lease, .. } in &self.keys {
            if key.0.is_empty() {
                return Err(String::from("a v3 key is empty"));
            }
            if let Some(LeaseId(id)) = lease.filter(|id| !listed.contains(id)) {
                let (key, id) = (quote_go(&key.0), format_lease(id));
                return Err(format!(
                    "the v3 key {key} has the lease {id}, which the file does not list"
                ));
            }
        }
        Ok(())
    }
}

/// Returns the beginning of the keys below a `--prefix`, which is a whole name as in the tree; none for the root.
fn to_directory(prefix: &str) -> Option<Bytes> {
    let name = prefix.trim_end_matches('/');
    (!name.is_empty()).then(|| format!("{name}/").into())
}

impl Key {
    /// Creates a key; the lease 0 is none.
    pub(crate) fn new(key: Bytes, value: Bytes, lease: i64) -> Self {
        Self {
            key: Data(key),
            value: Data(value),
            lease: (lease != 0).then_some(LeaseId(lease)),
        }
    }
}

impl Serialize for LeaseId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        format_lease(self.0).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for LeaseId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match parse_lease(&String::deserialize(deserializer)?) {
            Ok(0) => Err(D::Error::custom("the id of a lease must not be 0")),
            id => id.map(Self).map_err(D::Error::custom),
        }
    }
}

impl From<String> for Data {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

impl Serialize for Data {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if let Ok(text) = str::from_utf8(&self.0) {
            return text.serialize(serializer);
        }
        let base64 = STANDARD.encode(&self.0);
        Binary { base64 }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Data {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(DataVisitor)
    }
}

/// The parser of [`Data`]. An untagged enum would first buffer a wrong value whole, in many times its size.
struct DataVisitor;

impl<'de> Visitor<'de> for DataVisitor {
    type Value = Data;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a string, or an object with the field base64")
    }

    fn visit_str<E>(self, text: &str) -> Result<Data, E> {
        Ok(text.to_owned().into())
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Data, A::Error> {
        let Binary { base64 } = Binary::deserialize(MapAccessDeserializer::new(map))?;
        let bytes = STANDARD
            .decode(base64)
            .map_err(|error| A::Error::custom(format!("invalid base64: {error}")))?;
        Ok(Data(bytes.into()))
    }
}
