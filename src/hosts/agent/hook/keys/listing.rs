//! Reading a snapshot of a hook's keys through the v2 or v3 API.

use std::sync::Arc;
use std::time::Duration;

use oxetcd_base::api::Api;
use oxetcd_client::error_code::NOT_FOUND;
use oxetcd_client::watch::Change;
use oxetcd_client::{Client, Error, ExactValues, Get, Node, Request};
use oxetcd_template::watched::coverage::Coverage;
use oxetcd_template::watched::subject::Subject;
use oxetcd_template::watched::v3;

use super::read_error::ReadError;
use crate::hook::event_hook::ledger::KnownKeys;
use crate::hook::event_hook::relist::{Listing, Selection};

/// The maximum number of reads from a member that has not reached the expected index. If the member
/// is still behind after the last read, the hook assumes that the store was replaced.
const READS_MAX: usize = 5;

/// The delay before reading from a lagging member again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The result of reading a v2 key.
#[derive(Default)]
pub(super) struct Found {
    pub(crate) index: u64,
    /// The key's node, if it exists.
    pub(crate) node: Option<Node>,
    /// The values that `node` lacks, after a read with [`Values::Exact`].
    pub(super) exact: ExactValues,
}

/// The form in which to read v2 values that are not UTF-8.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Values {
    /// As in events, with U+FFFD.
    Lossy,
    Exact,
}

/// Lists the watched keys. In v2, waits a few seconds for a lagging member to reach index
/// `at_least`.
///
/// # Errors
///
/// No member could be reached, the read was refused, or the response is malformed.
pub(crate) async fn read(
    client: &Client,
    subject: &Subject,
    at_least: u64,
) -> Result<Listing, ReadError> {
    if subject.api == Api::V2 {
        let (Found { index, node, .. }, coverage) =
            read_tree(client, subject, at_least, Values::Lossy).await?;
        let mut listing = Listing::new(index, node, subject.recursive);
        listing.coverage = coverage;
        return Ok(listing);
    }

    // Ignore `at_least` in v3, because the read is linearizable and cannot be stale.
    Ok(Listing::from_range(v3::read(client, subject, 0).await?))
}

/// Reads a v2 subtree. Returns the store's index, the root node, and how much of the subtree the user may read.
///
/// # Errors
///
/// As for [`read`].
pub(super) async fn read_tree(
    client: &Client,
    subject: &Subject,
    at_least: u64,
    values: Values,
) -> Result<(Found, Coverage), Error> {
    let may_read_all =
        async || Ok::<_, Error>(!subject.recursive || client.may_read_below(&subject.key).await?);

    // Check permissions both before and after the read, because they may change during it.
    let was_permitted = may_read_all().await?;
    let found = read_node(client, subject, at_least, values).await?;
    let is_file = found.node.as_ref().is_some_and(|node| !node.dir);
    let is_complete = is_file || (was_permitted && may_read_all().await?);
    let coverage = if is_complete {
        Coverage::Whole
    } else {
        Coverage::Part
    };
    Ok((found, coverage))
}

/// Reads the watched v2 key. Returns the store's index, and the key's node if it exists. If the
/// index is below `at_least`, retries a few times to let the member catch up.
///
/// # Errors
///
/// As for [`read`].
async fn read_node(
    client: &Client,
    subject: &Subject,
    at_least: u64,
    values: Values,
) -> Result<Found, Error> {
    let mut found = read_once(client, subject, values).await?;
    for _ in 1..READS_MAX {
        if found.index >= at_least {
            break;
        }
        tokio::time::sleep(RETRY_AFTER).await;
        found = read_once(client, subject, values).await?;
    }
    Ok(found)
}

/// Returns the store's index, and a synthetic `set` event for each existing v2 key, oldest first.
/// If the member's index is below `at_least`, retries a few times to let the member catch up.
///
/// # Errors
///
/// As for [`read`].
pub async fn list_changes(
    client: &Client,
    subject: &Subject,
    at_least: u64,
) -> Result<(u64, Vec<Arc<Change>>), Error> {
    let Found { index, node, .. } = read_node(client, subject, at_least, Values::Lossy).await?;
    let listing = Listing::new(index, node, subject.recursive);
    let items = listing.changes(&KnownKeys::default(), Selection::Changed);
    let changes = items.into_iter().map(|item| item.change);
    Ok((listing.index, changes.collect()))
}

async fn read_once(client: &Client, subject: &Subject, values: Values) -> Result<Found, Error> {
    // Use a quorum read only with oxetcd. The caller needs the store's index, but etcd 0.4 responds
    // to a quorum read with the key's index.
    let quorum = client.send(&Request::page("/version")).await?.is_oxetcd;
    let get = Get {
        recursive: subject.recursive,
        quorum,
        ..Get::default()
    };

    let request = if values == Values::Exact && quorum {
        get.request_exactly(&subject.key)
    } else {
        get.request(&subject.key)
    };

    let answer = client.send(&request).await?;
    match answer.event() {
        Ok(event) => {
            let index = answer.index.unwrap_or(event.node.modified_index);
            Ok(Found {
                index,
                node: Some(event.node),
                exact: answer.read_exact_values()?,
            })
        }
        Err(Error::Api(error)) if error.error_code == NOT_FOUND => Ok(Found {
            index: error.index,
            ..Found::default()
        }),
        Err(error) => Err(error),
    }
}
