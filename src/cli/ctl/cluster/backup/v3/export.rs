//! Reading the v3 keyspace of a server.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;

use oxetcd_base::proto::{LeaseLeasesRequest, LeaseTimeToLiveRequest, RangeRequest};
use oxetcd_client::Client;
use oxetcd_client::v3::{Error, prefix_end};

use super::order::Order;
use super::{Key, Keyspace, LEASE_CALLS_MAX, Lease, LeaseId, to_directory};
use crate::frame::notation::ZERO;

/// Reads the keys that a `--prefix` selects, at one revision, and their order.
///
/// # Errors
///
/// The errors of [`Client::range_all`].
pub(crate) async fn read_keys(
    client: &Client,
    prefix: &str,
    local: bool,
) -> Result<(Keyspace, Option<Order>), Error> {
    let directory = to_directory(prefix);
    let (key, range_end) = directory.as_ref().map_or((ZERO, ZERO), |directory| {
        (directory.clone(), prefix_end(directory))
    });
    let request = RangeRequest {
        key,
        range_end,
        serializable: local,
        ..RangeRequest::default()
    };
    let (header, mut kvs) = client.range_all(&request).await?;
    if directory.is_some() && !prefix.ends_with('/') {
        let own = RangeRequest {
            key: Bytes::from(prefix.to_owned()),
            range_end: Bytes::new(),
            revision: header.revision,
            ..request
        };
        match client.call(&own).await {
            // The right to read `/dir/*` is enough for the directory `/dir`, as in the tree.
            Err(error) if error.is_permission_denied() => {}
            found => drop(kvs.splice(..0, found?.kvs)),
        }
    }
    let order = Order::of(kvs.iter().map(|kv| (&kv.key, kv.lease, kv.create_revision)));
    let keyspace = Keyspace {
        revision: header.revision,
        keys: kvs
            .into_iter()
            .map(|kv| Key::new(kv.key, kv.value, kv.lease))
            .collect(),
        ..Keyspace::default()
    };
    Ok((keyspace, order))
}

/// Reads the leases of the keys; if `is_whole` also those without keys.
///
/// # Errors
///
/// The errors of [`Client::call`].
pub(crate) async fn read_leases(
    client: &Client,
    keyspace: &mut Keyspace,
    is_whole: bool,
) -> Result<(), Error> {
    let mut ids = keyspace.attached_leases();
    if is_whole {
        let listed = client.call(&LeaseLeasesRequest {}).await?.leases;
        ids.extend(listed.iter().map(|lease| LeaseId(lease.id)));
    }
    keyspace.exported = Timestamp::now();
    let read = async |id: LeaseId| {
        let found = client
            .call(&LeaseTimeToLiveRequest {
                id: id.0,
                keys: false,
            })
            .await?;
        Ok::<_, Error>(Lease {
            id,
            granted_ttl: found.granted_ttl.try_into().unwrap_or(0),
            ttl: found.ttl.try_into().unwrap_or(0),
        })
    };
    keyspace.leases = stream::iter(ids)
        .map(read)
        .buffered(LEASE_CALLS_MAX)
        .try_collect()
        .await?;
    Ok(())
}
