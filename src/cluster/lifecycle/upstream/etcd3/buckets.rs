//! The buckets of etcd's database.
//!
//! | bucket | key | value |
//! |---|---|---|
//! | `key` | a revision; then `t` for a deletion | the version of a key, `mvccpb.KeyValue` |
//! | `lease` | the id | `leasepb.Lease` |
//! | `alarm` | `etcdserverpb.AlarmMember` | empty |
//! | `members`, `members_removed` | the id, in hexadecimal | not read |
//! | `meta`, `cluster`, `auth` | the name of a field | its value |
//! | `authUsers`, `authRoles` | the name | `authpb.User`, `authpb.Role` |
//!
//! A revision is 8 bytes, `_`, and 8 bytes for the place in its transaction, both big-endian.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Seek};
use std::ops::Range;

use prost::Message;

use super::access::Access;
use super::bolt::{Bolt, Bucket, Entry};
use super::history::VersionWindow;
use super::{Database, Error, KeyValue, Origin, VERSION_MAX, parse_version};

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

    /// Copies the pages into memory that etcd can replace without a compaction.
    pub(super) fn pin(mut self) -> Result<Self, Error> {
        self.bolt.pin(&self.bolt.root(), false)?;
        for (name, bucket) in &self.buckets {
            self.bolt.pin(bucket, *name == "key")?;
        }
        Ok(self)
    }

    /// Returns the revisions of the last compaction that has begun, and of the last that has ended; -1 for none.
    pub(super) fn read_compaction(&mut self) -> Result<[i64; 2], Error> {
        let mut read = |field: &str| match self.find("meta", field)? {
            Some(place) => decode_revision(&self.bolt.read(place.clone())?, place.start),
            None => Ok(-1),
        };
        Ok([read("scheduledCompactRev")?, read("finishedCompactRev")?])
    }

    pub(super) fn read(mut self, history_bytes: u64) -> Result<Database, Error> {
        let version = self.read_version("cluster", "clusterVersion")?;
        // During a downgrade, the storage follows the cluster version with a delay.
        self.read_version("meta", "storageVersion")?;
        if let Some(name) = &self.unknown {
            let name = to_excerpt(name);
            return Err(Error::Unsupported(format!("the bucket {name:?}")));
        }
        let leases = self.read_leases()?;
        let [scheduled, finished] = self.read_compaction()?;
        let compacted = scheduled.max(finished);
        let mut window = VersionWindow::new(compacted, history_bytes);
        // A compaction may have removed the last revisions, if they were deletions.
        let revision = self.scan_keys(&mut window)?.max(compacted);
        let (oldest, chosen) = window.finish(revision);
        let (mut versions, mut orphans) = (Vec::with_capacity(chosen.len()), Vec::new());
        for stored in chosen {
            let mut key = read_key(
                &mut self.bolt,
                &stored.place,
                stored.revision,
                stored.is_deletion,
            )?;
            if stored.is_current && key.lease != 0 && !leases.contains_key(&key.lease) {
                key.lease = 0;
                orphans.push(key.key.to_vec());
            }
            versions.push(key);
        }
        orphans.sort_unstable();
        let mut member_ids = BTreeSet::new();
        for bucket in ["members", "members_removed"] {
            self.visit(bucket, |_, entry| {
                member_ids.extend(u64::from_str_radix(&to_excerpt(&entry.key), 16));
                Ok(())
            })?;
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
            oldest,
            versions,
            member_ids,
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
        match parse_version(&text) {
            Some(version) if version > VERSION_MAX => Err(Error::TooNew(text)),
            Some((3, minor)) => Ok(Some(format!("3.{minor}"))),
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

    /// Adds all versions to `window`. Returns the last revision that changed a key.
    fn scan_keys(&mut self, window: &mut VersionWindow) -> Result<i64, Error> {
        let mut revision = 1;
        self.visit("key", |bolt, Entry { key, value, .. }| {
            let deletion = key.strip_suffix(b"t").filter(|_| key.len() == 18);
            let at = decode_revision(deletion.unwrap_or(&key), value.start)?;
            revision = at.max(revision);
            // `etcdutl snapshot restore --bump-revision` writes a revision without a key.
            if !value.is_empty() {
                window.add(read_key(bolt, &value, at, deletion.is_some())?, value);
            }
            Ok(())
        })?;
        Ok(revision)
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
    pub(super) fn visit(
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

/// Reads the version of a key that `revision` wrote. Its name and its value are allocated separately.
fn read_key(
    bolt: &mut Bolt<impl Read + Seek>,
    place: &Range<u64>,
    revision: i64,
    is_deletion: bool,
) -> Result<KeyValue, Error> {
    let version = KeyValue::decode(&bolt.read(place.clone())?[..]).ok();
    let version = version.filter(|version| !version.key.is_empty());
    let version = version.ok_or(Error::damaged("a key is malformed", place.start))?;
    if is_deletion {
        return Ok(KeyValue {
            key: version.key,
            mod_revision: revision,
            ..KeyValue::default()
        });
    }
    let is_valid = version.mod_revision == revision
        && (1..=revision).contains(&version.create_revision)
        && (1..=REVISION_MAX).contains(&version.version);
    (is_valid.then_some(version)).ok_or(Error::damaged("a key has wrong revisions", place.start))
}

/// Decodes a revision that is stored near `offset`.
pub(super) fn decode_revision(bytes: &[u8], offset: u64) -> Result<i64, Error> {
    let parts = bytes.split_first_chunk();
    let parts = parts.filter(|(_, rest)| rest.len() == 9 && rest[0] == b'_');
    let revision = parts.map(|(main, _)| i64::from_be_bytes(*main));
    let revision = revision.filter(|revision| (0..=REVISION_MAX).contains(revision));
    revision.ok_or(Error::damaged("a revision is malformed", offset))
}

pub(super) fn to_excerpt(text: &[u8]) -> String {
    String::from_utf8_lossy(&text[..text.len().min(80)]).into_owned()
}
