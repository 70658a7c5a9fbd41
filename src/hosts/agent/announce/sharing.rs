//! Renews the announced key through the local daemon, which batches the TTL renewals of all
//! announcers on its host.
//!
//! Such a shared renewal succeeds only if nobody else has changed the key. If it fails, the
//! announcer reads the key, and renews or writes it directly.

use std::time::Duration;

use tokio::time::Instant;

use oxetcd_base::api::Api;
use oxetcd_client::renewal::RenewalResponse;
use oxetcd_client::{Client, clean_key};
use oxetcd_fleet::renewal::{Renewal, RenewalReceipt};

use super::keyspace::{AnnounceFailure, Entry};

/// The number of renewals that an announcer sends directly after a server has reported that it
/// cannot batch them. The announcer then tries batching again, in case the obstacle is gone.
const UNSUPPORTED_RENEWALS: u32 = 10;

/// An announcer's state for renewing its key through the local daemon, which batches the renewals
/// of all announcers on the host.
#[derive(Default)]
pub(super) struct SharedRenewal {
    /// The announced key's index after this announcer's last write or renewal. `None` if the
    /// announcer must send the next renewal to the cluster itself, instead of through the daemon.
    index: Option<u64>,
    /// The id of the cluster in which `index` is valid. A restore changes the id.
    cluster_id: Option<String>,
    renewals_to_skip: u32,
    due: Option<Instant>,
}

impl SharedRenewal {
    /// Hands the key's next renewals to the local daemon, which sends them in batches. Does nothing
    /// unless that daemon is one of the client's endpoints.
    ///
    /// `index` is the key's index after the announcer's last write or renewal.
    pub(super) fn begin(&mut self, client: &Client, index: Option<u64>) {
        if !client.local_daemon().endpoints().is_empty() {
            self.index = index;
            self.cluster_id = client.cluster_id();
        }
    }

    /// Makes the announcer send its key's next TTL renewal itself, instead of through the local
    /// daemon's batch.
    pub(super) fn end(&mut self) {
        self.index = None;
    }

    /// Returns the time of the key's next renewal, as scheduled by the local daemon. Returns `None`
    /// if the daemon has sent no new time since the last call.
    pub(super) fn take_due(&mut self) -> Option<Instant> {
        self.due.take()
    }

    /// Renews the key's TTL through the local daemon, which batches the renewals of all announcers
    /// on the host. Returns `None` if the announcer must renew the key itself.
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
            // Trust the renewal only if the cluster id is unchanged. A new id can mean a restore
            // from backup, which invalidates both `renewal.index` and the watch on the key.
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
            // Return `None`, so that the announcer renews the key itself instead of through the
            // daemon. A direct request reports why it failed, and can try other members.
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
