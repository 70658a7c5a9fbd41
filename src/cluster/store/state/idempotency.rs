//! Caches responses by idempotency key, so that a retried request is not applied twice.
//!
//! From cluster version 2 on, the store also keeps a *receipt* for each idempotency key: a small
//! record that the key has been used. The receipt lets the store recognize a retry even after the
//! response has been evicted from the cache.

use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, Vector};

use super::receipts::{AGE_MAX, Receipt, Receipts};
use crate::encoding::hash;
use crate::watch::history::cost;
use crate::{ClusterTime, Error, Outcome};

/// The maximum number of responses that are cached for requests with an idempotency key, at cluster
/// version 1.
const V1_RESPONSES_MAX: usize = 10_000;
/// Maximum bytes of cached responses at cluster version 1.
const V1_BYTES_MAX: usize = 64 << 20;

/// Size above which a response is cached in a separate queue, so that large responses cannot evict ordinary ones.
const LARGE_BYTES: usize = 4 << 10;

/// The size limits, in bytes, of the two response caches: first for ordinary responses, then for
/// large ones. They apply from cluster version 2 on.
const QUEUE_BYTES_MAX: [usize; 2] = [16 << 20, 48 << 20];

/// The fixed overhead of a cached request in bytes, counted in addition to its key and its response.
const REQUEST_BYTES: usize = 256;

/// An applied request with an idempotency key, and its response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AnsweredRequest {
    pub(crate) key: Bytes,
    /// The time at which the request was applied.
    pub(crate) time: ClusterTime,
    /// A hash of the command, to detect a different request that reuses the key.
    pub(crate) fingerprint: u64,
    /// The response to return when the request is repeated.
    pub(crate) result: Result<Outcome, Error>,
}

/// The recent requests with an idempotency key. A clone is cheap.
#[derive(Clone, Debug, Default)]
pub(crate) struct IdempotencyCache {
    /// The cached responses: ordinary ones at index 0, and large ones at index 1. The queues are
    /// separate so that large responses cannot evict ordinary ones.
    queues: [Responses; 2],
    /// The idempotency keys that were used, remembered even after their responses are evicted. `None` at cluster version 1.
    pub(crate) receipts: Option<Receipts>,
}

/// A FIFO queue of cached responses, indexed by idempotency key.
#[derive(Clone, Debug, Default)]
struct Responses {
    by_key: OrdMap<Bytes, Arc<AnsweredRequest>>,
    /// The requests with their hashes, oldest first.
    by_age: Vector<(Arc<AnsweredRequest>, u64)>,
    bytes: usize,
    /// The wrapping sum of the requests' hashes. It is part of the store hash that members compare.
    hash: u64,
}

impl IdempotencyCache {
    /// Converts the cache from cluster version 1 to version 2, which remembers idempotency keys
    /// even after their responses are evicted.
    pub(crate) fn with_receipts(&self) -> Self {
        let mut cache = Self {
            receipts: Some(Receipts::default()),
            ..Self::default()
        };
        for (request, hash) in &self.queues[0].by_age {
            cache.record(AnsweredRequest::clone(request), *hash);
        }
        cache
    }

    /// Returns the request with this idempotency key, if its response is cached.
    pub(crate) fn find(&self, key: &Bytes) -> Option<&AnsweredRequest> {
        self.queues
            .iter()
            .find_map(|queue| queue.by_key.get(key))
            .map(Arc::as_ref)
    }

    /// Caches the response to a request that was just applied, and records its idempotency key as
    /// used. The key must not be in the cache yet.
    pub(crate) fn record(&mut self, request: AnsweredRequest, hash: u64) {
        if let Some(receipts) = &mut self.receipts {
            receipts.push(Receipt {
                key: hash::wide(&request.key),
                time: request.time,
                fingerprint: request.fingerprint,
                index: request.result.as_ref().ok().map(Outcome::index),
            });
        }
        self.cache(request, hash);
    }

    /// Returns whether `request`, read from a snapshot, can be appended to the cache. Its
    /// idempotency key must be new, and it must not be older than the last entry of the eviction
    /// queue that it would join.
    pub(crate) fn is_next(&self, request: &AnsweredRequest) -> bool {
        let last = self.queues[self.queue_of(request)].by_age.back();
        last.is_none_or(|(last, _)| last.time <= request.time) && self.find(&request.key).is_none()
    }

