//! Remembers which idempotency keys have been used, so that a retried request is not applied twice.
//! Each key has one fixed-size record, called a *receipt*. Receipts expire after a fixed time, and
//! are never evicted early.

use std::time::Duration;

use imbl::{OrdMap, Vector};

use crate::ClusterTime;
use crate::encoding::hash;

/// Lifetime of an idempotency key, on the cluster's clock.
pub(super) const AGE_MAX: Duration = Duration::from_secs(600);

/// Maximum number of remembered idempotency keys. At this limit, requests with a new key are
/// refused.
const RECEIPTS_MAX: usize = 2_000_000;

/// Maximum number of expired idempotency keys that are freed per log entry, so that applying an
/// entry stays fast.
const FREED_MAX: usize = 1024;

/// A fixed-size marker for an applied request that had an idempotency key. It is used to recognize
/// retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Receipt {
    /// The 128-bit hash ([`hash::wide`]) of the request's idempotency key.
    pub(crate) key: [u64; 2],
    /// The time at which the request was applied.
    pub(crate) time: ClusterTime,
    /// The hash of the request's command, used to detect that an idempotency key is reused for a
    /// different request.
    pub(crate) fingerprint: u64,
    /// The store's index after the request; `None` if the request failed.
    pub(crate) index: Option<u64>,
}

impl Receipt {
    fn hash(&self) -> u64 {
        let index = self.index.unwrap_or(u64::MAX);
        hash::numbers([
            self.key[0],
            self.key[1],
            self.time.as_nanos(),
            self.fingerprint,
            index,
        ])
    }

    fn is_expired(&self, now: ClusterTime) -> bool {
        now.since(self.time) > AGE_MAX
    }
}

/// The recently used idempotency keys, oldest first. A clone is cheap.
#[derive(Clone, Debug, Default)]
pub(crate) struct Receipts {
    by_age: Vector<Receipt>,
    /// The position of each idempotency key's latest receipt, by the key's hash. The receipt is at
    /// `by_age[position - freed]`.
    positions: OrdMap<[u64; 2], usize>,
    /// The number of receipts dropped from the front of `by_age` so far.
    freed: usize,
    hash: u64,
}

impl Receipts {
    /// Returns the record of an earlier request with this idempotency key, unless the record has
    /// expired.
    pub(crate) fn find(&self, key: &[u8], now: ClusterTime) -> Option<&Receipt> {
        let position = self.positions.get(&hash::wide(key))?;
        let receipt = self.by_age.get(position.wrapping_sub(self.freed));
        receipt.filter(|receipt| !receipt.is_expired(now))
    }

    /// Records that an idempotency key was used. Receipts must be pushed in chronological order.
    pub(crate) fn push(&mut self, receipt: Receipt) {
        self.hash = self.hash.wrapping_add(receipt.hash());
        self.positions
            .insert(receipt.key, self.freed.wrapping_add(self.by_age.len()));
        self.by_age.push_back(receipt);
    }

    /// Forgets up to [`FREED_MAX`] idempotency keys that have expired.
    pub(super) fn expire(&mut self, now: ClusterTime) {
        for _ in 0..FREED_MAX {
            let Some(oldest) = self.by_age.front().filter(|oldest| oldest.is_expired(now)) else {
                return;
            };

            self.hash = self.hash.wrapping_sub(oldest.hash());
            // Remove the key from `positions` only if it points to this receipt. A newer request may have reused the
            // expired key.
            if self.positions.get(&oldest.key) == Some(&self.freed) {
                self.positions.remove(&oldest.key);
            }
            self.by_age.pop_front();
            self.freed = self.freed.wrapping_add(1);
        }
    }

    /// Returns whether `RECEIPTS_MAX` is reached, so that no further idempotency key can be
    /// recorded.
    pub(crate) fn is_full(&self) -> bool {
        self.by_age.len() >= RECEIPTS_MAX
    }

    /// Returns all receipts, oldest first.
    pub(crate) fn all(&self) -> &Vector<Receipt> {
        &self.by_age
    }

    /// Returns the wrapping sum of the receipts' hashes.
    pub(super) fn hash(&self) -> u64 {
        self.hash
    }
}
