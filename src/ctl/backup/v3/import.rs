//! Writing the v3 keys and leases of an export.

use std::collections::BTreeSet;

use futures_util::{StreamExt, stream};
use jiff::Timestamp;
use serde::Serialize;
use tonic::Code;

use super::{Key, Keyspace, LEASE_CALLS_MAX, Lease, LeaseId};
use crate::client::Client;
use crate::client::v3::Error;
use crate::ctl::Exit;
use crate::ctl::backup::dump::time_left;
use crate::ctl::backup::retry::retry;
use crate::ctl::terminal::progress::Progress;
use crate::ctl::v3::{ZERO, format_lease, quote};
use crate::proto::{LeaseGrantRequest, OpRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};

/// The limits of one transaction: etcd's default number of operations, and a size well below its 1.5 MiB.
const BATCH_KEYS_MAX: usize = 128;
const BATCH_BYTES_MAX: usize = 1 << 20;

/// The results for all keys.
#[derive(Default, Serialize)]
pub(crate) struct Tally {
    pub(crate) written: usize,
    pub(crate) total: usize,
    pub(crate) expired: usize,
    /// The leases that exist now.
    pub(crate) leases: usize,
    pub(crate) refused: Vec<String>,
}

/// Fails unless the cluster serves the v3 API to this caller.
pub(crate) async fn check_target(client: &Client, keyspace: &Keyspace) -> Result<(), Exit> {
    let request = RangeRequest {
        key: keyspace
            .keys
            .first()
            .map_or(ZERO, |first| first.key.0.clone()),
        count_only: true,
        ..RangeRequest::default()
    };
    match retry(Error::is_transient, || client.call(&request)).await {
        // The user may have the right to write, and none to read.
        Err(error) if !error.is_permission_denied() => Err(Exit::refused(format!(
            "nothing was imported: the file has v3 keys or leases, and the cluster does not take them: {error}; to import \
             only the tree, add --api v2"
        ))),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Grants the leases, then writes the keys. Stops when the cluster is unavailable or full.
pub(crate) async fn write(client: &Client, keyspace: &Keyspace) -> Result<Tally, Exit> {
    let mut tally = Tally {
        total: keyspace.keys.len(),
        ..Tally::default()
    };
    let mut progress = Progress::new();
    let stopped = write_all(client, keyspace, &mut tally, &mut progress).await;
    progress.clear();
    let Tally { written, total, .. } = tally;
    stopped.map(|()| tally).map_err(|error| {
        Exit::refused(format!(
            "{error}; {written} of {total} v3 keys written; repeat the import to continue"
        ))
    })
}

async fn write_all(
    client: &Client,
    keyspace: &Keyspace,
    tally: &mut Tally,
    progress: &mut Progress,
) -> Result<(), Error> {
    let mut expired = BTreeSet::new();
    let mut grants = stream::iter(&keyspace.leases)
        .map(async |lease| (lease.id, grant(client, lease, keyspace.exported).await))
        .buffer_unordered(LEASE_CALLS_MAX);
    let mut refused = BTreeSet::<LeaseId>::new();
    while let Some((id, result)) = grants.next().await {
        match result {
            Ok(true) => tally.leases += 1,
            Ok(false) => drop(expired.insert(id)),
            Err(error) if is_refusal(&error) => {
                refused.insert(id);
                tally.refused.push(format!(
                    "lease {} and its keys: {error}",
                    format_lease(id.0)
                ));
            }
            Err(error) => return Err(error),
        }
    }
    let is_in =
        |leases: &BTreeSet<LeaseId>, key: &Key| key.lease.is_some_and(|id| leases.contains(&id));
    tally.expired = keyspace
        .keys
        .iter()
        .filter(|key| is_in(&expired, key))
        .count();
    let keys = keyspace
        .keys
        .iter()
        .filter(|key| !is_in(&expired, key) && !is_in(&refused, key));
    let keys: Vec<&Key> = keys.collect();
    // A stack, on which a refused batch is halved until the keys at fault are alone.
    let mut batches = to_batches(&keys);
    batches.reverse();
    while let Some(batch) = batches.pop() {
        match (put(client, batch).await, batch) {
            (Ok(()), _) => tally.written += batch.len(),
            (Err(error), _) if !is_refusal(&error) => return Err(error),
            (Err(error), [_]) if error.code() == Some(Code::NotFound) => tally.expired += 1,
            (Err(error), [only]) => tally
                .refused
                .push(format!("{}: {error}", quote(&only.key.0))),
            (Err(_), _) => {
                let (first, second) = batch.split_at(batch.len() / 2);
                batches.extend([second, first]);
            }
        }
        progress.count(tally.written + tally.expired, tally.total);
    }
    Ok(())
}

/// Returns whether the server refused the content of a request, so that other requests may succeed.
fn is_refusal(error: &Error) -> bool {
    match error.code() {
        Some(Code::NotFound | Code::PermissionDenied | Code::OutOfRange) => true,
        Some(Code::InvalidArgument) => !error.is_unauthorized(),
        // The code of a full quota, and of a message above gRPC's limit.
        Some(Code::ResourceExhausted) => error.to_string().contains("larger than max"),
        _ => false,
    }
}

/// Grants a lease unless it has expired since `exported`, and returns whether it exists. An existing lease is kept.
///
/// It starts with its whole TTL, as after an election: a grant of the remaining time would also shorten every renewal.
async fn grant(client: &Client, lease: &Lease, exported: Timestamp) -> Result<bool, Error> {
    if time_left(lease.ttl, exported, Timestamp::now()).is_none() {
        return Ok(false);
    }
    let request = LeaseGrantRequest {
        id: lease.id.0,
        ttl: lease.granted_ttl.try_into().unwrap_or(i64::MAX),
    };
    match retry(Error::is_transient, || client.call(&request)).await {
        Err(error) if error.to_string() != "etcdserver: lease already exists" => Err(error),
        Ok(_) | Err(_) => Ok(true),
    }
}

fn to_batches<'a>(mut keys: &'a [&'a Key]) -> Vec<&'a [&'a Key]> {
    let mut batches = Vec::new();
    while !keys.is_empty() {
        let mut bytes = 0;
        let fitting = keys
            .iter()
            .take(BATCH_KEYS_MAX)
            .take_while(|Key { key, value, .. }| {
                bytes += key.0.len() + value.0.len();
                bytes <= BATCH_BYTES_MAX
            });
        let (batch, rest) = keys.split_at(fitting.count().max(1));
        batches.push(batch);
        keys = rest;
    }
    batches
}

/// Writes keys in one request, with retries: repeating it is harmless.
async fn put(client: &Client, keys: &[&Key]) -> Result<(), Error> {
    let to_request = |Key { key, value, lease }: &Key| PutRequest {
        key: key.0.clone(),
        value: value.0.clone(),
        lease: lease.map_or(0, |id| id.0),
        ..PutRequest::default()
    };
    // The largest value that a server accepts does not fit into a transaction.
    if let [only] = keys {
        let request = to_request(only);
        return retry(Error::is_transient, || client.call(&request))
            .await
            .map(drop);
    }
    let to_operation = |key: &&Key| RequestOp {
        request: Some(OpRequest::RequestPut(to_request(key))),
    };
    let request = TxnRequest {
        success: keys.iter().map(to_operation).collect(),
        ..TxnRequest::default()
    };
    retry(Error::is_transient, || client.call(&request))
        .await
        .map(drop)
}
