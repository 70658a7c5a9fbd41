//! Encodes the v3 state for a snapshot, and computes the state's hash.
//!
//! The encoding has five parts:
//!
//! 1. A header.
//! 2. The leases.
//! 3. The key versions that were written before the oldest retained revision.
//! 4. The key versions of the retained revisions, in revision order.
//! 5. The hash.
//!
//! Inserting the key versions in this order rebuilds the same keyspace.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::codec::{integer, one_of, permission, put_integer, put_range, range};
use super::keyspace::EncodedVersions;
use super::lease::{Lease, LeaseState, TTL_MAX, TTL_MIN};
use super::version::{Change, Version, copy_key};
use super::{KeyValue, LeaseId, Revision, State};
use crate::ClusterTime;
use crate::encoding::binary::{
    Malformed, Reader, put_bytes, put_length, put_member_id, put_number,
};
use crate::encoding::hash;

/// The highest revision that a snapshot may contain. It is low enough that later writes cannot
/// overflow the revision.
const REVISION_MAX: Revision = Revision::MAX / 2;

const OUT_OF_ORDER: Malformed = Malformed("the v3 keyspace is out of order");

/// The first byte of each encoded `Record`, which identifies the record's type.
mod kind {
    pub(super) const HEAD: u8 = 1;
    pub(super) const LEASE: u8 = 2;
    pub(super) const VERSION: u8 = 3;
    pub(super) const END: u8 = 4;
}

/// One record in the v3 part of a snapshot image.
pub(crate) enum Record<'a> {
    Head(&'a State),
    Lease(LeaseId, Lease),
    Version(Version<'a>),
    /// The record of a version, as an earlier image had it.
    Encoded(&'a [u8]),
    /// The final record. It holds the hash of the state, so that the decoder can detect missing records.
    End(u64),
}

impl State {
    /// Returns the snapshot records of the v3 state, in the order in which they are written.
    pub(crate) fn records(&self) -> impl Iterator<Item = Record<'_>> + Send {
        let changes = self.keyspace.list_changes_from(Revision::MIN);
        let versions = self.keyspace.base().chain(changes);
        let encoded = self.keyspace.encoded.iter().flat_map(|all| &all.records);
        std::iter::once(Record::Head(self))
            .chain(
                self.leases
                    .all()
                    .map(|(id, lease)| Record::Lease(id, lease)),
            )
            .chain(encoded.map(|record| Record::Encoded(record)))
            .chain(versions.map(Record::Version))
            .chain([Record::End(self.hash().unwrap_or(0))])
    }

    /// Returns the hash of the v3 state, or `None` before the first v3 command.
    pub(crate) fn hash(&self) -> Option<u64> {
        let is_unused = self.leases.term == 0 && self.keyspace.revision == 1;
        (!is_unused || self.leases.count() > 0).then(|| self.hash_when_used())
    }

    fn hash_when_used(&self) -> u64 {
        let mut head = Vec::new();
        self.put_head(&mut head);
        hash::numbers([hash::bytes(&head), self.keyspace.hash, self.leases.hash])
    }

    fn put_head(&self, out: &mut Vec<u8>) {
        let keyspace = &self.keyspace;
        for revision in [keyspace.revision, keyspace.compacted, keyspace.swept] {
            put_integer(out, revision);
        }
        put_number(out, self.leases.term);

        put_length(out, keyspace.marks.len());
        for (end, revision) in &keyspace.marks {
            put_number(out, end.as_nanos());
            put_integer(out, *revision);
        }

        put_length(out, self.urls.len());
        for (member, url) in &self.urls {
            put_member_id(out, *member);
            put_bytes(out, url.as_bytes());
        }

        self.put_grants(out);
        if let Some(requested) = keyspace.requested {
            put_integer(out, requested);
        }
    }

    /// Returns the hash of all roles' v3 permissions, or `None` if there are none.
    pub(crate) fn hash_grants(&self) -> Option<u64> {
        let mut grants = Vec::new();
        self.put_grants(&mut grants);
        (!self.grants.0.is_empty()).then(|| hash::bytes(&grants))
    }

    fn put_grants(&self, out: &mut Vec<u8>) {
        put_length(out, self.grants.0.len());
        for (role, ranges) in &self.grants.0 {
            put_bytes(out, role.as_bytes());
            put_length(out, ranges.len());
            for (range, permission) in ranges {
                put_range(out, range);
                out.push(*permission as u8);
            }
        }
    }

    fn read_head(&mut self, reader: &mut Reader<'_>) -> Result<(), Malformed> {
        let keyspace = &mut self.keyspace;
        keyspace.revision = integer(reader)?;
        keyspace.compacted = integer(reader)?;
        keyspace.swept = integer(reader)?;
        let is_valid = (1..=REVISION_MAX).contains(&keyspace.revision)
            && (-1..=keyspace.revision).contains(&keyspace.compacted)
            && (0..=keyspace.compacted.max(0)).contains(&keyspace.swept);
        check(is_valid)?;

        self.leases.term = reader.number()?;
        for _ in 0..reader.length()? {
            let end = ClusterTime::from_nanos(reader.number()?);
            let revision = integer(reader)?;
            check(revision <= keyspace.revision)?;
            keyspace.marks.insert(end, revision);
        }

        for _ in 0..reader.length()? {
            (self.urls).insert(reader.member_id()?, reader.text()?.to_owned());
        }

        for _ in 0..reader.length()? {
            let role = reader.text()?.to_owned();
            let mut ranges = BTreeMap::new();
            for _ in 0..reader.length()? {
                ranges.insert(range(reader)?, permission(reader)?);
            }
            Arc::make_mut(&mut self.grants).0.insert(role, ranges);
        }

        if reader.left() > 0 {
            let requested = integer(reader)?;
            check((-1..keyspace.compacted).contains(&requested))?;
            keyspace.requested = Some(requested);
        }
        Ok(())
    }
}

impl Record<'_> {
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Head(state) => {
                out.push(kind::HEAD);
                state.put_head(out);
            }
            Self::Lease(id, lease) => {
                out.push(kind::LEASE);
                put_integer(out, *id);
                put_integer(out, lease.ttl);
                put_number(out, lease.deadline.as_nanos());
                out.push(lease.state as u8);
            }
            Self::Version(version) => version.expand(|version| {
                out.push(kind::VERSION);
                put_bytes(out, &version.key);
                put_bytes(out, &version.value);
                put_integer(out, version.create_revision);
                put_integer(out, version.mod_revision);
                put_integer(out, version.version);
                put_integer(out, version.lease);
            }),
            Self::Encoded(record) => out.extend_from_slice(record),
            Self::End(hash) => {
                out.push(kind::END);
                out.extend_from_slice(&hash.to_le_bytes());
            }
        }
    }
}

