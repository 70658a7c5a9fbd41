//! Records when the job of a lock last succeeded, for `--once-within`.
//!
//! The record is a hidden key in the lock's directory. Its age follows from its remaining TTL, so the
//! clocks of the hosts need not agree.

use std::time::Duration;

use tokio::time::sleep;

use oxetcd_client::error_code::NOT_FOUND;
use oxetcd_client::{Client, Error, Get, Node, Put, Request};
use oxetcd_system::config::hostname;

use super::clock::timeout;

/// The TTL of the record, which is the longest time that `--once-within` accepts. Hosts of different
/// releases read each other's records, so this must not change.
const RECORD_TTL: u64 = 366 * 24 * 60 * 60;

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(6);
const RETRY_AFTER: Duration = Duration::from_millis(250);

/// The latest success of a job.
pub(super) struct Success {
    pub(super) host: String,
    pub(super) age: Duration,
}

/// Reads the latest success of the job under `lock`. Linearizable.
pub(super) async fn read(client: &Client, lock: &str) -> Result<Option<Success>, Error> {
    let get = Get {
        quorum: true,
        consistent: true,
        ..Get::default()
    };
    let node = match send(client, &get.request(&to_key(lock))).await {
        Err(Error::Api(error)) if error.error_code == NOT_FOUND => return Ok(None),
        result => result?,
    };

    // A key without a TTL is no record, and must not skip the job for ever.
    let left = node.ttl.and_then(|ttl| u64::try_from(ttl).ok());
    let age = left.and_then(|left| RECORD_TTL.checked_sub(left));
    Ok(age.map(|age| Success {
        host: node.value.unwrap_or_default(),
        age: Duration::from_secs(age),
    }))
}

/// Records that the job under `lock` has just succeeded on this host.
pub(super) async fn record(client: &Client, lock: &str) -> Result<(), Error> {
    let put = Put {
        value: Some(hostname().unwrap_or_default().into()),
        ttl: Some(RECORD_TTL),
        ..Put::default()
    };
    send(client, &put.request(&to_key(lock))).await.map(drop)
}

fn to_key(lock: &str) -> String {
    format!("{}/_succeeded", lock.trim_end_matches('/'))
}

/// Repeats `request` while the cluster is unavailable. The caller gives up when it loses the lock.
async fn send(client: &Client, request: &Request) -> Result<Node, Error> {
    loop {
        if let Some(Ok(response)) = timeout(ATTEMPT_TIMEOUT, client.send(request)).await
            && !response.is_unavailable()
        {
            return Ok(response.event()?.node);
        }
        client.prefer_next();
        sleep(RETRY_AFTER).await;
    }
}
