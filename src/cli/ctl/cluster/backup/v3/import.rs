//! Writing the v3 keys and leases of an export.

use std::collections::BTreeSet;

use futures_util::{StreamExt, stream};
use jiff::Timestamp;
use serde::Serialize;
use tonic::Code;

use oxetcd_base::proto::{LeaseGrantRequest, LeaseRevokeRequest, RangeRequest};
use oxetcd_base::util::escape::quote_go;
use oxetcd_base::util::plural::counted;
use oxetcd_client::Client;
use oxetcd_client::v3::{Error, prefix_end};
use oxetcd_system::host::stderr;

use super::order::{Sequence, find_queue};
use super::put::{Outcome, put};
use super::renewals::Renewals;
use super::{Key, Keyspace, LEASE_CALLS_MAX, Lease, LeaseId};
use crate::Exit;
use crate::cluster::backup::dump::time_left;
use crate::cluster::backup::retry::retry;
use crate::frame::notation::{ZERO, format_lease};
use crate::frame::terminal::progress::Progress;

/// The limits of one transaction: etcd's default number of operations, and a size well below its 1.5 MiB.
const BATCH_KEYS_MAX: usize = 128;
const BATCH_BYTES_MAX: usize = 1 << 20;

/// The number of queues that a warning names.
const QUEUES_SHOWN: usize = 10;

/// The state of a lease after its grant.
enum Grant {
    New,
    Existing,
    Expired,
}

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

/// Fails unless the cluster serves the v3 API to this caller. `can_skip` tells whether `--api v2` is a remedy.
pub(crate) async fn check_target(
    client: &Client,
    keyspace: &Keyspace,
    can_skip: bool,
) -> Result<(), Exit> {
    let request = RangeRequest {
        key: keyspace
            .keys
            .first()
            .map_or(ZERO, |first| first.key.0.clone()),
        count_only: true,
        ..RangeRequest::default()
    };
    let called = retry(Error::is_transient, || client.call(&request)).await;
    // The user may have the right to write, and none to read.
    let Some(error) = called.err().filter(|error| !error.is_permission_denied()) else {
        return Ok(());
    };
    let skip = can_skip.then_some("; to import only the tree, add --api v2");
    Err(Exit::refused(format!(
        "nothing was imported: the file has v3 keys or leases, and the cluster does not take them: {error}{}",
        skip.unwrap_or_default()
    )))
}

/// Grants the leases, then writes the keys. Stops when the cluster is unavailable or full.
pub(crate) async fn write(
    client: &Client,
    keyspace: &Keyspace,
    sequence: Sequence<'_>,
) -> Result<Tally, Exit> {
    warn_of_guesses(&sequence.guessed);
    let mut tally = Tally {
        total: keyspace.keys.len(),
        ..Tally::default()
    };
    let mut progress = Progress::new();
    let renewals = Renewals::default();
    let stopped = tokio::select! {
        stopped = write_all(client, keyspace, sequence, &renewals, &mut tally, &mut progress) => stopped,
        never = renewals.run(client) => match never {},
    };
    progress.clear();
    let Tally { written, total, .. } = tally;
    stopped.map(|()| tally).map_err(|error| {
        Exit::refused(format!(
            "{error}; {written} of {} written; repeat the import to continue",
            counted(total, "v3 key", "v3 keys")
        ))
    })
}

fn warn_of_guesses(queues: &[&[u8]]) {
    let mut names: Vec<String> = queues
        .iter()
        .take(QUEUES_SHOWN)
        .map(|name| quote_go(name))
        .collect();
    if queues.len() > QUEUES_SHOWN {
        names.push(format!("and {} more", queues.len() - QUEUES_SHOWN));
    }
    if !names.is_empty() {
        stderr::line(format_args!(
            "warning: the file does not record who holds and who waits in {}; each gets one holder, which may be another \
             than before: restart the clients of these locks and elections before they use this cluster",
            names.join(", ")
        ));
    }
}