/// An incremental decoder that rebuilds the v3 state from its records.
#[derive(Default)]
pub(crate) struct Decoder {
    state: State,
    /// The type tag of the previous record, used to check that the records are in the right order.
    last: u8,
    /// The most recent retained revision, or 0 before the first.
    revision: Revision,
    /// The changes decoded so far for that revision.
    changes: Vec<Change>,
    /// Whether any version has a lease. Otherwise the end needs no visit of every key.
    has_leased_keys: bool,
    /// If set, the decoder only verifies the snapshot. It then counts the keys and leases here,
    /// instead of storing them.
    pub(crate) tally: Option<Tally>,
    /// If set, the decoder checks and counts the versions, and keeps their records here. It indexes
    /// only the keys with a lease, because a restore may have to delete those.
    pub(crate) kept: Option<KeptRecords>,
}

/// The records of the versions decoded so far, and the number of live keys among them.
#[derive(Default)]
pub(crate) struct KeptRecords {
    records: Vec<Bytes>,
    tally: Tally,
    /// The keys of the versions that predate the retained revisions. Each may occur only once.
    base_keys: Vec<Bytes>,
}

/// The numbers of live keys and of leases decoded from a snapshot so far.
#[derive(Default)]
pub(crate) struct Tally {
    pub(crate) keys: usize,
    pub(crate) leases: usize,
    /// The keys from the oldest retained revision that are already counted in `keys`. This set
    /// prevents double counting if that revision puts a key several times.
    put_at_sweep: BTreeSet<Bytes>,
}

impl Tally {
    fn add(&mut self, version: &KeyValue, swept: Revision) -> Result<(), Malformed> {
        let is_put = !version.is_tombstone();
        let (is_added, is_removed) = match version.mod_revision.cmp(&swept) {
            Ordering::Less => (true, false),
            // In the oldest retained revision, count an updated key as a new key. Compaction has
            // removed its earlier versions, so the key has not been counted yet.
            Ordering::Equal if is_put => (self.put_at_sweep.insert(version.key.clone()), false),
            Ordering::Equal => (false, self.put_at_sweep.remove(&version.key)),
            Ordering::Greater => (version.version == 1, !is_put),
        };

        let keys = (self.keys + usize::from(is_added)).checked_sub(is_removed.into());
        self.keys = keys.ok_or(OUT_OF_ORDER)?;
        Ok(())
    }
}

