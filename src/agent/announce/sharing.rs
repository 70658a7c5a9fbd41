//! The renewal that an announcer shares with the others on its host.
//!
//! It only prolongs a key that is exactly as this announcer left it. In any other case the announcer reads the key, and
//! renews or writes it with requests of its own.

use std::time::Duration;

use tokio::time::Instant;

use super::keyspace::{AnnounceFailure, Entry};
use crate::api::Api;
use crate::client::renewal::RenewalResponse;
use crate::client::{Client, clean_key};
use crate::fleet::renewal::{Renewal, RenewalReceipt};

/// The number of renewals after which a server without shared renewals is asked again, since it may have been upgraded.
const UNSUPPORTED_RENEWALS: u32 = 10;

/// An announcer's part in the shared renewals.
#[derive(Default)]
pub(super) struct SharedRenewal {
    /// The index of the own write; none if the key must be read first.
    index: Option<u64>,
    /// The cluster that the index belongs to.
    cluster_id: Option<String>,
    renewals_to_skip: u32,
    due: Option<Instant>,
}

impl SharedRenewal {
    /// Records the index of the key that this announcer has just written or renewed by itself.
    pub(super) fn begin(&mut self, client: &Client, index: Option<u64>) {
        if !client.local_daemon().endpoints().is_empty() {
            self.index = index;
            self.cluster_id = client.cluster_id();
        }
    }

    /// Makes the next renewal an ordinary one.
    pub(super) fn end(&mut self) {
        self.index = None;
    }

    /// Returns the time for the next renewal, if the daemon has named one since the last call.
    pub(super) fn take_due(&mut self) -> Option<Instant> {
        self.due.take()
    }

    /// Renews the key. Returns none if the announcer must do that by itself.
    pub(super) async fn renew(
        &mut self,
        client: &Client,
        entry: Entry<'_>,
    ) -> Result<Option<RenewalReceipt>, AnnounceFailure> {
        let Some(renewal) = self.index.take().and_then(|index| to_renewal(entry, index)) else {
            return Ok(None);
        };
        if self.renewals_to_skip > 0 {
            self.renewals_to_skip -= 1;
            return Ok(None);
        }

        match entry.limit(client, client.renew_shared(&renewal)).await? {
            // After a restore, the index may be that of another write, and the watch must start again.
            Ok(RenewalResponse::Renewed(receipt)) if client.cluster_id() == self.cluster_id => {
                let delay = Duration::from_millis(receipt.next_ms).min(entry.ttl / 3);
                self.due = Some(Instant::now() + delay);
                self.index = Some(receipt.index);
                Ok(Some(receipt))
            }
            Ok(RenewalResponse::Unsupported) => {
                self.renewals_to_skip = UNSUPPORTED_RENEWALS;
                Ok(None)
            }
            // The ordinary requests find the cause, and try the other members.
            Ok(RenewalResponse::Renewed(_) | RenewalResponse::Refused) | Err(_) => Ok(None),
        }
    }
}

fn to_renewal(entry: Entry<'_>, index: u64) -> Option<Renewal> {
    Some(Renewal {
        api: entry.api,
        key: match entry.api {
            Api::V2 => clean_key(entry.key),
            Api::V3 => entry.key.to_owned(),
        },
        index,
        ttl: entry.ttl.as_secs().try_into().ok()?,
    })
}