async fn write_all(
    client: &Client,
    keyspace: &Keyspace,
    mut sequence: Sequence<'_>,
    renewals: &Renewals,
    tally: &mut Tally,
    progress: &mut Progress,
) -> Result<(), Error> {
    let mut grants = stream::iter(&keyspace.leases)
        .map(async |lease| (lease, grant(client, lease, keyspace.exported).await))
        .buffer_unordered(LEASE_CALLS_MAX);
    let [mut new, mut expired, mut refused, mut used, mut displaced] =
        <[BTreeSet<LeaseId>; 5]>::default();
    while let Some((lease, result)) = grants.next().await {
        let id = lease.id;
        match result {
            Ok(Grant::New) => {
                new.insert(id);
                renewals.add(lease).await;
                tally.leases += 1;
            }
            Ok(Grant::Existing) => tally.leases += 1,
            Ok(Grant::Expired) => drop(expired.insert(id)),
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
    for round in &mut sequence.rounds {
        tally.expired += round.extract_if(.., |key| is_in(&expired, key)).count();
        round.retain(|key| !is_in(&refused, key));
    }
    // A stack, on which a batch that is not written is halved until the keys at fault are alone.
    let mut batches: Vec<_> = sequence
        .rounds
        .iter()
        .flat_map(|round| to_batches(round))
        .collect();
    batches.reverse();
    while let Some(batch) = batches.pop() {
        let mut report = |key: &Key, reason: &dyn std::fmt::Display| {
            let key = quote_go(&key.key.0);
            tally.refused.push(format!("{key}: {reason}"));
        };
        match (put(client, batch).await, batch) {
            (Ok(Outcome::Written), _) => {
                tally.written += batch.len();
                used.extend(batch.iter().filter_map(|key| key.lease));
            }
            (Err(error), _) if !is_refusal(&error) => return Err(error),
            (Err(error), [only]) if error.code() == Some(Code::NotFound) && !is_in(&new, only) => {
                tally.expired += 1
            }
            (Err(error), [only]) => report(only, &error),
            (Ok(Outcome::Taken), [only]) => {
                displaced.extend(only.lease);
                report(
                    only,
                    &"skipped: another lease owns it; to overwrite it, delete it first",
                );
            }
            (Ok(Outcome::Unreadable), [only]) => report(
                only,
                &"skipped: it exists, and this user needs read permission to check that no lease owns it",
            ),
            _ => {
                let (first, second) = batch.split_at(batch.len() / 2);
                batches.extend([second, first]);
            }
        }
        progress.count(tally.written + tally.expired, tally.total);
    }
    report_ties(client, &sequence.contended, tally).await?;
    for id in renewals.renew_due(client).await.intersection(&used) {
        tally.leases -= 1;
        tally.refused.push(format!(
            "lease {} and its keys: it ended during the import; repeat the import",
            format_lease(id.0)
        ));
    }
    // A former owner whose renewals succeed would act as if it still had its keys.
    for id in displaced.difference(&used).filter(|id| new.contains(id)) {
        let request = LeaseRevokeRequest { id: id.0 };
        match retry(Error::is_transient, || client.call(&request)).await {
            Err(error) if !is_refusal(&error) => return Err(error),
            Ok(_) | Err(_) => tally.leases -= 1,
        }
    }
    Ok(())
}

/// Reports the queues in which two keys have one create revision. A write keeps that of an existing key.
async fn report_ties(client: &Client, queues: &[&[u8]], tally: &mut Tally) -> Result<(), Error> {
    let mut ranges = stream::iter(queues)
        .map(async |queue| {
            // Read the values too, because etcd 3.7 omits the leases from a range of only keys.
            let request = RangeRequest {
                key: queue.to_vec().into(),
                range_end: prefix_end(queue),
                ..RangeRequest::default()
            };
            (
                *queue,
                retry(Error::is_transient, || client.range_all(&request)).await,
            )
        })
        .buffered(LEASE_CALLS_MAX);
    while let Some((queue, range)) = ranges.next().await {
        let keys = match range {
            Ok((_, keys)) => keys,
            // A user who may not read has written only new keys.
            Err(error) if is_refusal(&error) => continue,
            Err(error) => return Err(error),
        };
        let mut created = BTreeSet::new();
        let mut waiters = keys
            .iter()
            .filter(|kv| find_queue(&kv.key, kv.lease) == Some(queue));
        if waiters.any(|kv| !created.insert(kv.create_revision)) {
            tally.refused.push(format!(
                "{}: keys of this lock or election share a create revision, so it may have several holders; delete them, \
                 and repeat the import",
                quote_go(queue)
            ));
        }
    }
    Ok(())
}

/// Returns whether the server refused the content of a request, so that other requests may succeed.
fn is_refusal(error: &Error) -> bool {
    match error.code() {
        Some(Code::NotFound | Code::PermissionDenied | Code::OutOfRange) => true,
        Some(Code::InvalidArgument) => !error.is_unauthorized(),
        // The code of a full quota, and of a message above gRPC's limit.
        Some(Code::ResourceExhausted) => error.is_too_large(),
        _ => false,
    }
}

/// Grants a lease unless it has expired since `exported`. An existing lease is kept.
///
/// It starts with its whole TTL, as after an election: a grant of the remaining time would also shorten every renewal.
async fn grant(client: &Client, lease: &Lease, exported: Timestamp) -> Result<Grant, Error> {
    if time_left(lease.ttl, exported, Timestamp::now()).is_none() {
        return Ok(Grant::Expired);
    }
    let request = LeaseGrantRequest {
        id: lease.id.0,
        ttl: lease.granted_ttl.try_into().unwrap_or(i64::MAX),
    };
    match retry(Error::is_transient, || client.call(&request)).await {
        Ok(_) => Ok(Grant::New),
        Err(error) if error.is_existing_lease() => Ok(Grant::Existing),
        Err(error) => Err(error),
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
                // The key is also in a comparison.
                bytes += 2 * key.0.len() + value.0.len();
                bytes <= BATCH_BYTES_MAX
            });
        let (batch, rest) = keys.split_at(fitting.count().max(1));
        batches.push(batch);
        keys = rest;
    }
    batches
}