impl Decoder {
    /// Decodes the next record. Returns the complete state if this was the final record.
    pub(crate) fn record(&mut self, reader: &mut Reader<'_>) -> Result<Option<State>, Malformed> {
        let record = reader.rest();
        let kind = reader.byte()?;
        check(kind >= self.last && (kind == kind::HEAD) == (self.last == 0))?;
        self.last = kind;

        match kind {
            kind::HEAD => self.state.read_head(reader)?,
            kind::LEASE => self.lease(reader)?,
            kind::VERSION => self.version(record, reader)?,
            kind::END => return self.end(reader.fixed()?).map(Some),
            _ => return Err(Malformed("unknown kind of v3 record")),
        }
        Ok(None)
    }

    fn lease(&mut self, reader: &mut Reader<'_>) -> Result<(), Malformed> {
        let id = integer(reader)?;
        let lease = Lease {
            ttl: integer(reader)?,
            deadline: ClusterTime::from_nanos(reader.number()?),
            state: one_of(&LeaseState::ALL, reader)?,
        };
        check(id != 0 && (TTL_MIN..=TTL_MAX).contains(&lease.ttl))?;

        let leases = &mut self.state.leases;
        match &mut self.tally {
            Some(tally) => {
                tally.leases += 1;
                leases.hash = leases.hash.wrapping_add(lease.hash(id));
            }
            None => leases.set(id, Some(lease)),
        }
        Ok(())
    }

    fn version(&mut self, record: &[u8], reader: &mut Reader<'_>) -> Result<(), Malformed> {
        let key = reader.bytes()?;
        let current = self.state.keyspace.versions.live.get(key);
        let is_indexed = current.is_some();
        let key = match (current, &self.kept) {
            (Some(known), _) => known.key.clone(),
            (None, Some(_)) => reader.keep(key),
            (None, None) => copy_key(key),
        };
        let version = KeyValue {
            key,
            value: reader.value()?,
            create_revision: integer(reader)?,
            mod_revision: integer(reader)?,
            version: integer(reader)?,
            lease: integer(reader)?,
        };

        let revision = version.mod_revision;
        let keyspace = &self.state.keyspace;
        let is_base = revision < keyspace.swept;
        check((self.revision..=keyspace.revision).contains(&revision))?;
        check((0..=REVISION_MAX).contains(&version.version))?;
        check(!is_base || !is_indexed && !version.is_tombstone())?;

        if !is_base && revision > self.revision {
            self.end_revision();
            self.revision = revision;
        }

        let keyspace = &mut self.state.keyspace;
        if let Some(tally) = &mut self.tally {
            tally.add(&version, keyspace.swept)?;
            keyspace.hash = keyspace.hash.wrapping_add(version.hash());
            return Ok(());
        }

        if let Some(kept) = &mut self.kept {
            kept.tally.add(&version, keyspace.swept)?;
            kept.records.push(reader.keep(record));
            if is_base {
                kept.base_keys.push(version.key.clone());
            }
            if version.lease == 0 && !is_indexed {
                keyspace.hash = keyspace.hash.wrapping_add(version.hash());
                return Ok(());
            }
        }

        self.has_leased_keys |= version.lease != 0;
        let change = Change::from(version);
        keyspace.insert(change.at(revision));
        if !is_base && self.kept.is_none() {
            self.changes.push(change);
        }
        Ok(())
    }

    fn end_revision(&mut self) {
        if !self.changes.is_empty() {
            let changes = std::mem::take(&mut self.changes);
            self.state.keyspace.record(self.revision, changes.into());
        }
    }

    fn end(&mut self, hash: u64) -> Result<State, Malformed> {
        self.end_revision();
        let mut state = std::mem::take(&mut self.state);
        if let Some(mut kept) = self.kept.take() {
            // An image lists these keys in two sorted runs, which the stable sort merges in linear time.
            kept.base_keys.sort();
            check(kept.base_keys.is_sorted_by(|left, right| left < right))?;

            let unindexed_keys = kept.tally.keys.saturating_sub(state.keyspace.count());
            state.keyspace.encoded = Some(Arc::new(EncodedVersions {
                records: kept.records,
                unindexed_keys,
            }));
        }

        if self.has_leased_keys && !state.attach_keys_to_leases() {
            return Err(Malformed("a v3 key has an unknown lease"));
        }

        let expected = match &self.tally {
            Some(tally) if tally.leases > 0 => state.hash_when_used(),
            Some(_) | None => state.hash().unwrap_or(0),
        };
        if expected != hash {
            return Err(Malformed("the v3 keyspace does not have its hash"));
        }
        Ok(state)
    }
}

fn check(is_valid: bool) -> Result<(), Malformed> {
    if is_valid { Ok(()) } else { Err(OUT_OF_ORDER) }
}
