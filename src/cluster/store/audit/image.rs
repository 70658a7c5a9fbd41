//! Encodes the audit log for snapshots, and computes the audit log's hash.

use std::sync::Arc;

use bytes::Bytes;

use oxetcd_base::api::Api;
use oxetcd_fleet::history::AppliedChange;

use super::codec::{
    HEAD, PROOF, RECORD, UPLOAD, WATCHED, decode_record, put_token, read_api, read_id, read_text,
    read_token,
};
use super::log::{AuditLog, PrefixOwner};
use super::proofs::Proofs;
use super::removals::DroppedRemovals;
use super::watched::{decode_watched, encode_watched};
use crate::encoding::binary::{Malformed, Reader, put_bytes, put_length, put_number};
use crate::encoding::hash;

impl AuditLog {
    pub(crate) fn hash(&self) -> Option<u64> {
        let watched = encode_watched(&self.watched).map(|encoded| hash::bytes(&encoded));
        let parts = [self.hash_records(), self.uploads.hash(), watched].into_iter();
        parts
            .flatten()
            .reduce(|earlier, part| hash::numbers([earlier, part]))
    }

    fn hash_records(&self) -> Option<u64> {
        self.is_used().then(|| {
            let [window, administration, routine, retained] =
                self.queues.each_ref().map(|queue| queue.hash);
            let keys = window.wrapping_add(retained);
            let head = hash::bytes(&encode_head(self));
            let records = hash::numbers([head, keys, administration, routine]);

            // Leave `proofs` out of the hash while it is empty, as it always is at cluster version
            // 5. The hash then matches the one of that version, which lacks the field.
            match self.proofs.each_ref().map(Proofs::hash) {
                [None, None] => records,
                [v2, v3] => hash::numbers([records, v2.unwrap_or(0), v3.unwrap_or(0)]),
            }
        })
    }

    /// Encodes the audit log for a snapshot, in this order:
    ///
    /// 1. The header, if a record was ever added to the log.
    /// 2. The audit records.
    /// 3. The keys whose values were written by an authenticated caller (`proofs`), first for v2
    ///    and then for v3.
    /// 4. The parts of unfinished commands.
    /// 5. The watched keys, if there are any.
    pub(crate) fn to_image(&self) -> Vec<Bytes> {
        let head = self.is_used().then(|| encode_head(self));
        let records = self.list_after(0).into_iter();
        (head.into_iter())
            .chain(records.map(|(_, encoded)| encoded.clone()))
            .chain(self.encode_proofs(Api::V2))
            .chain(self.encode_proofs(Api::V3))
            .chain(self.uploads.to_image())
            .chain(encode_watched(&self.watched))
            .collect()
    }

    /// Returns whether a snapshot record belongs to the audit log rather than the v3 keyspace.
    ///
    /// Valid only for the last part of a snapshot, after the v2 events.
    pub(crate) fn has_image_record(record: &[u8]) -> bool {
        matches!(record, [HEAD | RECORD | PROOF | UPLOAD | WATCHED, ..])
    }

    /// Reads and validates one snapshot record written by [`AuditLog::to_image`]. `should_store` is
    /// false if the snapshot is only being verified.
    pub(crate) fn read_image_record(
        &mut self,
        bytes: &[u8],
        should_store: bool,
    ) -> Result<(), Malformed> {
        // Always store the header, because later records are checked against it.
        if let [HEAD, fields @ ..] = bytes {
            return self.read_head(Reader::new(fields));
        }
        if let [PROOF, fields @ ..] = bytes {
            return self.read_proof(Reader::new(fields), should_store);
        }
        if let [UPLOAD, fields @ ..] = bytes {
            return self.uploads.read_image_record(Reader::new(fields));
        }
        if let [WATCHED, fields @ ..] = bytes {
            self.watched = Arc::new(decode_watched(Reader::new(fields))?);
            return Ok(());
        }

        let encoded = Bytes::copy_from_slice(bytes);
        let record = decode_record(&encoded)?;
        let id = record.id;
        if !(1..=self.last_id).contains(&id) || !self.list_after(id - 1).is_empty() {
            return Err(Malformed("the recorded changes are out of order"));
        }

        if should_store {
            self.insert(&record, encoded);
        }
        Ok(())
    }

    fn encode_proofs(&self, api: Api) -> impl Iterator<Item = Bytes> {
        self.proofs[api as usize].iter().map(move |(key, version)| {
            let mut encoded = vec![PROOF, api as u8];
            put_bytes(&mut encoded, key);
            put_number(&mut encoded, *version);
            encoded.into()
        })
    }

    fn read_proof(&mut self, mut fields: Reader<'_>, should_store: bool) -> Result<(), Malformed> {
        if !self.is_used() {
            return Err(Malformed("a proof comes before the recorded changes"));
        }

        let api = read_api(&mut fields)?;
        let key = fields.value()?;
        let version = fields.number()?;
        if should_store {
            self.proofs[api as usize].set(&key, Some(version));
        }
        fields.end()
    }

