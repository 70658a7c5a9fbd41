//! Renews the TTLs of all of a host's announced keys in one Raft log entry, instead of one entry
//! per key.

use std::time::Duration;

use oxetcd_base::access::Principal;
use oxetcd_base::api::Api;
use oxetcd_fleet::renewal::{Renewal, RenewalResults};
use oxetcd_replication::consensus::Refused;
use oxetcd_store::{Action, Command, Condition, Event, KeyRenewals, Outcome, Path, Store, codec};

use super::rights::{Scope, authorize_write};
use crate::service::Service;

impl Service {
    /// Renews the TTL or lease of each announced key in `renewals`. Skips a key that no longer has
    /// the expected index, or for which the caller lacks permission. Skips all v2 keys if the v2
    /// API is disabled for this request (`hides_v2`).
    ///
    /// The results give no reason for a skipped key. Its announcer finds out by retrying it alone.
    ///
    /// # Errors
    ///
    /// The cluster did not confirm the write.
    pub(crate) async fn renew_keys(
        &self,
        caller: &Principal,
        renewals: Vec<Renewal>,
        hides_v2: bool,
    ) -> Result<RenewalResults, Refused> {
        let mut indices = vec![None; renewals.len()];

        let store = self.applied().store.clone();
        let (positions, renewals): (Vec<usize>, Vec<Renewal>) = renewals
            .into_iter()
            .enumerate()
            .filter(|(_, renewal)| match renewal.api {
                Api::V2 => !hides_v2 && may_refresh(&store, caller, renewal),
                Api::V3 => store.find_renewable_lease(caller, renewal).is_some(),
            })
            .unzip();
        let command = KeyRenewals {
            caller: caller.clone(),
            rules: store.access_hash(),
            renewals,
        };
        drop(store);

        if !positions.is_empty() {
            let encoded = codec::encode_key_renewals(&command);
            let written = self.handle.write_encoded(encoded).await?;

            // The store rejects the whole command if the access rules have changed since the check
            // above. In that case, report no key as renewed.
            if let Ok(Outcome::Transaction(outcome)) = &written.result {
                let results = command.renewals.iter().zip(&outcome.results);
                for (position, (renewal, event)) in positions.into_iter().zip(results) {
                    indices[position] = to_new_index(renewal, event);
                }
            }
        }

        Ok(RenewalResults {
            indices,
            drains: self.applied().store.records().drain_revision(),
        })
    }
}

fn may_refresh(store: &Store, caller: &Principal, renewal: &Renewal) -> bool {
    Path::parse(&renewal.key).is_ok_and(|path| {
        let refresh = Command::Refresh {
            path,
            condition: Condition::default(),
            ttl: Some(Duration::from_secs(renewal.ttl.into())),
        };
        authorize_write(store, caller, &refresh, Scope::Key).is_some()
    })
}

/// Returns a key's index after its TTL was renewed, or `None` if the renewal failed.
fn to_new_index(renewal: &Renewal, result: &Event) -> Option<u64> {
    if result.action != Action::CompareAndSwap {
        return None;
    }

    Some(match renewal.api {
        Api::V2 => result.index(),
        Api::V3 => renewal.index,
    })
}
