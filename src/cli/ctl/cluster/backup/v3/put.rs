//! Writing keys without taking one from a lease. Each request may be repeated.

use oxetcd_base::proto::{
    Compare, CompareTarget, OpRequest, PutRequest, RequestOp, TargetUnion, TxnRequest,
};
use oxetcd_client::Client;
use oxetcd_client::v3::Error;

use super::Key;
use crate::cluster::backup::retry::retry;

/// The result of a write that the server did not refuse.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Written,
    /// Nothing was written: a key has a lease other than that of the file.
    Taken,
    /// Nothing was written: the key exists, and the user may not read its lease.
    Unreadable,
}

/// Writes keys in one revision.
pub(super) async fn put(client: &Client, keys: &[&Key]) -> Result<Outcome, Error> {
    let puts = keys.iter().map(|key| RequestOp {
        request: Some(OpRequest::RequestPut(to_request(key))),
    });
    match (run_if_free(client, keys, puts.collect()).await, keys) {
        (Ok(true), _) => Ok(Outcome::Written),
        (Ok(false), _) => Ok(Outcome::Taken),
        (Err(error), [only]) if error.is_permission_denied() => put_if_missing(client, only).await,
        // The largest value that a server accepts does not fit into a transaction.
        (Err(error), [only]) if error.is_too_large() => {
            match run_if_free(client, keys, Vec::new()).await {
                Ok(true) => send(client, &to_request(only)).await,
                Ok(false) => Ok(Outcome::Taken),
                Err(error) if error.is_permission_denied() => put_if_missing(client, only).await,
                Err(error) => Err(error),
            }
        }
        (Err(error), _) => Err(error),
    }
}

/// Carries out `success` if the keys have no lease, or those of the file. Returns whether they have.
async fn run_if_free(
    client: &Client,
    keys: &[&Key],
    success: Vec<RequestOp>,
) -> Result<bool, Error> {
    let has_lease = |key: &Key, id| Compare {
        target: CompareTarget::Lease as i32,
        key: key.key.0.clone(),
        target_union: Some(TargetUnion::Lease(id)),
        ..Compare::default()
    };
    // A missing key compares as one without a lease.
    let free: Vec<Compare> = keys.iter().map(|key| has_lease(key, 0)).collect();
    let own = keys
        .iter()
        .map(|key| has_lease(key, key.lease.map_or(0, |id| id.0)));
    let mut conditions = vec![free, own.collect()];
    conditions.dedup();
    for compare in conditions {
        let request = TxnRequest {
            compare,
            success: success.clone(),
            ..TxnRequest::default()
        };
        let response = retry(Error::is_transient, || client.call(&request)).await?;
        if response.succeeded {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Writes a key that does not exist, for a user who may not compare it. A put that keeps value and lease shows whether it does.
async fn put_if_missing(client: &Client, key: &Key) -> Result<Outcome, Error> {
    let probe = PutRequest {
        key: key.key.0.clone(),
        ignore_value: true,
        ignore_lease: true,
        ..PutRequest::default()
    };
    match send(client, &probe).await {
        Ok(_) => Ok(Outcome::Unreadable),
        Err(error) if error.is_key_not_found() => send(client, &to_request(key)).await,
        Err(error) => Err(error),
    }
}

async fn send(client: &Client, request: &PutRequest) -> Result<Outcome, Error> {
    retry(Error::is_transient, || client.call(request)).await?;
    Ok(Outcome::Written)
}

fn to_request(Key { key, value, lease }: &Key) -> PutRequest {
    PutRequest {
        key: key.0.clone(),
        value: value.0.clone(),
        lease: lease.map_or(0, |id| id.0),
        ..PutRequest::default()
    }
}