    fn read_head(&mut self, mut fields: Reader<'_>) -> Result<(), Malformed> {
        let reader = &mut fields;
        let last_id = reader.number()?;
        if self.is_used() || !(1..u64::MAX / 2).contains(&last_id) {
            return Err(Malformed("the head of the recorded changes is invalid"));
        }
        self.last_id = last_id;

        for api in [Api::V2, Api::V3] {
            let known = self.prefixes_mut(api);
            for _ in 0..reader.length()? {
                known.tracked.insert_prefix(reader.text()?);
            }
            for _ in 0..reader.length()? {
                let prefix = read_text(reader)?;
                let file = read_text(reader)?;
                let index = reader.number()?;
                known.owners.insert(prefix, PrefixOwner { file, index });
            }
        }

        for _ in 0..reader.length()? {
            let token = read_token(reader)?;
            let result = AppliedChange {
                id: read_id(reader)?,
                index: reader.number()?,
                added: reader.length()?,
                changed: reader.length()?,
                removed: reader.length()?,
            };
            self.keep_result(token, result);
        }

        if reader.left() > 0 {
            for api in [Api::V2, Api::V3] {
                for _ in 0..reader.length()? {
                    self.prefixes_mut(api).secret.insert(reader.text()?);
                }
            }
        }
        if reader.left() > 0 {
            for _ in 0..reader.length()? {
                Arc::make_mut(&mut self.head)
                    .deliberate_sites
                    .insert(read_text(reader)?);
            }
        }
        if reader.left() > 0 {
            for api in [Api::V2, Api::V3] {
                for _ in 0..reader.length()? {
                    self.prefixes_mut(api).tracked.insert_key(reader.text()?);
                }
            }
        }
        if reader.left() > 0 {
            self.last_retained = reader.number()?;
            let is_superfluous = self.last_retained == 0 && reader.left() == 0;
            if is_superfluous || self.last_retained > last_id {
                return Err(Malformed("the last retained change is invalid"));
            }
        }
        if reader.left() > 0 {
            for removals in Arc::make_mut(&mut self.dropped_removals) {
                *removals = DroppedRemovals::decode(reader)?;
            }
        }
        fields.end()
    }
}

/// Encodes the audit log's header: the last record ID, the per-prefix settings, and the results of
/// recent commands.
fn encode_head(log: &AuditLog) -> Bytes {
    let mut encoded = vec![HEAD];
    let out = &mut encoded;
    put_number(out, log.last_id);

    for known in &log.head.prefixes {
        let prefixes = known.tracked.prefixes();
        put_length(out, prefixes.iter().len());
        for prefix in prefixes.iter() {
            put_bytes(out, prefix.as_bytes());
        }
        put_length(out, known.owners.len());
        for (prefix, owner) in &known.owners {
            put_bytes(out, prefix.as_bytes());
            put_bytes(out, owner.file.as_bytes());
            put_number(out, owner.index);
        }
    }

    put_length(out, log.head.results.len());
    for (token, result) in &log.head.results {
        put_token(out, *token);
        put_number(out, result.id.unwrap_or(0));
        put_number(out, result.index);
        for count in [result.added, result.changed, result.removed] {
            put_length(out, count);
        }
    }

    // Write the secret prefixes only if there are any. This keeps the snapshot format unchanged
    // below cluster version 6, where no prefix can be secret.
    let has_secrets = log
        .head
        .prefixes
        .iter()
        .any(|known| !known.secret.is_empty());
    let sites = &log.head.deliberate_sites;
    let tracked = [Api::V2, Api::V3].map(|api| log.tracked(api));
    let has_single_keys = tracked
        .iter()
        .any(|keyspace| keyspace.single_keys().len() > 0);

    // Each optional field needs all those before it.
    let has_removals = !log.dropped_removals.iter().all(DroppedRemovals::is_empty);
    let writes_retained = log.last_retained > 0 || has_removals;
    let writes_single_keys = has_single_keys || writes_retained;
    let writes_sites = !sites.is_empty() || writes_single_keys;
    if has_secrets || writes_sites {
        for known in &log.head.prefixes {
            put_length(out, known.secret.iter().len());
            for prefix in known.secret.iter() {
                put_bytes(out, prefix.as_bytes());
            }
        }
    }

    if writes_sites {
        put_length(out, sites.len());
        for site in sites {
            put_bytes(out, site.as_bytes());
        }
    }

    if writes_single_keys {
        for keyspace in tracked {
            put_length(out, keyspace.single_keys().len());
            for key in keyspace.single_keys() {
                put_bytes(out, key);
            }
        }
    }

    if writes_retained {
        put_number(out, log.last_retained);
    }
    if has_removals {
        for removals in log.dropped_removals.iter() {
            removals.encode(out);
        }
    }
    encoded.into()
}
