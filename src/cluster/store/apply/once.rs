//! Applies requests with an idempotency key at most once, so that clients can safely retry them.

use std::sync::Arc;

use bytes::Bytes;

use super::super::{Code, Command, Error, Event, Outcome, Store, codec, image};
use crate::encoding::hash;
use crate::state::idempotency::AnsweredRequest;

impl Store {
    /// Returns whether `command` is a retry of an applied request whose cached response has been
    /// evicted.
    pub fn has_evicted_response(&self, command: &Command) -> bool {
        if let Command::Checked { command, .. } = command {
            return self.has_evicted_response(command);
        }

        let (Command::Once { key, command }, Some(receipts)) =
            (command, &self.idempotency.receipts)
        else {
            return false;
        };

        self.idempotency.find(key).is_none()
            && (receipts.find(key, self.clock))
                .is_some_and(|receipt| receipt.fingerprint == fingerprint(command))
    }

    /// Applies a command once per idempotency key. A repeated request changes nothing. It gets the
    /// original response if that is still cached.
    pub(super) fn apply_once(
        &mut self,
        key: &Bytes,
        command: &Command,
        events: &mut Vec<Arc<Event>>,
    ) -> Result<Option<Outcome>, Error> {
        let fingerprint = fingerprint(command);
        if let Some(known) = self.idempotency.find(key) {
            if known.fingerprint == fingerprint {
                return known.result.clone().map(Some);
            }
            return Err(self.key_reused());
        }

        self.check_receipts(key, fingerprint)?;
        // A full store refuses the command. Check that before recording the idempotency key, so
        // that a later retry is executed instead of getting the cached refusal.
        self.check_space(command)?;

        let result = self.execute(command, events);
        if let Some(result) = result.clone().transpose() {
            let request = AnsweredRequest {
                // Copy the key, because a clone would keep the whole log entry in memory.
                key: Bytes::copy_from_slice(key),
                time: self.clock,
                fingerprint,
                result,
            };
            let hash = image::hash_request(&request);
            self.idempotency.record(request, hash);
        }
        result
    }

    /// Fails if the idempotency key was used before, or if there is no room to record it.
    fn check_receipts(&self, key: &[u8], fingerprint: u64) -> Result<(), Error> {
        let Some(receipts) = &self.idempotency.receipts else {
            return Ok(());
        };

        let (code, cause) = match receipts.find(key, self.clock) {
            Some(receipt) if receipt.fingerprint != fingerprint => return Err(self.key_reused()),
            Some(receipt) => {
                let outcome = match receipt.index {
                    Some(index) => format!("was carried out at index {index}"),
                    None => "failed".to_owned(),
                };
                (
                    Code::InvalidField,
                    format!(
                        "the response for this Idempotency-Key is no longer kept; the request {outcome}, and was not \
                         repeated"
                    ),
                )
            }
            None if receipts.is_full() => {
                let cause =
                    "too many idempotency keys in 10 minutes; the request was not carried out";
                (Code::RaftInternal, cause.to_owned())
            }
            None => return Ok(()),
        };

        Err(Error {
            code,
            cause,
            index: self.index,
        })
    }

    fn key_reused(&self) -> Error {
        Error {
            code: Code::InvalidField,
            cause: "the Idempotency-Key was used for another request".to_owned(),
            index: self.index,
        }
    }
}

fn fingerprint(command: &Command) -> u64 {
    hash::bytes(&codec::encode_command(command))
}
