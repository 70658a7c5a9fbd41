//! The buckets of etcd's database.
//!
//! | bucket | key | value |
//! |---|---|---|
//! | `key` | a revision; then `t` for a deletion | the version of a key, `mvccpb.KeyValue` |
//! | `lease` | the id | `leasepb.Lease` |
//! | `alarm` | `etcdserverpb.AlarmMember` | empty |
//! | `meta`, `cluster`, `auth` | the name of a field | its value |
//! | `authUsers`, `authRoles` | the name | `authpb.User`, `authpb.Role` |
//!
//! A revision is 8 bytes, `_`, and 8 bytes for the place in its transaction, both big-endian.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Seek};
use std::ops::Range;

use bytes::Bytes;
use prost::Message;

use super::access::Access;
use super::bolt::{Bolt, Bucket, Entry};
use super::{Database, Error, KeyValue, Origin};

/// All buckets. Another one may hold data that must not be dropped silently.
const KNOWN: [&str; 10] = [
    "alarm",
    "auth",
    "authRoles",
    "authUsers",
    "cluster",
    "key",
    "lease",
    "members",
    "members_removed",
    "meta",
];

/// The cluster versions whose databases have this layout.
const VERSIONS: [&str; 6] = ["3.0", "3.1", "3.2", "3.3", "3.4", "3.5"];

/// The highest revision, and the highest version of a key, from which a store can continue.
const REVISION_MAX: i64 = 4_000_000_000_000_000_000;

/// etcd's limit of a lease's TTL, in seconds.
const TTL_MAX: i64 = 9_000_000_000;

/// A database with its buckets, by name.
pub(super) struct Buckets<R> {
    bolt: Bolt<R>,
    buckets: BTreeMap<&'static str, Bucket>,
    /// The first bucket that is not among [`KNOWN`].
    unknown: Option<Vec<u8>>,
}

/// A lease (`leasepb.Lease`), without the remaining time of its last checkpoint.
#[derive(Message)]
struct Lease {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "2")]
    ttl: i64,
}

/// An active alarm (`etcdserverpb.AlarmMember`).
#[derive(Message)]
struct Alarm {
    #[prost(uint64, tag = "1")]
    member: u64,
    #[prost(int32, tag = "2")]
    kind: i32,
}

impl<R: Read + Seek> Buckets<R> {
    pub(super) fn open(mut bolt: Bolt<R>) -> Result<Self, Error> {
        let (mut buckets, mut unknown) = (BTreeMap::new(), None);
        let mut cursor = bolt.walk(&bolt.root())?;
        while let Some(entry) = bolt.next(&mut cursor)? {
            match KNOWN.iter().find(|name| name.as_bytes() == entry.key) {
                Some(name) => drop(buckets.insert(*name, bolt.open_bucket(&entry)?)),
                None => unknown = unknown.or(Some(entry.key)),
            }
        }
        if !buckets.contains_key("key") {
            return Err(Error::Unsupported(String::from("no bucket \"key\"")));
        }
        Ok(Self {
            bolt,
            buckets,
            unknown,
        })
    }

    pub(super) fn has_keys(mut self) -> Result<bool, Error> {
        let mut cursor = self.bolt.walk(&self.buckets["key"])?;
        Ok(self.bolt.next(&mut cursor)?.is_some())
    }

    pub(super) fn read(mut self) -> Result<Database, Error> {
        let version = self.read_version("cluster", "clusterVersion")?;
        // Its writer is 3.6 or later, which may be ahead of its cluster.
        self.read_version("meta", "storageVersion")?;
        if let Some(name) = &self.unknown {
            let name = to_excerpt(name);
            return Err(Error::Unsupported(format!("the bucket {name:?}")));
        }
        let leases = self.read_leases()?;
        let (changed, mut keys, mut deleted) = self.read_keys()?;
        let mut compacted = -1;
        for field in ["scheduledCompactRev", "finishedCompactRev"] {
            if let Some(place) = self.find("meta", field)? {
                let at = decode_revision(&self.bolt.read(place.clone())?, place.start)?;
                compacted = compacted.max(at);
            }
        }
        // A compaction may have removed the last revisions, if they were deletions.
        let revision = changed.max(compacted);
        if revision > changed {
            deleted.clear();
        }
        let mut orphans = Vec::new();
        for key in &mut keys {
            if key.lease != 0 && !leases.contains_key(&key.lease) {
                key.lease = 0;
                orphans.push(key.key.to_vec());
            }
        }
        let mut alarms = BTreeSet::new();
        self.visit("alarm", |_, entry| {
            let alarm = Alarm::decode(&entry.key[..]);
            alarms.extend(alarm.map(|alarm| (alarm.kind, alarm.member)));
            Ok(())
        })?;
        let switch = self.read_field("auth", "authEnabled")?;
        let access = Access {
            is_enabled: switch.is_some_and(|switch| switch != [0]),
            revision: self.read_number("auth", "authRevision")?.max(1),
            users: self.read_records("authUsers")?,
            roles: self.read_records("authRoles")?,
        };
        Ok(Database {
            applied: self.read_number("meta", "consistent_index")?,
            revision,
            compacted,
            keys,
            deleted,
            leases,
            origin: Origin {
                version,
                access,
                alarms,
                orphans,
            },
        })
    }

    /// Returns the major and minor version in a field, unless it is not supported.
    fn read_version(&mut self, bucket: &str, field: &str) -> Result<Option<String>, Error> {
        let text = self.read_field(bucket, field)?;
        let Some(text) = text.filter(|text| !text.is_empty()) else {
            return Ok(None);
        };
        let text = to_excerpt(&text);
        match text.rsplit_once('.') {
            Some((version, _)) if VERSIONS.contains(&version) => Ok(Some(version.to_owned())),
            Some(_) | None => Err(Error::Unsupported(format!("the version {text:?}"))),
        }
    }

