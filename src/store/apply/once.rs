//! Requests with an idempotency key.

use std::sync::Arc;

use bytes::Bytes;

use super::super::{Code, Command, Error, Event, Outcome, Store, codec, image};
use crate::store::codec::hash;
use crate::store::state::idempotency::AnsweredRequest;

impl Store {
    /// Apply a command, unless a request with this key was answered before: then the answer is the same, and nothing is
    /// changed.
    pub(super) fn apply_once(
        &mut self,
        key: &Bytes,
        command: &Command,
        events: &mut Vec<Arc<Event>>,
    ) -> Result<Option<Outcome>, Error> {
        let fingerprint = hash::bytes(&codec::encode_command(command));
        if let Some(known) = self.remembered.find(key) {
            if known.fingerprint == fingerprint {
                return known.result.clone().map(Some);
            }
            return Err(Error {
                code: Code::InvalidField,
                cause: "the Idempotency-Key was used for another request".to_owned(),
                index: self.index,
            });
        }
        // A request that an alarm stops is not answered yet: it may be repeated when there is space.
        self.check_space(command)?;
        let result = self.execute(command, events);
        if let Some(result) = result.clone().transpose() {
            let request = AnsweredRequest {
                // A clone would keep the whole entry in memory.
                key: Bytes::copy_from_slice(key),
                time: self.clock,
                fingerprint,
                result,
            };
            let hash = image::hash_request(&request);
            self.remembered.add(request, hash);
        }
        result
    }
}
