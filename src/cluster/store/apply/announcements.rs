//! Batched renewal of announced service keys, from cluster version 6 on. One Raft log entry can
//! renew both v2 and v3 keys.

use std::sync::Arc;
use std::time::Duration;

use oxetcd_base::access::Principal;
use oxetcd_base::api::Api;
use oxetcd_fleet::renewal::Renewal;

use crate::migrate::Feature;
use crate::{
    Action, Condition, Error, Event, KeyRenewals, Outcome, Path, Store, TransactionResult, reserved,
};

impl Store {
    /// Renews the TTL or lease of each announced key in `command`. A refused renewal does not
    /// affect the others.
    ///
    /// The outcome has one event per key, whose action serves as a result code:
    /// [`Action::CompareAndSwap`] if the key was renewed, and [`Action::Get`] if not.
    pub(super) fn apply_key_renewals(
        &mut self,
        command: &KeyRenewals,
        term: u64,
    ) -> Result<Outcome, Error> {
        if !self.accepts(Feature::KeyRenewals) || command.rules != self.access_hash {
            return Err(self.rules_changed_error());
        }

        let mut results = Vec::new();
        for renewal in &command.renewals {
            let event = self
                .renew_key(&command.caller, renewal, term)
                .unwrap_or_else(|| self.no_change_response(Action::Get));
            results.push(Arc::new(event));
        }

        Ok(Outcome::Transaction(Arc::new(TransactionResult {
            succeeded: true,
            results,
            index: self.index,
        })))
    }

    fn renew_key(&mut self, caller: &Principal, renewal: &Renewal, term: u64) -> Option<Event> {
        match renewal.api {
            Api::V2 => self.refresh_announced(renewal),
            Api::V3 => {
                self.renew_lease_of_key(caller, renewal, term)?;
                Some(self.no_change_response(Action::CompareAndSwap))
            }
        }
    }

    fn refresh_announced(&mut self, renewal: &Renewal) -> Option<Event> {
        let path = Path::parse(&renewal.key).ok()?;
        let node = self.tree.get(&path)?;

        // Renew only keys that already have a TTL. Renewals bypass the audit log, so they must not
        // be able to make a permanent key expire.
        let is_announced = !node.is_directory() && node.deadline.is_some();
        if !is_announced || node.modified != renewal.index || reserved::is_internal(&path) {
            return None;
        }

        let condition = Condition {
            value: None,
            index: Some(renewal.index),
        };
        let ttl = Duration::from_secs(renewal.ttl.into());
        self.refresh(&path, &condition, Some(ttl)).ok()
    }
}
