//! Reading a range in chunks, for `RangeStream`.

use std::sync::Arc;

use oxetcd_base::access::Principal;

use super::{Error, KeyValue, Op, OpResult, Range, Revision};
use crate::Store;

/// The number of keys that one step examines, so that it does not delay other requests.
const STEP_KEYS: usize = 4096;

/// The most bytes that the numbers, tags and lengths of a key take in protobuf.
const ENCODING_BYTES: usize = 64;

/// A position in a range at one revision. It holds no part of the store, so a reader may pause for any time. Once its
/// revision is compacted, it cannot go on.
#[derive(Clone, Debug)]
pub struct RangeCursor {
    /// The part of the request that is still to be read.
    rest: Range,
    /// The number of keys to return. Those after them are only counted.
    limit: usize,
    count: usize,
}

/// Consecutive keys of a range.
#[derive(Debug)]
pub struct Chunk {
    pub kvs: Vec<Arc<KeyValue>>,
    free_bytes: usize,
}

/// The reason why a step of a cursor has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// It has examined enough keys for one step. The next step goes on with the same chunk.
    Paused,
    /// The next key does not fit into the chunk. So the last chunk is empty only if it is the first.
    Full,
    /// The range has no further key.
    Ended,
}

impl Chunk {
    /// Returns an empty chunk. Only a single key may exceed `bytes_max` in protobuf.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            kvs: Vec::new(),
            free_bytes: bytes_max,
        }
    }
}

impl RangeCursor {
    /// Returns the start of a request, which must be in key order and without filters. `current` is the revision to read if
    /// the request names none.
    pub fn new(mut request: Range, current: Revision) -> Self {
        if request.revision <= 0 {
            request.revision = current;
        }
        let limit = match usize::try_from(request.limit) {
            _ if request.count_only => 0,
            Ok(0) | Err(_) => usize::MAX,
            Ok(limit) => limit,
        };
        Self {
            rest: request,
            limit,
            count: 0,
        }
    }

    /// Returns the number of keys that it has passed, regardless of the limit.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns whether it has passed more keys than the limit allows.
    pub fn has_more(&self) -> bool {
        !self.rest.count_only && self.count > self.limit
    }

    /// Reads the next keys into `chunk`, if `caller` may still read them.
    ///
    /// # Errors
    ///
    /// As for [`Store::read_v3`].
    pub fn step(
        &mut self,
        store: &Store,
        caller: &Principal,
        chunk: &mut Chunk,
    ) -> Result<Progress, Error> {
        let OpResult::Range(view) = store.read_v3(caller, &Op::Range(self.rest.clone()))? else {
            unreachable!("an operation has a result of its kind");
        };

        let keys = view
            .versions
            .scan(&view.request.range, view.request.revision);
        for (examined, (key, version)) in keys.enumerate() {
            let progress = if examined == STEP_KEYS {
                Progress::Paused
            } else if version.is_none_or(|version| self.pass(version, chunk)) {
                continue;
            } else {
                Progress::Full
            };
            // Copy the key, because it may share a buffer with its value.
            self.rest.range.key = key.to_vec().into();
            return Ok(progress);
        }
        Ok(Progress::Ended)
    }

    /// Counts a key, and adds it to `chunk` if it is within the limit. Returns false, and does neither, if it does not fit.
    fn pass(&mut self, version: &Arc<KeyValue>, chunk: &mut Chunk) -> bool {
        if self.count < self.limit {
            let value_bytes = if self.rest.keys_only {
                0
            } else {
                version.value.len()
            };
            let bytes = version.key.len() + value_bytes + ENCODING_BYTES;
            if bytes > chunk.free_bytes && !chunk.kvs.is_empty() {
                return false;
            }
            chunk.free_bytes = chunk.free_bytes.saturating_sub(bytes);
            chunk.kvs.push(version.clone());
        }
        self.count += 1;
        true
    }
}