    /// Caches a response, and evicts the oldest responses if the cache is full. Never evicts the
    /// new response.
    pub(crate) fn cache(&mut self, request: AnsweredRequest, hash: u64) {
        // From cluster version 2 on, large responses have their own queue, so that they cannot
        // evict ordinary ones.
        let number = self.queue_of(&request);
        let (count_max, bytes_max) = match self.receipts {
            Some(_) => (usize::MAX, QUEUE_BYTES_MAX[number]),
            None => (V1_RESPONSES_MAX, V1_BYTES_MAX),
        };

        let queue = &mut self.queues[number];
        queue.push(Arc::new(request), hash);
        while queue.by_age.len() > count_max || queue.bytes > bytes_max && queue.by_age.len() > 1 {
            queue.pop();
        }
    }

    pub(crate) fn expire(&mut self, now: ClusterTime) {
        let is_old = |(request, _): &(Arc<AnsweredRequest>, u64)| now.since(request.time) > AGE_MAX;
        for queue in &mut self.queues {
            while queue.by_age.front().is_some_and(is_old) {
                queue.pop();
            }
        }
        if let Some(receipts) = &mut self.receipts {
            receipts.expire(now);
        }
    }

    /// Returns the cached requests: first those with ordinary responses, then those with large
    /// responses. Each group is ordered oldest first.
    pub(crate) fn requests(&self) -> impl Iterator<Item = &AnsweredRequest> + Send {
        self.queues
            .iter()
            .flat_map(|queue| &queue.by_age)
            .map(|(request, _)| &**request)
    }

    /// Returns a hash that covers the cached responses and the list of used idempotency keys.
    pub(crate) fn hash(&self) -> u64 {
        let receipts = self.receipts.as_ref().map_or(0, Receipts::hash);
        self.queues
            .iter()
            .fold(receipts, |sum, queue| sum.wrapping_add(queue.hash))
    }

    pub(crate) fn len(&self) -> usize {
        self.queues.iter().map(|queue| queue.by_age.len()).sum()
    }

    fn queue_of(&self, request: &AnsweredRequest) -> usize {
        usize::from(self.receipts.is_some() && size(request) > LARGE_BYTES)
    }
}

impl Responses {
    fn push(&mut self, request: Arc<AnsweredRequest>, hash: u64) {
        self.bytes += size(&request);
        self.hash = self.hash.wrapping_add(hash);
        self.by_key.insert(request.key.clone(), request.clone());
        self.by_age.push_back((request, hash));
    }

    fn pop(&mut self) {
        if let Some((request, hash)) = self.by_age.pop_front() {
            self.bytes = self.bytes.saturating_sub(size(&request));
            self.hash = self.hash.wrapping_sub(hash);
            self.by_key.remove(&request.key);
        }
    }
}

/// Returns the estimated size in bytes of a request in the idempotency cache, including its result.
/// Every member computes the same size.
fn size(request: &AnsweredRequest) -> usize {
    let answer = match &request.result {
        Ok(outcome) => outcome.events().iter().map(|event| cost(event)).sum(),
        Err(error) => error.cause.len(),
    };
    REQUEST_BYTES + request.key.len() + answer
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::Code;

    fn request(number: u64, cause_bytes: usize) -> AnsweredRequest {
        AnsweredRequest {
            key: Bytes::from(number.to_string()),
            time: ClusterTime::ZERO.plus(Duration::from_secs(number)),
            fingerprint: 0,
            result: Err(Error {
                code: Code::NodeExists,
                cause: "x".repeat(cause_bytes),
                index: 1,
            }),
        }
    }

    #[test]
    fn number_size_and_age_are_bounded() {
        let mut cache = IdempotencyCache::default();
        for number in 0..=V1_RESPONSES_MAX as u64 {
            cache.record(request(number, 0), number);
        }
        assert_eq!(cache.len(), V1_RESPONSES_MAX);
        assert!(cache.find(&Bytes::from("0")).is_none());
        assert!(cache.find(&Bytes::from("1")).is_some());

        let last = V1_RESPONSES_MAX as u64;
        cache.expire(ClusterTime::ZERO.plus(Duration::from_secs(last + 590)));
        assert_eq!(cache.len(), 11);

        cache.record(request(last + 1, V1_BYTES_MAX + 1), 1);
        assert_eq!(cache.len(), 1, "the last one is always kept");
        cache.record(request(last + 2, 0), 7);
        assert_eq!(cache.len(), 1);
        assert_eq!(cache.queues[0].bytes, size(&request(last + 2, 0)));
        assert_eq!(cache.queues[0].by_key.len(), 1);
        assert_eq!(cache.hash(), 7);
    }
}
