//! The renewal of an announced key through the daemon of this host.

use std::time::Duration;

use hyper::Method;

use oxetcd_fleet::renewal::{OWN_RENEWAL_PATH, Renewal, RenewalReceipt};
use oxetcd_fleet::rollout::OwnRecords;

use super::{Client, Error, RecordError, Request};

const WATCH_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The response to a shared renewal.
pub enum RenewalResponse {
    Renewed(RenewalReceipt),
    /// The key has changed, or the caller may not renew it.
    Refused,
    /// The server does not take the request, for example because of its release or the cluster version.
    Unsupported,
}

/// Makes the watches of `client` check their member only rarely, because frequent renewals do that too.
pub fn rely_on_renewals(client: &Client) {
    client
        .liveness
        .interval
        .get_or_init(|| WATCH_CHECK_INTERVAL);
}

#[doc(hidden)]
impl Client {
    /// Renews a key together with the other announced keys of this host.
    ///
    /// # Errors
    ///
    /// The cluster is unavailable. The key may have been renewed.
    pub async fn renew_shared(&self, renewal: &Renewal) -> Result<RenewalResponse, Error> {
        // Add no idempotency key: requests with different headers cannot share a batch.
        let request = Request::json(Method::POST, OWN_RENEWAL_PATH, renewal);
        let response = self.send_to_any(&request).await?;
        if response.is_unavailable() {
            return Err(response.to_error());
        }

        Ok(match serde_json::from_slice(&response.body) {
            Ok(Some(receipt)) => RenewalResponse::Renewed(receipt),
            Ok(None) => RenewalResponse::Refused,
            Err(_) => RenewalResponse::Unsupported,
        })
    }

    /// Waits as [`Client::wait_for_own_drains`] does, but for minutes. The caller must notice a lost poll by its renewals.
    pub async fn wait_long_for_own_drains(&self, after: u64) -> Result<OwnRecords, RecordError> {
        self.poll_own_records(after, "&long=true").await
    }
}