    fn read_leases(&mut self) -> Result<BTreeMap<i64, i64>, Error> {
        let mut leases = BTreeMap::new();
        self.visit("lease", |bolt, Entry { key, value, .. }| {
            let lease = Lease::decode(&bolt.read(value.clone())?[..]).ok();
            let lease = lease.filter(|lease| {
                lease.id != 0 && key == lease.id.to_be_bytes() && lease.ttl <= TTL_MAX
            });
            let lease = lease.ok_or(Error::damaged("a lease is malformed", value.start))?;
            leases.insert(lease.id, lease.ttl);
            Ok(())
        })?;
        Ok(leases)
    }

    /// Returns the last revision that changed a key, the keys that exist after it, and those that it deleted.
    fn read_keys(&mut self) -> Result<(i64, Vec<KeyValue>, Vec<Bytes>), Error> {
        // Values are fetched at the end, so that those of deleted keys do not gather.
        let mut places = BTreeMap::<Bytes, Range<u64>>::new();
        let (mut revision, mut deleted) = (1, BTreeSet::new());
        self.visit("key", |bolt, Entry { key, value, .. }| {
            let deletion = key.strip_suffix(b"t").filter(|_| key.len() == 18);
            let at = decode_revision(deletion.unwrap_or(&key), value.start)?;
            if at > revision {
                revision = at;
                deleted.clear();
            }
            // `etcdutl snapshot restore --bump-revision` writes a revision without a key.
            if value.is_empty() {
                return Ok(());
            }
            let version = read_key(bolt, &value)?;
            if deletion.is_some() {
                places.remove(&version.key);
                deleted.insert(version.key);
                return Ok(());
            }
            let is_valid = version.mod_revision == at
                && (1..=at).contains(&version.create_revision)
                && (1..=REVISION_MAX).contains(&version.version);
            if !is_valid {
                return Err(Error::damaged("a key has wrong revisions", value.start));
            }
            deleted.remove(&version.key);
            places.insert(version.key, value);
            Ok(())
        })?;
        let keys = places.into_values();
        let keys = keys.map(|place| read_key(&mut self.bolt, &place));
        let keys = keys.collect::<Result<_, _>>()?;
        Ok((revision, keys, Vec::from_iter(deleted)))
    }

    /// Returns the users or the roles, by name.
    fn read_records<T: Message + Default>(
        &mut self,
        bucket: &str,
    ) -> Result<BTreeMap<String, T>, Error> {
        let mut records = BTreeMap::new();
        self.visit(bucket, |bolt, Entry { key, value, .. }| {
            let record = T::decode(&bolt.read(value.clone())?[..]).ok();
            let named = String::from_utf8(key).ok().zip(record);
            let malformed = Error::damaged("a user or a role is malformed", value.start);
            records.extend([named.ok_or(malformed)?]);
            Ok(())
        })?;
        Ok(records)
    }

    /// Returns the big-endian number in a field; 0 if it is missing.
    fn read_number(&mut self, bucket: &str, field: &str) -> Result<u64, Error> {
        let Some(place) = self.find(bucket, field)? else {
            return Ok(0);
        };
        let bytes = self.bolt.read(place.clone())?.try_into();
        let bytes = bytes.map_err(|_| Error::damaged("a number is malformed", place.start))?;
        Ok(u64::from_be_bytes(bytes))
    }

    fn read_field(&mut self, bucket: &str, field: &str) -> Result<Option<Vec<u8>>, Error> {
        let place = self.find(bucket, field)?;
        place.map(|place| self.bolt.read(place)).transpose()
    }

    /// Returns the place of a field in a small bucket.
    fn find(&mut self, bucket: &str, field: &str) -> Result<Option<Range<u64>>, Error> {
        let mut found = None;
        self.visit(bucket, |_, entry| {
            if entry.key == field.as_bytes() {
                found = Some(entry.value);
            }
            Ok(())
        })?;
        Ok(found)
    }

    /// Calls `visit` for each entry of a bucket; a missing one is empty.
    fn visit(
        &mut self,
        bucket: &str,
        mut visit: impl FnMut(&mut Bolt<R>, Entry) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if let Some(bucket) = self.buckets.get(bucket) {
            let mut cursor = self.bolt.walk(bucket)?;
            while let Some(entry) = self.bolt.next(&mut cursor)? {
                visit(&mut self.bolt, entry)?;
            }
        }
        Ok(())
    }
}

/// Reads a version of a key. Its name and its value are allocated separately.
fn read_key(bolt: &mut Bolt<impl Read + Seek>, place: &Range<u64>) -> Result<KeyValue, Error> {
    let version = KeyValue::decode(&bolt.read(place.clone())?[..]).ok();
    let version = version.filter(|version| !version.key.is_empty());
    version.ok_or(Error::damaged("a key is malformed", place.start))
}

/// Decodes a revision that is stored near `offset`.
fn decode_revision(bytes: &[u8], offset: u64) -> Result<i64, Error> {
    let parts = bytes.split_first_chunk();
    let parts = parts.filter(|(_, rest)| rest.len() == 9 && rest[0] == b'_');
    let revision = parts.map(|(main, _)| i64::from_be_bytes(*main));
    let revision = revision.filter(|revision| (0..=REVISION_MAX).contains(revision));
    revision.ok_or(Error::damaged("a revision is malformed", offset))
}

fn to_excerpt(text: &[u8]) -> String {
    String::from_utf8_lossy(&text[..text.len().min(80)]).into_owned()
}
