//! The answers to requests with an idempotency key.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use imbl::{OrdMap, Vector};

use crate::store::watch::history::cost;
use crate::store::{ClusterTime, Error, Outcome};

/// How many answers are kept. The oldest one is forgotten first.
const REQUESTS_MAX: usize = 10_000;

/// The size of the answers that are kept, in bytes. The last one is kept in any case.
const BYTES_MAX: usize = 64 << 20;

/// How long an answer is kept, on the cluster's clock.
const AGE_MAX: Duration = Duration::from_secs(600);

/// The size of an answer besides its events, in bytes.
const REQUEST_BYTES: usize = 256;

/// A request that was answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AnsweredRequest {
    /// Its idempotency key.
    pub(crate) key: Bytes,
    /// When it was applied.
    pub(crate) time: ClusterTime,
    /// A hash of the command, by which another request with the same key is noticed.
    pub(crate) fingerprint: u64,
    /// The answer.
    pub(crate) result: Result<Outcome, Error>,
}

/// The last answers to requests with an idempotency key. A clone is cheap.
#[derive(Clone, Debug, Default)]
pub(crate) struct Remembered {
    by_key: OrdMap<Bytes, Arc<AnsweredRequest>>,
    /// The oldest first, each with its hash.
    by_age: Vector<(Arc<AnsweredRequest>, u64)>,
    bytes: usize,
    /// The sum of the requests' hashes.
    hash: u64,
}

impl Remembered {
    /// The request with this key.
    pub(crate) fn find(&self, key: &Bytes) -> Option<&AnsweredRequest> {
        self.by_key.get(key).map(|request| &**request)
    }

    /// Add a request with its hash, the latest one, whose key is new.
    pub(crate) fn add(&mut self, request: AnsweredRequest, hash: u64) {
        let request = Arc::new(request);
        self.bytes += size(&request);
        self.hash = self.hash.wrapping_add(hash);
        self.by_key.insert(request.key.clone(), request.clone());
        self.by_age.push_back((request, hash));
        while self.by_age.len() > REQUESTS_MAX || self.bytes > BYTES_MAX && self.by_age.len() > 1 {
            self.forget_oldest();
        }
    }

    /// Forget what is too old at the time `now`.
    pub(crate) fn forget_old(&mut self, now: ClusterTime) {
        let is_old = |(request, _): &(Arc<AnsweredRequest>, u64)| now.since(request.time) > AGE_MAX;
        while self.by_age.front().is_some_and(is_old) {
            self.forget_oldest();
        }
    }

    /// All requests, the oldest first.
    pub(crate) fn requests(&self) -> impl Iterator<Item = &AnsweredRequest> + Send {
        self.by_age.iter().map(|(request, _)| &**request)
    }

    /// A hash of all requests.
    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    /// The number of requests.
    pub(crate) fn len(&self) -> usize {
        self.by_age.len()
    }

    fn forget_oldest(&mut self) {
        if let Some((request, hash)) = self.by_age.pop_front() {
            self.bytes = self.bytes.saturating_sub(size(&request));
            self.hash = self.hash.wrapping_sub(hash);
            self.by_key.remove(&request.key);
        }
    }
}

/// The size of a request in bytes, computed the same way on every member.
fn size(request: &AnsweredRequest) -> usize {
    let answer = match &request.result {
        Ok(outcome) => outcome.events().iter().map(|event| cost(event)).sum(),
        Err(error) => error.cause.len(),
    };
    REQUEST_BYTES + request.key.len() + answer
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Code;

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
        let mut remembered = Remembered::default();
        for number in 0..=REQUESTS_MAX as u64 {
            remembered.add(request(number, 0), number);
        }
        assert_eq!(remembered.len(), REQUESTS_MAX);
        assert!(remembered.find(&Bytes::from("0")).is_none());
        assert!(remembered.find(&Bytes::from("1")).is_some());

        let last = REQUESTS_MAX as u64;
        remembered.forget_old(ClusterTime::ZERO.plus(Duration::from_secs(last + 590)));
        assert_eq!(remembered.len(), 11);

        remembered.add(request(last + 1, BYTES_MAX + 1), 1);
        assert_eq!(remembered.len(), 1, "the last one is always kept");
        remembered.add(request(last + 2, 0), 7);
        assert_eq!(remembered.len(), 1);
        assert_eq!(remembered.bytes, size(&request(last + 2, 0)));
        assert_eq!(remembered.by_key.len(), 1);
        assert_eq!(remembered.hash, 7);
    }
}
