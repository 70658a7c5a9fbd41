//! Hashes the replicated state, so that members can detect when their stores have diverged.

use super::super::Store;
use super::encode::{encode_head, encode_request};
use crate::encoding::hash;
use crate::state::idempotency::AnsweredRequest;

impl Store {
    /// Returns a hash of the replicated state. Equal stores have equal hashes, and different stores
    /// almost certainly do not.
    ///
    /// The call is cheap, because the hashes of keys and cached responses are maintained
    /// incrementally.
    pub fn hash(&self) -> u64 {
        // The snapshot header covers the index, clock, members, access rules, alarms and so on.
        let head = hash::bytes(&encode_head(self));
        let v2 = hash::numbers([head, self.tree.hash(), self.idempotency.hash()]);
        // The v3 state and the audit log contribute only once they are in use.
        let parts = self.v3.hash().into_iter().chain(self.audit.hash());
        parts.fold(v2, |before, part| hash::numbers([before, part]))
    }
}

/// Hashes a request together with its cached response.
pub(crate) fn hash_request(request: &AnsweredRequest) -> u64 {
    hash::bytes(&encode_request(request))
}
